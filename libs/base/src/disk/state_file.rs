//! A state file that is written often. A failure is logged once, and so is the recovery: a full disk stays full for
//! hours, and the log is often on the same disk.
//!
//! A slow disk takes seconds for a file. [`StateFile::write_in_background`] therefore returns at once. What must be on
//! disk before others learn it waits for [`StateFile::attempted`].

use std::{
    fmt,
    io::{BufWriter, Write as _},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use serde::Serialize;
use tokio::sync::watch;

use super::{DiskError, encode_versioned, write_atomic, write_checked_with};

/// Time until a content that could not be written is tried again.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// A state file. Clones share it.
#[derive(Clone, Debug)]
pub struct StateFile(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    path: PathBuf,
    what: &'static str,
    failing: AtomicBool,
    waiting: Mutex<Waiting>,
    /// The number of the last content that was tried in the background.
    attempted: watch::Sender<u64>,
}

/// What waits to be written in the background.
#[derive(Debug, Default)]
struct Waiting {
    /// The number of the last content that was handed over.
    number: u64,
    /// The last content, until it is written. An older one is never written after it.
    latest: Option<Content>,
    /// True while a thread writes.
    is_writing: bool,
}

type WriteTo = dyn Fn(&Path) -> Result<(), DiskError> + Send;

/// A content, as the function that writes it.
struct Content(Box<WriteTo>);

impl fmt::Debug for Content {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Content")
    }
}

impl StateFile {
    /// Creates the handle of a file. `what` names the content in log lines, such as "registrations".
    #[must_use]
    pub fn new(path: PathBuf, what: &'static str) -> Self {
        let failing = AtomicBool::new(false);
        let waiting = Mutex::default();
        let attempted = watch::Sender::new(0);
        Self(Arc::new(Shared { path, what, failing, waiting, attempted }))
    }

    /// Returns the path.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.0.path
    }

    /// Replaces the content, and waits for the disk. Returns true if it was written.
    pub fn write(&self, version: u32, body: &impl Serialize) -> bool {
        let result = encode_versioned(self.path(), version, body).and_then(|bytes| write_atomic(self.path(), &bytes));
        self.0.log(result)
    }

    /// Replaces the content in a thread of its own. If that takes longer than until the next call, only the latest content
    /// is written. What cannot be written is tried again until it can, or until there is a newer content.
    pub fn write_in_background(&self, version: u32, body: &impl Serialize) {
        let bytes = match encode_versioned(self.path(), version, body) {
            Ok(bytes) => bytes,
            Err(error) => {
                self.0.log(Err(error));
                return;
            }
        };
        self.hand_over(Content(Box::new(move |path: &Path| write_atomic(path, &bytes))));
    }

    /// Does the same with a large body. That thread encodes it while it writes, so the JSON is never in memory.
    pub fn stream_in_background(&self, version: u32, body: impl Serialize + Send + 'static) {
        self.hand_over(Content(Box::new(move |path: &Path| {
            let written = write_checked_with(path, |file| {
                let mut out = BufWriter::with_capacity(64 << 10, file);
                write!(out, r#"{{"version":{version},"body":"#)?;
                serde_json::to_writer(&mut out, &body)?;
                out.flush()
            });
            written.map(drop)
        })));
    }

    fn hand_over(&self, content: Content) {
        let mut waiting = self.0.waiting.lock();
        waiting.number += 1;
        waiting.latest = Some(content);
        if waiting.is_writing {
            return;
        }
        let shared = Arc::clone(&self.0);
        let thread = std::thread::Builder::new().name("state-file".into()).spawn(move || shared.write_latest());
        waiting.is_writing = thread.is_ok();
        drop(waiting);
        // Without a thread, the disk is waited for.
        if thread.is_err() {
            self.0.write_latest();
        }
    }

    /// Returns true if nothing waits for its first attempt.
    #[must_use]
    pub fn is_attempted(&self) -> bool {
        *self.0.attempted.borrow() >= self.0.waiting.lock().number
    }

    /// Waits until everything that was handed over before this call is on disk, or could not be written.
    pub async fn attempted(&self) {
        let number = self.0.waiting.lock().number;
        // The sender lives as long as `self`.
        let _ = self.0.attempted.subscribe().wait_for(|attempted| *attempted >= number).await;
    }
}

impl Shared {
    /// Writes until there is nothing newer.
    fn write_latest(&self) {
        loop {
            let (number, content) = {
                let mut waiting = self.waiting.lock();
                let Some(content) = waiting.latest.take() else {
                    waiting.is_writing = false;
                    return;
                };
                (waiting.number, content)
            };
            let is_written = self.log(content.0(&self.path));
            self.attempted.send_replace(number);
            if !is_written {
                std::thread::sleep(RETRY_INTERVAL);
                self.waiting.lock().latest.get_or_insert(content);
            }
        }
    }

    /// Logs the first failure and the first success after it. Returns true for a success.
    fn log(&self, result: Result<(), DiskError>) -> bool {
        let failed_before = self.failing.swap(result.is_err(), Ordering::Relaxed);
        match &result {
            Err(error) if !failed_before => tracing::error!(%error, "{} cannot be written to disk", self.what),
            Ok(()) if failed_before => {
                tracing::info!(file = %self.path.display(), "{} can be written to disk again", self.what)
            }
            _ => {}
        }
        result.is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::load_versioned;

    #[test]
    fn writing_resumes_once_the_disk_accepts_files_again() {
        let dir = tempfile::tempdir().unwrap();
        let state_file = StateFile::new(dir.path().join("gone").join("x.json"), "a test");
        assert!(!state_file.write(1, &1) && !state_file.write(1, &2));
        assert!(state_file.0.failing.load(Ordering::Relaxed));
        std::fs::create_dir(dir.path().join("gone")).unwrap();
        assert!(state_file.write(1, &3) && !state_file.0.failing.load(Ordering::Relaxed));
        assert_eq!(load_versioned::<i32>(state_file.path(), 1).unwrap(), Some(3));
    }

    #[tokio::test]
    async fn the_latest_content_is_on_disk_after_waiting_for_it() {
        let dir = tempfile::tempdir().unwrap();
        let state_file = StateFile::new(dir.path().join("x.json"), "a test");
        assert!(state_file.is_attempted());
        for number in 0..100 {
            state_file.write_in_background(1, &number);
        }
        state_file.attempted().await;
        assert_eq!(load_versioned::<i32>(state_file.path(), 1).unwrap(), Some(99));
        state_file.write_in_background(1, &100);
        state_file.attempted().await;
        assert!(state_file.is_attempted());
        assert_eq!(load_versioned::<i32>(state_file.path(), 1).unwrap(), Some(100));
    }

    #[tokio::test]
    async fn a_content_that_cannot_be_written_is_tried_again() {
        let dir = tempfile::tempdir().unwrap();
        let state_file = StateFile::new(dir.path().join("gone").join("x.json"), "a test");
        state_file.write_in_background(1, &1);
        state_file.attempted().await;
        assert!(state_file.0.failing.load(Ordering::Relaxed), "waiting does not last until the disk has room");
        let mut attempts = state_file.0.attempted.subscribe();
        attempts.mark_unchanged();
        std::fs::create_dir(dir.path().join("gone")).unwrap();
        attempts.changed().await.unwrap();
        assert_eq!(load_versioned::<i32>(state_file.path(), 1).unwrap(), Some(1));
    }
}
