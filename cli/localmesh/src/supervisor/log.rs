//! The file that takes the output of a process.

use std::{
    fs::{self, File, OpenOptions, TryLockError},
    io::{self, Read, Seek, SeekFrom, Write},
    os::unix::fs::FileExt,
    path::Path,
    time::Duration,
};

use crate::{full_disk::open_log, state::StateDir};

const POLL_INTERVAL: Duration = Duration::from_millis(10);
const TAIL_BYTES: u64 = 4096;
const MAX_LINE_CHARACTERS: usize = 800;

pub(super) fn open(state: &StateDir, path: &Path) -> io::Result<File> {
    let file = open_log(state, path, OpenOptions::new().read(true).append(true))?;
    // A full disk must not keep the process from starting.
    let _ = finish_line(&file);
    // The lock lasts until the last process that inherits the file has ended. Without locks, nobody is waited for.
    let _ = file.try_lock_shared();
    Ok(file)
}

/// Ends the last line of the previous run, so that this run begins a line of its own.
fn finish_line(mut file: &File) -> io::Result<()> {
    let Some(last) = file.metadata()?.len().checked_sub(1) else { return Ok(()) };
    let mut byte = [0];
    file.read_exact_at(&mut byte, last)?;
    if byte == *b"\n" { Ok(()) } else { file.write_all(b"\n") }
}

/// Returns when no process has the log as its output. A program's relay and descendants are no children of the
/// supervisor, so only this shows their end.
pub(super) async fn closed(path: &Path) {
    let Ok(file) = File::open(path) else { return };
    while matches!(file.try_lock(), Err(TryLockError::WouldBlock)) {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

pub(super) fn length(path: &Path) -> u64 {
    fs::metadata(path).map_or(0, |metadata| metadata.len())
}

/// Returns the last line after `start`, as the probable reason of an exit.
pub(super) fn last_line(path: &Path, start: u64) -> Option<String> {
    let end = length(path);
    // A shorter log was rotated meanwhile.
    let start = if start > end { 0 } else { start };
    let mut file = File::open(path).ok()?;
    file.seek(SeekFrom::Start(start.max(end.saturating_sub(TAIL_BYTES)))).ok()?;
    let mut tail = Vec::new();
    file.take(TAIL_BYTES).read_to_end(&mut tail).ok()?;
    let tail = String::from_utf8_lossy(&tail);
    let line = tail.lines().rfind(|line| !line.trim().is_empty())?;
    Some(line.chars().take(MAX_LINE_CHARACTERS).collect())
}
