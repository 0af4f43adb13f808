//! Keeps [`RemoteState`] on disk. One file has all of it. In a large mesh a second one has the exports and summaries that
//! arrived since, so that a change of one service does not write all others. Older releases read the first one alone, and
//! get the rest from their federation member.

use std::{path::PathBuf, time::Duration};

use isthmus_runtime::disk::{self, DiskError, StateFile};

use super::{RemoteState, SavedState};

/// Format version of both files.
const DISK_VERSION: u32 = 1;
/// The second file has at most one statement for this many in the first.
const STATEMENTS_PER_CHANGE: usize = 8;
/// With fewer statements there is no second file.
const FEW_STATEMENTS: usize = 128;
/// The least time between writes. After a crash the watch sends again what is missing.
const MIN_DELAY: Duration = Duration::from_secs(5);
/// For each statement of the mesh, how long exports and summaries may wait for the disk: 30 s with 60,000.
const DELAY_PER_STATEMENT: Duration = Duration::from_micros(500);

/// The state files.
pub struct StateFiles {
    all: StateFile,
    changes: StateFile,
    /// The watch position of the first file, once this process has written it.
    written_at: Option<(u64, String)>,
}

impl StateFiles {
    /// Opens the files, of which `path` is the first. Returns the state of an earlier run too, if there is any.
    ///
    /// # Errors
    /// Fails if a file exists and cannot be read. A damaged file is set aside.
    pub fn open(path: PathBuf) -> Result<(Self, Option<SavedState>), DiskError> {
        let changes = StateFile::new(path.with_extension("changes.json"), "the latest statements of other clusters");
        // Without the second file, the first may have a root that was retired since. So damage sets both aside.
        disk::or_set_aside(&path, disk::load_versioned::<serde::de::IgnoredAny>(changes.path(), DISK_VERSION))?;
        let mut saved: Option<SavedState> = disk::load_cache(&path, DISK_VERSION)?;
        if let (Some(saved), Some(changes)) = (&mut saved, disk::load_cache(changes.path(), DISK_VERSION)?) {
            saved.append(changes);
        }
        Ok((Self { all: StateFile::new(path, "the statements of other clusters"), changes, written_at: None }, saved))
    }

    /// Returns how long the unsaved changes of a state may wait.
    #[must_use]
    pub fn delay(state: &RemoteState) -> Duration {
        let count = if state.recent.is_some() { state.count() } else { 0 };
        MIN_DELAY.max(DELAY_PER_STATEMENT.saturating_mul(u32::try_from(count).unwrap_or(u32::MAX)))
    }

    /// Writes what changed. It does not wait for the disk, because the caller also receives heartbeats.
    pub async fn save(&mut self, state: &mut RemoteState) {
        let count = state.count();
        match (&self.written_at, &state.recent) {
            (Some(base), Some(recent)) if count >= FEW_STATEMENTS && recent.len() < count / STATEMENTS_PER_CHANGE => {
                self.changes.stream_in_background(DISK_VERSION, state.changes_to_save(base.clone()));
            }
            _ => self.save_all(state).await,
        }
    }

    /// Writes everything to the first file.
    pub async fn save_all(&mut self, state: &mut RemoteState) {
        // The next run would take the file for all that there is to know.
        if !state.is_loaded() {
            return;
        }
        self.written_at = Some(state.watch_position());
        state.recent = Some(Default::default());
        self.all.stream_in_background(DISK_VERSION, state.to_save());
    }

    /// Waits until both files are on disk, or could not be written.
    pub async fn attempted(&self) {
        self.all.attempted().await;
        self.changes.attempted().await;
    }
}
