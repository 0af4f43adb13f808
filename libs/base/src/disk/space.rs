//! Recognises a full disk: by the room that is left, and by the error of a write.

use std::io::{self, ErrorKind};

use super::DiskError;

/// With fewer free bytes the disk counts as full, because a file is written anew before the old one is removed.
#[cfg(unix)]
const MIN_FREE_BYTES: u64 = 1 << 20;
/// The same for inodes, of which a change needs one for each of its files.
#[cfg(unix)]
const MIN_FREE_INODES: u64 = 16;

/// A full disk. Its text is the one message about that, and ends with the remedy.
#[cfg(unix)]
#[derive(Debug, thiserror::Error)]
#[error("{}; free some space", self.diagnosis())]
pub struct FullDisk {
    directory: std::path::PathBuf,
    lack: &'static str,
}

#[cfg(unix)]
impl FullDisk {
    /// Returns the message without the remedy.
    #[must_use]
    pub fn diagnosis(&self) -> String {
        format!("the disk of {} is full ({})", self.directory.display(), self.lack)
    }
}

/// Says what the disk of a directory lacks, if it is full.
#[cfg(unix)]
#[must_use]
pub fn lack_of_space(directory: &std::path::Path) -> Option<FullDisk> {
    let disk = rustix::fs::statvfs(directory).ok()?;
    // Some file systems have no size, or no limit on files, and report 0 for it.
    let lack = if disk.f_blocks > 0 && disk.f_bavail.saturating_mul(disk.f_frsize) < MIN_FREE_BYTES {
        "less than 1 MiB is free"
    } else if disk.f_files > 0 && disk.f_favail < MIN_FREE_INODES {
        "fewer than 16 inodes are free"
    } else {
        return None;
    };
    Some(FullDisk { directory: directory.to_owned(), lack })
}

/// Returns true if a write has failed for lack of room, and so can succeed later.
#[must_use]
pub fn is_out_of_space(error: &DiskError) -> bool {
    matches!(error, DiskError::Io { source, .. } if lacks_room(source))
}

pub(super) fn lacks_room(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded | ErrorKind::FileTooLarge)
}
