//! Gives the program its own version of some files of the machine, by bind mounts in its mount namespace.

use std::{
    fs::Permissions,
    io::{self, Write},
    os::unix::fs::PermissionsExt,
    path::PathBuf,
};

use anyhow::{Context, Result};
use rustix::mount::{MountPropagationFlags, UnmountFlags, mount_bind, mount_change, unmount};
use tempfile::NamedTempFile;

/// A file that is another file for the program.
pub(super) struct Replacement {
    pub(super) path: PathBuf,
    pub(super) content: Vec<u8>,
}

/// Keeps the mounts of the calling thread's new namespace from propagating to the machine.
pub(super) fn stop_propagation() -> io::Result<()> {
    Ok(mount_change("/", MountPropagationFlags::DOWNSTREAM | MountPropagationFlags::REC)?)
}

impl Replacement {
    /// Mounts the content in place of the file, or of an earlier replacement. The thread must have called
    /// [`stop_propagation`].
    pub(super) fn mount(&self) -> Result<()> {
        let mount = || {
            // The mount keeps the content after the file is deleted.
            let mut file = NamedTempFile::new().or_else(|_| NamedTempFile::new_in("/dev/shm"))?;
            file.write_all(&self.content)?;
            file.as_file().set_permissions(Permissions::from_mode(0o444))?;
            // The kernel mounts nothing on a deleted file. The call fails if there is no earlier replacement.
            let _ = unmount(&self.path, UnmountFlags::DETACH);
            io::Result::Ok(mount_bind(file.path(), &self.path)?)
        };
        mount().with_context(|| format!("cannot give the program its own {}", self.path.display()))
    }
}
