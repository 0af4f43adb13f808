//! Replaces a file in one step. Every stored file of the product is written through [`Staged`].
//!
//! The content goes into a temporary file beside the target, which is then renamed. Only the first step needs room on the
//! disk, and it leaves the target alone.

use std::{
    fs,
    io::{self, Seek, Write},
    path::{Path, PathBuf},
};

use super::{DiskError, system, temporary::Temporary};

/// How a file is replaced.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// `None`: the file keeps its mode.
    mode: Option<u32>,
    is_synced: bool,
}

impl Options {
    /// For state and secrets, which only the owner may read.
    pub const PRIVATE: Self = Self::with_mode(system::PRIVATE_MODE);
    /// For a file whose mode others may have chosen. A new file is private.
    pub const KEEP_MODE: Self = Self { mode: None, is_synced: true };

    /// Gives the file this mode, whatever the umask is.
    #[must_use]
    pub const fn with_mode(mode: u32) -> Self {
        Self { mode: Some(mode), is_synced: true }
    }

    /// Does not wait for the disk. That suits a file that is worthless after a loss of power, or is written anew then.
    #[must_use]
    pub const fn unsynced(self) -> Self {
        Self { is_synced: false, ..self }
    }
}

/// The complete new content of a file, which is not in force yet. Dropping it leaves no trace.
pub struct Staged {
    temporary: Temporary,
    /// The file that is replaced, behind any symbolic links.
    pub(super) target: PathBuf,
    pub(super) options: Options,
    pub(super) size: u64,
}

impl Staged {
    /// Writes the new content of `path`. The file keeps its owner, and a symbolic link keeps leading to it.
    ///
    /// # Errors
    /// [`DiskError::Io`], also if `path` is a directory, a device or a pipe.
    pub fn new(
        path: &Path,
        options: Options,
        write: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    ) -> Result<Self, DiskError> {
        Self::in_file(Temporary::beside, path, options, write)
    }

    /// As [`Self::new`], in the temporary file that `open` returns for the target.
    pub(super) fn in_file(
        open: impl FnOnce(&Path) -> io::Result<Temporary>,
        path: &Path,
        options: Options,
        write: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    ) -> Result<Self, DiskError> {
        let stage = || {
            let target = system::follow_links(path)?;
            // Root could otherwise replace /dev/null.
            if fs::metadata(path).is_ok_and(|metadata| !metadata.is_file()) {
                return Err(io::Error::other("it is not a regular file"));
            }
            let mut temporary = open(&target)?;
            write(&mut temporary.file)?;
            let size = temporary.file.stream_position()?;
            // A spare file is longer than its new content.
            if temporary.file.metadata()?.len() > size {
                temporary.file.set_len(size)?;
            }
            system::inherit_access(&temporary.file, &target, options.mode)?;
            if options.is_synced {
                temporary.file.sync_all()?;
            }
            Ok(Self { temporary, target, options, size })
        };
        stage().map_err(|error| DiskError::io("write", path, error))
    }

    /// As [`Self::new`]. Returns `None` if the file is as wanted already, which needs no room on the disk.
    pub(super) fn unless_current(path: &Path, bytes: &[u8], options: Options) -> Result<Option<Self>, DiskError> {
        let may_be_current = fs::metadata(path).is_ok_and(|metadata| {
            metadata.is_file()
                && metadata.len() == bytes.len() as u64
                && options.mode.is_none_or(|mode| system::has_mode(&metadata, mode))
        });
        if may_be_current && fs::read(path).is_ok_and(|present| present == bytes) {
            return Ok(None);
        }
        Self::new(path, options, |file| file.write_all(bytes)).map(Some)
    }

    /// Puts the new content in force.
    ///
    /// # Errors
    /// [`DiskError::Io`].
    pub fn commit(self) -> Result<(), DiskError> {
        self.rename()?.map_or(Ok(()), |directory| sync_dir(&directory))
    }

    /// Returns the directory, if it has to be synced.
    pub(super) fn rename(self) -> Result<Option<PathBuf>, DiskError> {
        let Self { temporary, target, options, .. } = self;
        let Temporary { name, file } = temporary;
        // A program cannot be run while it is open for writing. Other files keep their lock until they are renamed.
        let _lock = options.mode.is_none_or(|mode| mode & 0o111 == 0).then_some(file);
        fs::rename(&name.0, &target).map_err(|error| DiskError::io("replace", &target, error))?;
        Ok(options.is_synced.then(|| system::directory_of(&target).to_owned()))
    }

    /// Puts the content in force unless the file exists. Returns true if it did.
    pub(super) fn commit_if_absent(self) -> Result<bool, DiskError> {
        match fs::hard_link(&self.temporary.name.0, &self.target) {
            Ok(()) => sync_dir(system::directory_of(&self.target)).map(|()| true),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(false),
            Err(error) => Err(DiskError::io("create", &self.target, error)),
        }
    }
}

/// Replaces a file, unless it has these bytes already.
///
/// # Errors
/// [`DiskError::Io`]. The old file is unchanged then.
pub fn replace(path: &Path, bytes: &[u8], options: Options) -> Result<(), DiskError> {
    match Staged::unless_current(path, bytes, options)? {
        Some(staged) => staged.commit(),
        // An earlier attempt may have ended between the rename and this step.
        None if options.is_synced => sync_dir(system::directory_of(path)),
        None => Ok(()),
    }
}

pub(super) fn sync_dir(directory: &Path) -> Result<(), DiskError> {
    system::sync_dir(directory).map_err(|error| DiskError::io("sync directory", directory, error))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, lchown, symlink};

    use super::*;

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().mode() & 0o777
    }

    #[test]
    fn a_write_that_fails_halfway_leaves_the_old_file_and_nothing_else() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("settings.yaml");
        replace(&path, b"old", Options::PRIVATE).unwrap();
        let fill_disk = |file: &mut dyn Write| file.write_all(b"ne").and(Err(io::ErrorKind::StorageFull.into()));
        let error = Staged::new(&path, Options::PRIVATE, fill_disk).err().unwrap();
        assert!(crate::disk::internal::is_out_of_space(&error), "{error}");
        assert_eq!(fs::read(&path).unwrap(), b"old");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[test]
    fn the_same_content_is_not_written_again() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("x");
        replace(&path, b"one", Options::PRIVATE).unwrap();
        assert!(Staged::unless_current(&path, b"one", Options::PRIVATE).unwrap().is_none());
        assert!(Staged::unless_current(&path, b"two", Options::PRIVATE).unwrap().is_some());
        assert!(Staged::unless_current(&path, b"one", Options::with_mode(0o644)).unwrap().is_some());
    }

    #[test]
    fn a_file_keeps_its_mode_only_if_that_is_asked_for() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("x");
        replace(&path, b"1", Options::KEEP_MODE).unwrap();
        assert_eq!(mode(&path), 0o600);
        fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
        replace(&path, b"2", Options::KEEP_MODE).unwrap();
        assert_eq!(mode(&path), 0o640);
        replace(&path, b"3", Options::PRIVATE).unwrap();
        assert_eq!(mode(&path), 0o600);
    }

    #[test]
    fn a_link_keeps_leading_to_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let link = dir.path().join("link");
        fs::create_dir(dir.path().join("elsewhere")).unwrap();
        symlink("elsewhere/x", &link).unwrap();
        for content in ["created", "replaced"] {
            replace(&link, content.as_bytes(), Options::PRIVATE).unwrap();
            assert!(link.is_symlink());
            assert_eq!(fs::read_to_string(dir.path().join("elsewhere/x")).unwrap(), content);
        }
    }

    #[test]
    fn a_socket_and_a_ring_of_links_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        let _listener = std::os::unix::net::UnixListener::bind(dir.path().join("socket")).unwrap();
        symlink("ring", dir.path().join("ring")).unwrap();
        for (name, reason) in [("socket", "not a regular file"), ("ring", "too many")] {
            let error = replace(&dir.path().join(name), b"x", Options::PRIVATE).unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        }
    }

    #[test]
    fn root_keeps_the_owner_of_a_file_and_follows_no_link_of_another_user() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("x");
        replace(&path, b"1", Options::PRIVATE).unwrap();
        if let Err(error) = chown(&path, Some(4700), Some(4701)) {
            return println!("skipped, because this user cannot give a file away: {error}");
        }
        replace(&path, b"2", Options::PRIVATE).unwrap();
        let metadata = fs::metadata(&path).unwrap();
        assert_eq!((metadata.uid(), metadata.gid()), (4700, 4701));
        let link = dir.path().join("link");
        symlink(&path, &link).unwrap();
        lchown(&link, Some(4700), None).unwrap();
        replace(&link, b"3", Options::PRIVATE).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"2");
        assert!(!link.is_symlink());
    }
}
