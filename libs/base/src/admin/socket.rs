//! The admin socket: a Unix socket in the state directory, for requests that change something. The file permissions decide
//! who may use it: the user of the process, and a group if the configuration names one.

use std::{
    fs::Permissions,
    io,
    os::unix::fs::{PermissionsExt, chown},
    path::{Path, PathBuf},
};

use tokio::net::UnixListener;

use crate::users;

/// The name of the socket in the state directory.
const FILE: &str = "admin.sock";

/// The admin socket of a process.
#[derive(Debug)]
pub(super) struct AdminSocket {
    pub(super) path: PathBuf,
    pub(super) listener: UnixListener,
}

impl AdminSocket {
    /// Creates the socket in an existing directory. The caller holds the lock of the process, so an existing socket is left from an earlier run.
    pub(super) fn bind(state_dir: &Path, group: Option<&str>) -> io::Result<Self> {
        let path = std::path::absolute(state_dir)?.join(FILE);
        match std::fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let listener = crate::listen::unix(&path)?;
        std::fs::set_permissions(&path, Permissions::from_mode(0o600))?;
        if let Some(group) = group {
            let group = users::group_id(group)?;
            chown(state_dir, None, Some(group))?;
            chown(&path, None, Some(group))?;
            std::fs::set_permissions(&path, Permissions::from_mode(0o660))?;
            // The group may pass through the directory, and read nothing in it.
            std::fs::set_permissions(state_dir, Permissions::from_mode(0o710))?;
        }
        Ok(Self { path, listener })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk;

    #[tokio::test]
    async fn the_socket_is_private_unless_a_group_may_use_it() {
        let dir = tempfile::tempdir().unwrap();
        let state = dir.path().join("a".repeat(120));
        let mode = |path: &Path| std::fs::metadata(path).unwrap().permissions().mode() & 0o777;
        disk::make_dir(&state).unwrap();
        let socket = AdminSocket::bind(&state, None).unwrap();
        assert_eq!((mode(&socket.path), mode(&state)), (0o600, 0o700));
        drop(socket);
        let group = rustix::process::getegid().as_raw().to_string();
        let socket = AdminSocket::bind(&state, Some(&group)).unwrap();
        assert_eq!((mode(&socket.path), mode(&state)), (0o660, 0o710));
        assert!(AdminSocket::bind(&state, Some("no such group")).unwrap_err().to_string().contains("no such group"));
    }
}
