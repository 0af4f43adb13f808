//! What differs between the file systems of Unix and Windows. On Windows a file has no mode: it inherits the access rights
//! of its folder, and those of a user's profile are private.

#[cfg(unix)]
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::{
    fs::{DirBuilder, File, OpenOptions},
    io,
    path::Path,
};

/// Creates a file with mode 0600, and opens it for writing.
///
/// # Errors
/// If the file exists, or the system refuses it.
pub fn create_private(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    #[cfg(unix)]
    options.mode(0o600);
    options.write(true).create_new(true).open(path)
}

pub(super) fn create_private_dirs(path: &Path) -> io::Result<()> {
    let mut builder = DirBuilder::new();
    #[cfg(unix)]
    builder.mode(0o700);
    builder.recursive(true).create(path)
}

pub(super) fn sync_dir(dir: &Path) -> io::Result<()> {
    // Windows does not open a directory as a file.
    if cfg!(windows) { Ok(()) } else { File::open(dir)?.sync_all() }
}

/// Returns true unless the file that was opened at `path` has been removed.
pub(super) fn is_linked(file: &File, path: &Path) -> io::Result<bool> {
    #[cfg(unix)]
    if file.metadata()?.nlink() > 0 {
        return Ok(true);
    }
    Ok(path.exists())
}
