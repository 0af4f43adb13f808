//! Lets the cluster's user read the files that root saves in its configuration, whatever root's umask is.
//!
//! A new file that control cannot read denies all requests. That would also end the ssh session of an administrator who
//! has saved it through the mesh. A default ACL takes the place of the umask (acl(5)).

use std::path::Path;

use rustix::fs::{XattrFlags, setxattr};

const ATTRIBUTE: &str = "system.posix_acl_default";

// These are from `linux/posix_acl.h` and `linux/posix_acl_xattr.h`.
const VERSION: u32 = 2;
const USER_OBJ: u16 = 0x01;
const USER: u16 = 0x02;
const GROUP_OBJ: u16 = 0x04;
const MASK: u16 = 0x10;
const OTHER: u16 = 0x20;
const UNDEFINED_ID: u32 = u32::MAX;

/// Gives a folder a default ACL for the current user, unless it has one.
pub(super) fn keep_readable(folder: &Path) {
    // Only the size is asked for. An ACL that is there may be an administrator's.
    if rustix::fs::getxattr(folder, ATTRIBUTE, &mut [0_u8; 0]).is_ok() {
        return;
    }
    let entries: [(u16, u16, u32); 5] = [
        (USER_OBJ, 0o7, UNDEFINED_ID),
        (USER, 0o5, rustix::process::geteuid().as_raw()),
        (GROUP_OBJ, 0, UNDEFINED_ID),
        (MASK, 0o5, UNDEFINED_ID),
        (OTHER, 0, UNDEFINED_ID),
    ];
    let mut acl = VERSION.to_le_bytes().to_vec();
    for (tag, permissions, id) in entries {
        acl.extend(tag.to_le_bytes());
        acl.extend(permissions.to_le_bytes());
        acl.extend(id.to_le_bytes());
    }
    if let Err(error) = setxattr(folder, ATTRIBUTE, &acl, XattrFlags::empty()) {
        tracing::debug!(%error, "the file system has no ACLs, so the umask decides who can read a new file");
    }
}

#[cfg(test)]
mod tests {
    use std::{os::unix::fs::PermissionsExt, process::Command};

    use super::*;

    #[test]
    fn a_new_file_ignores_the_umask_and_stays_closed_to_other_users() {
        let folder = tempfile::tempdir().unwrap();
        keep_readable(folder.path());
        let probe = rustix::fs::getxattr(folder.path(), ATTRIBUTE, &mut [0_u8; 0]);
        let has_acls = probe != Err(rustix::io::Errno::NOTSUP);
        Command::new("sh").args(["-c", "umask 077; : >a.yaml"]).current_dir(&folder).status().unwrap();
        // With an ACL, the bits of the group show what the named user may do.
        let mode = folder.path().join("a.yaml").metadata().unwrap().permissions().mode();
        assert_eq!(mode & 0o777, if has_acls { 0o640 } else { 0o600 });
    }
}
