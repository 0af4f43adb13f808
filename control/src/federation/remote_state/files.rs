//! Keeps [`RemoteState`] on disk. The main file has all of it. In a large mesh a chain of segments has the exports and
//! summaries that arrived since, so that a change of one service does not write all others. Each segment names the watch
//! position that it continues. A reader that lacks a segment, as an older release does, gets the rest from its member.

use std::{collections::BTreeSet, path::PathBuf, time::Duration};

use isthmus_runtime::disk::{self, DiskError, StateFile};

use super::{RemoteState, SavedState};
use crate::segments;

/// Format version of all files.
const DISK_VERSION: u32 = 1;
/// A segment has at most one statement for this many in the main file.
const STATEMENTS_PER_CHANGE: usize = 8;
/// With fewer statements there are no segments.
const FEW_STATEMENTS: usize = 128;
/// A segment is written anew until it has one statement for this many. Then the next segment begins.
const STATEMENTS_PER_FULL_SEGMENT: usize = 32;
/// After this many segments the main file is written anew, because a start has to verify them all.
const SEGMENTS: usize = 8;
/// The least time between writes. After a crash the watch sends again what is missing.
const MIN_DELAY: Duration = Duration::from_secs(5);
/// For each statement of the mesh, how long exports and summaries may wait for the disk: 30 s with 60,000.
const DELAY_PER_STATEMENT: Duration = Duration::from_micros(500);

/// The state files.
pub struct StateFiles {
    all: StateFile,
    segments: Vec<StateFile>,
    /// The number of full segments.
    full: usize,
    /// The watch position at which the next segment begins, once this process has written the main file.
    written_at: Option<(u64, String)>,
}

impl StateFiles {
    /// Opens the files, of which `path` is the main file. Returns the state of an earlier run too, if there is any.
    ///
    /// # Errors
    /// Fails if a file exists and cannot be read. A damaged file is set aside.
    pub fn open(path: PathBuf) -> Result<(Self, Option<SavedState>), DiskError> {
        let segments = segments::beside(&path, SEGMENTS, "the latest statements of other clusters");
        let chain = segments::load(&path, &segments, DISK_VERSION)?;
        let mut saved: Option<SavedState> = disk::load_cache(&path, DISK_VERSION)?;
        if let Some(saved) = &mut saved {
            for changes in chain.into_iter().flatten() {
                saved.append(changes);
            }
        }
        let all = StateFile::new(path, "the statements of other clusters");
        Ok((Self { all, segments, full: 0, written_at: None }, saved))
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
        let recent = state.recent.as_ref().map(BTreeSet::len);
        let recent = recent.filter(|recent| count >= FEW_STATEMENTS && *recent < count / STATEMENTS_PER_CHANGE);
        match (self.segments.get(self.full), self.written_at.clone(), recent) {
            (Some(segment), Some(base), Some(recent)) => {
                segment.stream_in_background(DISK_VERSION, state.changes_to_save(base));
                if recent >= count / STATEMENTS_PER_FULL_SEGMENT {
                    self.begin_segment(self.full + 1, state);
                }
            }
            _ => self.save_all(state).await,
        }
    }

    /// Writes everything to the main file.
    pub async fn save_all(&mut self, state: &mut RemoteState) {
        // The next run would take the file for all that there is to know.
        if !state.is_loaded() {
            return;
        }
        self.begin_segment(0, state);
        self.all.stream_in_background(DISK_VERSION, state.to_save());
    }

    fn begin_segment(&mut self, index: usize, state: &mut RemoteState) {
        self.full = index;
        self.written_at = Some(state.watch_position());
        state.recent = Some(BTreeSet::new());
    }

    /// Waits until all files are on disk, or could not be written.
    pub async fn attempted(&self) {
        self.all.attempted().await;
        for segment in &self.segments {
            segment.attempted().await;
        }
    }
}
