//! Keeps a value that cannot be learnt again in two files, so that either restores the other. Release 0.5.0 reads
//! and writes only the first file, so the copy counts only if that file is damaged or missing.

use std::path::{Path, PathBuf};

use isthmus_runtime::disk::{self, DiskError};
use serde::{Serialize, de::DeserializeOwned};

/// Returns the path of the second file.
pub(crate) fn path_of_copy(path: &Path) -> PathBuf {
    path.with_extension("copy.json")
}

/// Reads the value, and repairs a file that lacks it. If neither file has it, the damaged files are set aside.
pub(super) fn load<T>(path: &Path, version: u32) -> Result<Option<T>, DiskError>
where
    T: PartialEq + Serialize + DeserializeOwned,
{
    let copy_path = path_of_copy(path);
    let repair = |path: &Path, value: &T| {
        if let Err(error) = disk::store_versioned(path, version, value) {
            tracing::warn!(%error, "only one of two copies is stored");
        }
    };
    let copy = disk::load_versioned::<T>(&copy_path, version);
    match disk::load_versioned::<T>(path, version) {
        Ok(Some(value)) => {
            if !copy.is_ok_and(|copy| copy.as_ref() == Some(&value)) {
                repair(&copy_path, &value);
            }
            Ok(Some(value))
        }
        lost @ (Ok(None) | Err(DiskError::Malformed { .. })) => match disk::or_set_aside(&copy_path, copy)? {
            Some(value) => {
                tracing::warn!(file = %path.display(), "a damaged or missing file is restored from its copy");
                repair(path, &value);
                Ok(Some(value))
            }
            None => disk::or_set_aside(path, lost),
        },
        Err(error) => Err(error),
    }
}

/// Replaces both files.
pub(super) fn store(path: &Path, version: u32, value: &impl Serialize) -> Result<(), DiskError> {
    disk::store_versioned(path, version, value)?;
    disk::store_versioned(path_of_copy(path), version, value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn either_file_restores_the_other_and_the_loss_of_both_leaves_a_trace() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("policies.json");
        let files = [path.clone(), path_of_copy(&path)];
        store(&path, 1, &7).unwrap();
        for file in &files {
            std::fs::write(file, "{").unwrap();
            assert_eq!(load(&path, 1).unwrap(), Some(7));
            std::fs::remove_file(file).unwrap();
            assert_eq!(load(&path, 1).unwrap(), Some(7));
            assert!(!disk::aside(file).exists());
        }
        files.iter().for_each(|file| std::fs::write(file, "{").unwrap());
        assert_eq!(load::<u8>(&path, 1).unwrap(), None);
        assert!(files.iter().all(|file| disk::aside(file).exists()));
    }
}
