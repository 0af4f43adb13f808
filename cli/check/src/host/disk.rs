//! The room that is left for the state directory. It is measured here, because a full disk may have stopped control.

use std::path::Path;

use crate::{finding::Finding, problems::DISK};

/// Control calls a disk with less room full.
const FULL_BYTES: u64 = 1 << 20;

pub(super) fn finding(directory: &Path) -> Option<Finding> {
    let disk = rustix::fs::statvfs(directory).ok()?;
    // Some file systems have no size, or no limit on files, and report 0 for it.
    let lack = if disk.f_blocks > 0 && disk.f_bavail.saturating_mul(disk.f_frsize) < FULL_BYTES {
        "less than 1 MiB is free"
    } else if disk.f_files > 0 && disk.f_favail == 0 {
        "no inode is free"
    } else {
        return None;
    };
    let message = format!("the disk of {} is full: {lack}", directory.display());
    Some(Finding::error(DISK, message).remedy("free some space; changes wait until then"))
}
