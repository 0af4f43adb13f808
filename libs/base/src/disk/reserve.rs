//! Room that is set aside for the writes that have to work on a full disk: a directory of spare files.
//!
//! A spare file is not deleted to make room, because the room might never arrive. Whatever has filled the disk would take it,
//! and ext4 gives it back to root if root has used its own share. Instead the spare file gets the new content, and is renamed
//! to the target. That needs neither a free block nor a free inode.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use super::{
    DiskError, make_dir, remove_temporary_files,
    replace::{Options, Staged},
    space::{is_out_of_space, lacks_room},
    system,
    temporary::Temporary,
};

const EXTENSION: &str = "spare";
/// The most spare files that [`Reserve::create`] gives up. If these do not help, more would not either.
const MAX_RELEASED: usize = 4;

/// A directory of spare files. It must be on the file system of the files that it serves.
#[derive(Clone, Debug)]
pub struct Reserve(PathBuf);

impl Reserve {
    /// Refers to the directory, without creating it.
    #[must_use]
    pub fn new(directory: PathBuf) -> Self {
        Self(directory)
    }

    /// Makes sure that a group has `count` spare files of at least `bytes` each.
    ///
    /// # Errors
    /// [`DiskError::Io`]. The spare files that had room stay.
    pub fn fill(&self, group: &str, count: usize, bytes: u64) -> Result<(), DiskError> {
        make_dir(&self.0)?;
        remove_temporary_files(&self.0);
        for number in 0..count {
            let spare = self.0.join(format!("{group}-{number}.{EXTENSION}"));
            if !fs::metadata(&spare).is_ok_and(|present| present.len() >= bytes) {
                create_spare(&spare, bytes).map_err(|error| DiskError::io("write", &spare, error))?;
            }
        }
        Ok(())
    }

    /// Creates something that no spare file can become, such as a socket or a directory. On a full disk it deletes a spare
    /// file, whose inode is then free, and tries again.
    ///
    /// # Errors
    /// The last error of `create`.
    pub fn create<T>(&self, mut create: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        for _ in 0..MAX_RELEASED {
            match create() {
                Err(error) if lacks_room(&error) && self.release_spare() => {}
                outcome => return outcome,
            }
        }
        create()
    }

    /// Stages in a spare file what `failure` has kept from being staged. Returns `failure` if no spare file can help.
    pub(super) fn stage_after(
        &self,
        failure: DiskError,
        path: &Path,
        bytes: &[u8],
        options: Options,
    ) -> Result<Staged, DiskError> {
        if !is_out_of_space(&failure) {
            return Err(failure);
        }
        let take_spare = |target: &Path| {
            // Another thread or process may take the same file first.
            let mut spares = self.spares(bytes.len() as u64);
            spares.find_map(|spare| Temporary::from_spare(&spare, target).ok()).ok_or(io::ErrorKind::StorageFull.into())
        };
        Staged::in_file(take_spare, path, options, |file| file.write_all(bytes)).map_err(|_| failure)
    }

    fn release_spare(&self) -> bool {
        self.spares(0).any(|spare| fs::remove_file(spare).is_ok())
    }

    /// Returns the spare files with at least this size, the smallest first.
    fn spares(&self, min_bytes: u64) -> impl Iterator<Item = PathBuf> + use<> {
        let mut spares = vec![];
        for entry in fs::read_dir(&self.0).into_iter().flatten().flatten() {
            let path = entry.path();
            // The owner of another user's file could read what is written into it.
            if path.extension().is_some_and(|extension| extension == EXTENSION)
                && let Ok(metadata) = entry.metadata()
                && metadata.is_file()
                && system::is_own(&metadata)
                && metadata.len() >= min_bytes
            {
                spares.push((metadata.len(), path));
            }
        }
        spares.sort();
        spares.into_iter().map(|(_, path)| path)
    }
}

/// The file gets its name last, because it may be taken as soon as it has that name.
fn create_spare(path: &Path, bytes: u64) -> io::Result<()> {
    let temporary = Temporary::beside(path)?;
    system::allocate(&temporary.file, bytes)?;
    fs::rename(&temporary.name.0, path)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    fn failure(kind: io::ErrorKind) -> DiskError {
        DiskError::io("write", Path::new("x"), kind.into())
    }

    #[test]
    fn the_smallest_spare_file_that_fits_becomes_the_file_and_is_replaced_later() {
        let dir = tempfile::tempdir().unwrap();
        let reserve = Reserve::new(dir.path().join("reserve"));
        for (group, bytes) in [("large", 100), ("medium", 10), ("small", 2)] {
            reserve.fill(group, 1, bytes).unwrap();
        }
        let spare = fs::metadata(reserve.0.join("medium-0.spare")).unwrap();
        assert!(spare.blocks() > 0, "a sparse file sets nothing aside");
        let path = dir.path().join("x");
        let staged = reserve.stage_after(failure(io::ErrorKind::StorageFull), &path, b"new", Options::PRIVATE);
        staged.unwrap().commit().unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"new");
        assert_eq!(fs::metadata(&path).unwrap().ino(), spare.ino());
        assert_eq!(reserve.spares(0).count(), 2);
        reserve.fill("medium", 1, 10).unwrap();
        assert_eq!(reserve.spares(0).count(), 3);
    }

    #[test]
    fn another_failure_and_content_that_is_too_large_take_no_spare_file() {
        let dir = tempfile::tempdir().unwrap();
        let reserve = Reserve::new(dir.path().join("reserve"));
        reserve.fill("small", 1, 4).unwrap();
        for (kind, content) in [(io::ErrorKind::PermissionDenied, "new"), (io::ErrorKind::StorageFull, "too long")] {
            let staged =
                reserve.stage_after(failure(kind), &dir.path().join("x"), content.as_bytes(), Options::PRIVATE);
            assert_eq!(staged.err().unwrap().to_string(), failure(kind).to_string());
        }
        assert_eq!(reserve.spares(0).count(), 1);
    }

    #[test]
    fn a_creation_that_keeps_failing_leaves_most_of_the_reserve() {
        let dir = tempfile::tempdir().unwrap();
        let reserve = Reserve::new(dir.path().to_owned());
        reserve.fill("small", 10, 1).unwrap();
        assert!(reserve.create(|| Err::<(), _>(io::ErrorKind::StorageFull.into())).is_err());
        assert_eq!(reserve.spares(0).count(), 10 - MAX_RELEASED);
    }
}
