//! Keeps state, logs and tokens private to the user that runs the mesh.

use std::{
    fs::{Metadata, Permissions},
    io,
    os::unix::fs::{MetadataExt, PermissionsExt},
    path::Path,
};

use rustix::{fs::Mode, process};

use super::{DiskError, make_dir, system::STICKY};

/// Permissions of the group and of all others.
const NOT_OWNER: u32 = 0o077;

/// The deepest directories that the mesh creates.
const MAX_DEPTH: u8 = 16;

/// Makes all files that this process creates from now on accessible to its user only, also those that libraries create
/// without a mode. Processes that it starts inherit this.
pub fn create_private_files() {
    process::umask(Mode::RWXG | Mode::RWXO);
}

/// Creates a directory unless it exists, and takes the permissions of others from it and from the files in it. Earlier
/// releases created files that all users could read. Files of other users stay as they are, and links are not followed.
///
/// # Errors
/// [`DiskError::Io`] if the directory cannot be created.
pub fn make_private(path: &Path) -> Result<(), DiskError> {
    make_dir(path)?;
    restrict_or_warn(path, 1);
    Ok(())
}

/// As [`make_private`], for all directories below too. `path` must be a directory that only the mesh uses.
///
/// # Errors
/// As [`make_private`].
pub fn make_tree_private(path: &Path) -> Result<(), DiskError> {
    make_dir(path)?;
    restrict_or_warn(path, MAX_DEPTH);
    Ok(())
}

fn restrict_or_warn(path: &Path, depth: u8) {
    if let Err(error) = restrict(path, process::geteuid().as_raw(), depth) {
        tracing::warn!(%error, directory = %path.display(), "other users may be able to read files in this directory");
    }
}

fn restrict(path: &Path, user: u32, depth: u8) -> io::Result<()> {
    let metadata = match std::fs::symlink_metadata(path) {
        // Another process of the mesh has removed a temporary file.
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        metadata => metadata?,
    };
    if metadata.is_symlink() {
        return Ok(());
    }
    remove_access(path, &metadata, user)?;
    if metadata.is_dir() && depth > 0 {
        for entry in std::fs::read_dir(path)? {
            restrict(&entry?.path(), user, depth - 1)?;
        }
    }
    Ok(())
}

fn remove_access(path: &Path, metadata: &Metadata, user: u32) -> io::Result<()> {
    let mode = metadata.permissions().mode();
    // A directory such as /tmp has the sticky bit, because others use it too.
    if metadata.uid() != user || mode & NOT_OWNER == 0 || mode & STICKY != 0 {
        return Ok(());
    }
    match std::fs::set_permissions(path, Permissions::from_mode(mode & !NOT_OWNER)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        changed => changed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_that_others_could_read_become_private() {
        let dir = tempfile::tempdir().unwrap();
        let state = dir.path().join("state");
        let outside = dir.path().join("outside");
        std::fs::create_dir_all(state.join("raft")).unwrap();
        let mode = |path: &Path| std::fs::metadata(path).unwrap().permissions().mode() & 0o777;
        let log = state.join("raft/log.redb");
        for file in [&log, &outside] {
            std::fs::write(file, "token").unwrap();
            std::fs::set_permissions(file, Permissions::from_mode(0o644)).unwrap();
        }
        std::os::unix::fs::symlink(&outside, state.join("link")).unwrap();
        std::fs::set_permissions(&state, Permissions::from_mode(0o755)).unwrap();
        make_private(&state).unwrap();
        assert_eq!(mode(&log), 0o644, "the directory above keeps others away");
        make_tree_private(&state).unwrap();
        assert_eq!((mode(&state), mode(&log), mode(&outside)), (0o700, 0o600, 0o644));
        assert_eq!(std::fs::read_to_string(&log).unwrap(), "token");
    }
}
