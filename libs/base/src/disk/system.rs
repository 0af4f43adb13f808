//! What differs between the file systems of Unix and Windows. On Windows a file has no mode: it inherits the access rights
//! of its folder, and those of a user's profile are private.

#[cfg(unix)]
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::{
    fs::{self, DirBuilder, File, Metadata, OpenOptions},
    io::{self, Read},
    path::{Path, PathBuf},
};

pub(super) const PRIVATE_MODE: u32 = 0o600;
/// Linux follows as many links in a path.
const MAX_LINKS: usize = 40;
/// Only the owner of a file may delete it in a directory with this bit. Such a directory is shared, as /tmp is.
#[cfg(unix)]
pub(super) const STICKY: u32 = 0o1000;

/// Creates a file with mode 0600, and opens it for writing.
///
/// # Errors
/// If the file exists, or the system refuses it.
pub fn create_private(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    #[cfg(unix)]
    options.mode(PRIVATE_MODE);
    options.write(true).create_new(true).open(path)
}

pub(super) fn create_private_dirs(path: &Path) -> io::Result<()> {
    let mut builder = DirBuilder::new();
    #[cfg(unix)]
    builder.mode(0o700);
    builder.recursive(true).create(path)
}

/// Gives an empty file a size, and the blocks for it.
pub(super) fn allocate(mut file: &File, bytes: u64) -> io::Result<()> {
    // Unlike blocks that were written, these can be overwritten in place on Btrfs too.
    #[cfg(target_os = "linux")]
    match rustix::fs::fallocate(file, rustix::fs::FallocateFlags::empty(), 0, bytes) {
        Err(rustix::io::Errno::OPNOTSUPP) => {}
        allocated => return Ok(allocated?),
    }
    io::copy(&mut io::repeat(0).take(bytes), &mut file).map(drop)
}

pub(super) fn sync_dir(dir: &Path) -> io::Result<()> {
    // Windows does not open a directory as a file.
    if cfg!(windows) { Ok(()) } else { File::open(dir)?.sync_all() }
}

pub(super) fn directory_of(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Returns the file to which `path` leads, whether or not it exists.
pub(super) fn follow_links(path: &Path) -> io::Result<PathBuf> {
    let mut path = path.to_owned();
    for _ in 0..MAX_LINKS {
        if !fs::symlink_metadata(&path).is_ok_and(|link| link.is_symlink() && is_trusted(&link)) {
            return Ok(path);
        }
        path = directory_of(&path).join(fs::read_link(&path)?);
    }
    Err(io::Error::other("it leads through too many symbolic links"))
}

/// Root also writes into the directory of a service, whose user must not direct that write to another file.
#[cfg(unix)]
fn is_trusted(link: &Metadata) -> bool {
    [0, rustix::process::geteuid().as_raw()].contains(&link.uid())
}

#[cfg(not(unix))]
fn is_trusted(_: &Metadata) -> bool {
    true
}

/// Returns true for a file of the user of this process.
#[cfg(unix)]
pub(super) fn is_own(file: &Metadata) -> bool {
    file.uid() == rustix::process::geteuid().as_raw()
}

#[cfg(not(unix))]
pub(super) fn is_own(_: &Metadata) -> bool {
    true
}

/// Gives a new file the owner of the file that it replaces, and either `mode` or the mode of that file.
#[cfg(unix)]
pub(super) fn inherit_access(file: &File, replaced: &Path, mode: Option<u32>) -> io::Result<()> {
    // In a shared directory, anybody may have created the file in order to read what is written there.
    let is_shared = fs::metadata(directory_of(replaced))?.mode() & STICKY != 0;
    let earlier = fs::symlink_metadata(replaced).ok().filter(|earlier| earlier.is_file() && !is_shared);
    if let Some(earlier) = &earlier {
        // Only root can give a file away. The file of any other writer belongs to that writer, as after an editor's save.
        let _ = fchown(file, Some(earlier.uid()), Some(earlier.gid()));
    }
    match mode.or(earlier.map(|earlier| earlier.mode() & 0o777)) {
        // Some file systems refuse every change of a mode.
        None | Some(PRIVATE_MODE) => Ok(()),
        Some(mode) => file.set_permissions(fs::Permissions::from_mode(mode)),
    }
}

#[cfg(not(unix))]
pub(super) fn inherit_access(_: &File, _: &Path, _: Option<u32>) -> io::Result<()> {
    Ok(())
}

#[cfg(unix)]
pub(super) fn has_mode(metadata: &Metadata, mode: u32) -> bool {
    metadata.mode() & 0o777 == mode
}

#[cfg(not(unix))]
pub(super) fn has_mode(_: &Metadata, _: u32) -> bool {
    true
}

/// Returns true unless the file that was opened at `path` has been removed.
pub(super) fn is_linked(file: &File, path: &Path) -> io::Result<bool> {
    #[cfg(unix)]
    if file.metadata()?.nlink() > 0 {
        return Ok(true);
    }
    Ok(path.exists())
}
