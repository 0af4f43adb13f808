//! Recognises a full disk: by the room that is left, and by the error of a write.

use std::io::ErrorKind;

use super::DiskError;

/// With fewer free bytes the disk counts as full, because a file is written anew before the old one is removed.
#[cfg(unix)]
const MIN_FREE_BYTES: u64 = 1 << 20;

/// Says what the disk of a directory lacks, if it is full.
#[cfg(unix)]
#[must_use]
pub fn lack_of_space(directory: &std::path::Path) -> Option<&'static str> {
    let disk = rustix::fs::statvfs(directory).ok()?;
    // Some file systems have no size, or no limit on files, and report 0 for it.
    if disk.f_blocks > 0 && disk.f_bavail.saturating_mul(disk.f_frsize) < MIN_FREE_BYTES {
        Some("less than 1 MiB is free")
    } else if disk.f_files > 0 && disk.f_favail == 0 {
        Some("no inode is free")
    } else {
        None
    }
}

/// Returns true if a write has failed for lack of room, and so can succeed later.
#[must_use]
pub fn is_out_of_space(error: &DiskError) -> bool {
    let DiskError::Io { source, .. } = error else { return false };
    matches!(source.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded | ErrorKind::FileTooLarge)
}
