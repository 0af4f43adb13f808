//! Keeps [`RemoteState`] on disk. The main file has all of it. In a large mesh a chain of segments has the exports and
//! summaries that arrived since, so that a change of one service does not write all others. Each segment names the watch
//! position that it continues. A reader that lacks a segment, as an older release does, gets the rest from its member.

use std::{collections::BTreeSet, path::PathBuf, time::Duration};

use isthmus_runtime::disk::{
    DiskError,
    chain::{Chain, Layout},
};

use super::{RemoteState, SavedState, saved::SavedChanges};

/// A segment is written anew until it has one statement for this many. Then the next segment begins.
const STATEMENTS_PER_FULL_SEGMENT: usize = 32;
/// The least time between writes. After a crash the watch sends again what is missing.
const MIN_DELAY: Duration = Duration::from_secs(5);
/// For each statement of the mesh, how long exports and summaries may wait for the disk: 30 s with 60,000.
const DELAY_PER_STATEMENT: Duration = Duration::from_micros(500);

/// The layout of the files. Sizes are numbers of statements.
struct StatementLayout;

impl Layout for StatementLayout {
    type Main = SavedState;
    type Changes = SavedChanges;
    /// The watch position.
    type Base = (u64, String);

    const VERSION: u32 = 1;
    const MAIN_NAME: &'static str = "the statements of other clusters";
    const SEGMENT_NAME: &'static str = "the latest statements of other clusters";
    /// A start has to verify all segments, so there are few.
    const SEGMENTS: usize = 8;
    const MIN_SIZE: usize = 128;
    const SIZE_PER_CHANGE: usize = 8;

    fn full_size(total: usize) -> usize {
        total / STATEMENTS_PER_FULL_SEGMENT
    }

    fn apply(main: &mut SavedState, changes: SavedChanges) -> bool {
        main.append(changes);
        // Each later segment names its own position, so `append` can judge it too.
        true
    }
}

/// The state files.
pub struct StateFiles {
    chain: Chain<StatementLayout>,
}

impl StateFiles {
    /// Opens the files, of which `path` is the main file. Returns the state of an earlier run too, if there is any.
    ///
    /// # Errors
    /// Fails if a file exists and cannot be read. A damaged file is set aside.
    pub fn open(path: PathBuf) -> Result<(Self, Option<SavedState>), DiskError> {
        let (chain, stored) = Chain::open(path)?;
        Ok((Self { chain }, stored.into_state()))
    }

    /// Returns how long the unsaved changes of a state may wait.
    #[must_use]
    pub fn delay(state: &RemoteState) -> Duration {
        let count = if state.recent.is_some() { state.count() } else { 0 };
        MIN_DELAY.max(DELAY_PER_STATEMENT.saturating_mul(u32::try_from(count).unwrap_or(u32::MAX)))
    }

    /// Writes what changed. It does not wait for the disk, because the caller also receives heartbeats.
    pub async fn save(&mut self, state: &mut RemoteState) {
        if let Some(recent) = &state.recent
            && let Some(segment) = self.chain.segment_for(recent.len(), state.count())
            && let Some(base) = self.chain.base()
        {
            segment.file().stream_in_background(StatementLayout::VERSION, state.changes_to_save(base.clone()));
            self.chain.segment_written(segment, || begin_segment(state));
        } else {
            self.save_all(state).await;
        }
    }

    /// Writes everything to the main file.
    pub async fn save_all(&mut self, state: &mut RemoteState) {
        // The next run would take the file for all that there is to know.
        if !state.is_loaded() {
            return;
        }
        self.chain.restart(Some(begin_segment(state)));
        self.chain.main().stream_in_background(StatementLayout::VERSION, state.to_save());
    }

    /// Waits until all files are on disk, or could not be written.
    pub async fn attempted(&self) {
        self.chain.attempted().await;
    }
}

/// Begins to collect the changes for a new segment. Returns the position that it continues.
fn begin_segment(state: &mut RemoteState) -> (u64, String) {
    state.recent = Some(BTreeSet::new());
    state.watch_position()
}
