//! The temporary file that replaces a state file. Its writer locks it, so a file without a lock is one that a killed
//! process has left. The process id would not tell, because each container has the same ids.

use std::{
    fs::{File, OpenOptions, TryLockError},
    io,
    path::{Path, PathBuf},
};

use super::system;

/// The levels of directories below a state directory that have state files.
const MAX_DEPTH: u8 = 2;

/// A temporary file. Dropping it removes it, unless it was renamed.
pub(super) struct Temporary {
    pub(super) name: TemporaryName,
    pub(super) file: File,
}

/// The path of a temporary file, which can outlive the open file.
pub(super) struct TemporaryName(pub(super) PathBuf);

impl Temporary {
    /// Creates an empty file in the directory of `target`.
    pub(super) fn beside(target: &Path) -> io::Result<Self> {
        loop {
            let path = path_beside(target);
            let file = system::create_private(&path)?;
            // Some network file systems have no locks.
            let _ = file.lock();
            // A process that starts may have removed the file before it was locked.
            if system::is_linked(&file, &path)? {
                return Ok(Self { name: TemporaryName(path), file });
            }
        }
    }

    /// Moves a spare file into the directory of `target`. Writes begin at its start, and use the room that it has.
    pub(super) fn from_spare(spare: &Path, target: &Path) -> io::Result<Self> {
        let name = TemporaryName(path_beside(target));
        std::fs::rename(spare, &name.0)?;
        let file = OpenOptions::new().write(true).open(&name.0)?;
        let _ = file.lock();
        if system::is_linked(&file, &name.0)? { Ok(Self { name, file }) } else { Err(io::ErrorKind::NotFound.into()) }
    }
}

fn path_beside(target: &Path) -> PathBuf {
    let name = target.file_name().unwrap_or_default().to_string_lossy();
    target.with_file_name(format!(".{name}.{}.{}.tmp", std::process::id(), fastrand::u64(..)))
}

impl Drop for TemporaryName {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.0);
    }
}

/// Removes the temporary files that killed processes have left in a state directory. Links are not followed.
pub fn remove_temporary_files(dir: &Path) {
    remove_below(dir, MAX_DEPTH);
}

fn remove_below(dir: &Path, depth: u8) {
    for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
        let Ok(kind) = entry.file_type() else { continue };
        if kind.is_dir() && depth > 0 {
            remove_below(&entry.path(), depth - 1);
        } else if kind.is_file()
            && is_temporary(&entry.file_name().to_string_lossy())
            && let Ok(file) = OpenOptions::new().write(true).open(entry.path())
            && !matches!(file.try_lock(), Err(TryLockError::WouldBlock))
        {
            let _ = std::fs::remove_file(entry.path());
        }
    }
}

fn is_temporary(name: &str) -> bool {
    let Some(name) = name.strip_prefix('.').and_then(|name| name.strip_suffix(".tmp")) else { return false };
    name.rsplit('.').take_while(|part| part.parse::<u64>().is_ok()).count() >= 2
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_temporary_files_without_a_writer_are_removed() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("ca")).unwrap();
        let left = [".heard.json.1.0.tmp", "ca/.anchors.json.4711.52.tmp"];
        let others = ["heard.json", ".notes.tmp", "notes.1.2.tmp"];
        for name in left.iter().chain(&others) {
            std::fs::write(dir.path().join(name), "{").unwrap();
        }
        let in_use = Temporary::beside(&dir.path().join("heard.json")).unwrap();
        remove_temporary_files(dir.path());
        assert!(in_use.name.0.exists());
        assert!(left.iter().all(|name| !dir.path().join(name).exists()));
        assert!(others.iter().all(|name| dir.path().join(name).exists()));
    }
}
