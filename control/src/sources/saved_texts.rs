//! Keeps the last valid texts of a directory on disk. The main file has all of them. For a large directory a chain of
//! segments has what changed since, so that an edit writes neither the other files nor the rest of a large one.

use std::{collections::BTreeMap, path::PathBuf, sync::Arc};

use isthmus_mesh::{
    changed_keys::{changed_keys, is_same},
    changed_text::common_ends,
};
use isthmus_runtime::disk::{
    DiskError, StateFile,
    chain::{Chain, Layout},
};
use serde::{Deserialize, Serialize};

/// A segment is written anew with each change until it has this many bytes. Then the next segment begins.
const FULL_SEGMENT_BYTES: usize = 16 << 10;

/// What is saved of a directory.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct SavedState {
    pub(super) texts: BTreeMap<String, Arc<str>>,
    /// For each object that several files define, the file whose definition is in force.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) winners: BTreeMap<String, String>,
    /// The invalid texts that have security policies.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) rejected: BTreeMap<String, String>,
    /// The files and folders that deny all requests, because nothing is known of their content.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) unopened: Vec<String>,
    /// When each Gateway was first read, in Unix milliseconds.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) gateway_times_ms: BTreeMap<String, u64>,
    /// Set if segments may continue this file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    generation: Option<u64>,
}

impl SavedState {
    pub(super) fn new(texts: BTreeMap<String, Arc<str>>, winners: BTreeMap<String, String>) -> Self {
        Self { texts, winners, ..Self::default() }
    }

    fn bytes(&self) -> usize {
        self.texts.values().map(|text| text.len()).sum()
    }

    fn apply(&mut self, changes: Changes) {
        for (file, text) in &mut self.texts {
            if let Some(edited) = changes.edits.get(file).and_then(|edit| edit.apply(text)) {
                *text = edited;
            }
        }
        self.texts.retain(|file, _| !changes.texts.contains_key(file));
        self.texts.extend(changes.texts.into_iter().filter_map(|(file, text)| Some((file, text?))));
    }
}

/// The content of a segment. A text is `None` if its file is gone.
#[derive(Serialize, Deserialize)]
struct Changes {
    generation: u64,
    texts: BTreeMap<String, Option<Arc<str>>>,
    /// The large files that changed in one place.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    edits: BTreeMap<String, Edit>,
}

/// A text as a change of the one before its segment: how many bytes stay at its start and at its end, and what is between.
#[derive(Serialize, Deserialize)]
struct Edit {
    start: usize,
    end: usize,
    middle: String,
}

impl Edit {
    fn between(old: &str, new: &str) -> Option<Self> {
        let (start, end) = common_ends(old, new);
        Some(Self { start, end, middle: new.get(start..new.len() - end)?.into() })
    }

    fn apply(&self, old: &str) -> Option<Arc<str>> {
        Some([old.get(..self.start)?, &self.middle, old.get(old.len().checked_sub(self.end)?..)?].concat().into())
    }
}

impl Changes {
    fn bytes(&self) -> usize {
        let of_texts = self.texts.values().flatten().map(|text| text.len());
        of_texts.chain(self.edits.values().map(|edit| edit.middle.len())).sum()
    }
}

/// The layout of the files. Sizes are bytes of text.
struct TextLayout;

impl Layout for TextLayout {
    type Main = SavedState;
    type Changes = Changes;
    type Base = SavedState;

    const VERSION: u32 = 1;
    const MAIN_NAME: &'static str = "the last valid configuration";
    const SEGMENT_NAME: &'static str = "the latest valid configuration";
    const SEGMENTS: usize = 16;
    const MIN_SIZE: usize = 128 << 10;
    const SIZE_PER_CHANGE: usize = 16;

    fn full_size(_total: usize) -> usize {
        FULL_SEGMENT_BYTES
    }

    fn apply(main: &mut SavedState, changes: Changes) -> bool {
        let continues = main.generation == Some(changes.generation);
        if continues {
            main.apply(changes);
        }
        continues
    }
}

/// The state files.
pub(super) struct SavedTexts {
    chain: Chain<TextLayout>,
    /// No segment has a later generation than this.
    generation: u64,
}

impl SavedTexts {
    /// Opens the files, of which `path` is the main file. Returns the state of an earlier run too.
    pub(super) fn open(path: PathBuf) -> Result<(Self, Option<SavedState>), DiskError> {
        let (chain, stored) = Chain::<TextLayout>::open(path)?;
        let generation = stored.segments().map(|changes| changes.generation).max().unwrap_or_default();
        Ok((Self { chain, generation }, stored.into_state()))
    }

    /// Writes what changed. Returns true if it is on disk.
    pub(super) async fn save(&mut self, mut state: SavedState) -> bool {
        if let Some(changes) = self.changes_to(&state)
            && let Some(segment) = self.chain.segment_for(changes.bytes(), state.bytes())
        {
            let Some(changes) = write(segment.file(), changes).await else { return false };
            self.chain.segment_written(segment, || SavedState { generation: Some(changes.generation), ..state });
            return true;
        }
        self.generation = self.generation.wrapping_add(1);
        state.generation = (state.bytes() >= TextLayout::MIN_SIZE).then_some(self.generation);
        let written = write(self.chain.main(), state).await;
        self.chain.restart(written);
        self.chain.base().is_some()
    }

    /// Brings the main file up to date, because older releases read no other.
    pub(super) async fn close(&self, state: SavedState) {
        let has_any = |changes: Changes| !changes.texts.is_empty() || !changes.edits.is_empty();
        if self.chain.has_full_segments() || self.changes_to(&state).is_some_and(has_any) {
            write(self.chain.main(), state).await;
        }
    }

    /// Returns `None` if everything must be written.
    fn changes_to(&self, state: &SavedState) -> Option<Changes> {
        let written = self.chain.base().filter(|old| {
            old.winners == state.winners
                && old.rejected == state.rejected
                && old.unopened == state.unopened
                && old.gateway_times_ms == state.gateway_times_ms
        })?;
        let mut changes = Changes { generation: written.generation?, texts: BTreeMap::new(), edits: BTreeMap::new() };
        for file in changed_keys(&written.texts, &state.texts, is_same) {
            let old = written.texts.get(file).filter(|old| old.len() >= FULL_SEGMENT_BYTES);
            let new = state.texts.get(file);
            match old.zip(new).and_then(|(old, new)| Edit::between(old, new)) {
                Some(edit) => drop(changes.edits.insert(file.clone(), edit)),
                None => drop(changes.texts.insert(file.clone(), new.cloned())),
            }
        }
        Some(changes)
    }
}

/// Returns the content once it is on disk.
async fn write<T: Serialize + Send + 'static>(file: &StateFile, content: T) -> Option<T> {
    let file = file.clone();
    tokio::task::spawn_blocking(move || file.write(TextLayout::VERSION, &content).then_some(content)).await.ok()?
}

#[cfg(test)]
mod tests {
    use isthmus_runtime::disk::load_versioned;

    use super::*;

    #[tokio::test]
    async fn an_edit_beside_a_large_file_is_written_alone_and_read_with_the_rest() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("sources.json");
        let state = |large: &str, small: &str| {
            let texts = [("large".into(), large.repeat(TextLayout::MIN_SIZE).into()), (small.into(), "text".into())];
            SavedState::new(texts.into(), BTreeMap::new())
        };
        let first_file = || load_versioned::<SavedState>(&path, TextLayout::VERSION).unwrap().unwrap().texts;
        for _restart in 0..2 {
            let mut files = SavedTexts::open(path.clone()).unwrap().0;
            for (large, small, is_whole) in [("x", "a", true), ("x", "b", false), ("y", "c", true), ("y", "d", false)] {
                assert!(files.save(state(large, small)).await);
                assert!(SavedTexts::open(path.clone()).unwrap().1.unwrap().texts == state(large, small).texts);
                assert_eq!(first_file().contains_key(small), is_whole);
            }
            files.close(state("y", "d")).await;
            assert!(first_file().contains_key("d"));
        }
    }

    #[tokio::test]
    async fn earlier_changes_are_not_written_again_and_segments_of_an_older_chain_are_ignored() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("sources.json");
        let mut state = SavedState::default();
        state.texts.insert("large".into(), "x".repeat(4 * TextLayout::MIN_SIZE).into());
        let mut files = SavedTexts::open(path.clone()).unwrap().0;
        for number in 0..2 * TextLayout::SEGMENTS + 4 {
            let text = format!("{number:02}").repeat(FULL_SEGMENT_BYTES / 4);
            state.texts.insert(format!("file-{}", number % 5), text.into());
            assert!(files.save(state.clone()).await);
            assert!(SavedTexts::open(path.clone()).unwrap().1.unwrap().texts == state.texts, "change {number}");
        }
        assert_eq!(files.generation, 2);
        files.close(state.clone()).await;
        assert!(load_versioned::<SavedState>(&path, TextLayout::VERSION).unwrap().unwrap().texts == state.texts);
    }

    #[tokio::test]
    async fn an_edit_of_a_large_file_is_written_without_the_rest() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("sources.json");
        let rest = "é".repeat(TextLayout::MIN_SIZE);
        let state = |middle| {
            SavedState::new([("large".into(), format!("{rest}{middle}{rest}").into())].into(), BTreeMap::new())
        };
        let mut files = SavedTexts::open(path.clone()).unwrap().0;
        for middle in ["a", "bcd", "", "e"] {
            assert!(files.save(state(middle)).await);
            assert!(SavedTexts::open(path.clone()).unwrap().1.unwrap().texts == state(middle).texts);
        }
        assert!(std::fs::metadata(path.with_extension("changes.json")).unwrap().len() < 1000);
        files.close(state("e")).await;
        assert!(load_versioned::<SavedState>(&path, TextLayout::VERSION).unwrap().unwrap().texts == state("e").texts);
    }
}
