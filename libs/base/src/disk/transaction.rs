//! A change of several files. All are written before the first is replaced, so a full disk leaves all of them as they were.
//! A crash can still fall between two renames, so callers order the steps such that each state between them works.

use std::{
    collections::BTreeSet,
    fs, io,
    path::{Path, PathBuf},
};

use super::{
    DiskError,
    replace::{Options, Staged, sync_dir},
    reserve::Reserve,
    system,
};

/// Files that change together. Dropping it changes nothing.
#[derive(Default)]
#[must_use]
pub struct Transaction {
    steps: Vec<Step>,
    reserve: Option<Reserve>,
}

enum Step {
    Replace(Staged),
    Remove(PathBuf),
}

impl Transaction {
    /// Begins a change that has to work on a full disk too, and then takes spare files of the reserve.
    pub fn with_reserve(reserve: Reserve) -> Self {
        Self { steps: vec![], reserve: Some(reserve) }
    }

    /// Commits all that `stage` adds, or nothing. Returns what `stage` returns.
    ///
    /// # Errors
    /// Those of `stage` and of [`Self::commit`].
    pub fn apply<T, E: From<DiskError>>(mut self, stage: impl FnOnce(&mut Self) -> Result<T, E>) -> Result<T, E> {
        let staged = stage(&mut self)?;
        self.commit()?;
        Ok(staged)
    }

    /// Adds the new content of a file.
    ///
    /// # Errors
    /// [`DiskError::Io`].
    pub fn write(&mut self, path: &Path, bytes: &[u8], options: Options) -> Result<(), DiskError> {
        let staged = match (Staged::unless_current(path, bytes, options), &self.reserve) {
            (Err(failure), Some(reserve)) => Some(reserve.stage_after(failure, path, bytes, options)?),
            (staged, _) => staged?,
        };
        self.steps.extend(staged.map(Step::Replace));
        Ok(())
    }

    /// Adds the removal of a file, which need not exist.
    pub fn remove(&mut self, path: &Path) {
        self.steps.push(Step::Remove(path.to_owned()));
    }

    /// Returns the transaction that takes this one back. It has its room on the disk from now on.
    ///
    /// # Errors
    /// [`DiskError::Io`].
    pub fn reversal(&self) -> Result<Self, DiskError> {
        let mut steps = vec![];
        for step in self.steps.iter().rev() {
            let (path, options) = match step {
                Step::Replace(staged) => (&staged.target, staged.options),
                Step::Remove(path) => (path, Options::KEEP_MODE),
            };
            steps.push(match super::read(path)? {
                Some(present) => Step::Replace(Staged::new(path, options, |file| file.write_all(&present))?),
                None => Step::Remove(path.clone()),
            });
        }
        Ok(Self { steps, reserve: None })
    }

    /// Carries the steps out in their order.
    ///
    /// # Errors
    /// [`DiskError::Io`].
    pub fn commit(self) -> Result<(), DiskError> {
        let mut directories = BTreeSet::new();
        for step in self.steps {
            directories.extend(match step {
                Step::Replace(staged) => staged.rename()?,
                Step::Remove(path) => match fs::remove_file(&path) {
                    Ok(()) => Some(system::directory_of(&path).to_owned()),
                    Err(error) if error.kind() == io::ErrorKind::NotFound => None,
                    Err(error) => return Err(DiskError::io("delete", &path, error)),
                },
            });
        }
        directories.iter().try_for_each(|directory| sync_dir(directory))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn contents(dir: &Path) -> Vec<String> {
        let mut paths: Vec<_> = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect();
        paths.sort();
        paths.iter().map(|path| fs::read_to_string(path).unwrap()).collect()
    }

    fn change_in(dir: &Path) -> Transaction {
        fs::write(dir.join("a"), "old a").unwrap();
        fs::write(dir.join("b"), "old b").unwrap();
        let mut change = Transaction::default();
        change.write(&dir.join("a"), b"new a", Options::KEEP_MODE).unwrap();
        change.remove(&dir.join("b"));
        change.write(&dir.join("c"), b"new c", Options::KEEP_MODE).unwrap();
        change
    }

    #[test]
    fn a_later_file_that_cannot_be_written_leaves_the_earlier_files_as_they_were() {
        let dir = tempfile::tempdir().unwrap();
        let mut change = change_in(dir.path());
        assert!(change.write(&dir.path().join("missing/d"), b"new d", Options::KEEP_MODE).is_err());
        drop(change);
        assert_eq!(contents(dir.path()), ["old a", "old b"]);
    }

    #[test]
    fn a_reversal_brings_back_what_was_replaced_or_removed_and_removes_what_was_new() {
        let dir = tempfile::tempdir().unwrap();
        let change = change_in(dir.path());
        let reversal = change.reversal().unwrap();
        change.commit().unwrap();
        assert_eq!(fs::read_to_string(dir.path().join("a")).unwrap(), "new a");
        assert!(!dir.path().join("b").exists() && dir.path().join("c").exists());
        reversal.commit().unwrap();
        assert_eq!(contents(dir.path()), ["old a", "old b"]);
    }
}
