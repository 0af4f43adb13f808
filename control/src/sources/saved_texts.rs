//! Keeps the last valid texts of a directory on disk. One state file has all of them. For a large directory a second one
//! has what changed since, so that an edit writes neither the other files nor the rest of a large one.

use std::{collections::BTreeMap, path::PathBuf, sync::Arc};

use isthmus_core::{
    changed_keys::{changed_keys, is_same},
    changed_text::common_ends,
};
use isthmus_runtime::disk::{self, DiskError, StateFile};
use serde::{Deserialize, Serialize};

/// Format version of both files.
const DISK_VERSION: u32 = 1;
/// Texts of fewer bytes are always written together.
const MIN_SPLIT_BYTES: usize = 128 << 10;
/// The second file has at most one byte for this many of all texts.
const BYTES_PER_CHANGE: usize = 16;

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
    /// Set if a second file may continue this one.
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
}

/// The content of the second file. A text is `None` if its file is gone.
#[derive(Serialize, Deserialize)]
struct Changes {
    generation: u64,
    texts: BTreeMap<String, Option<Arc<str>>>,
    /// The large files that changed in one place.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    edits: BTreeMap<String, Edit>,
}

/// A text as a change of the one in the first file: how many bytes stay at its start and at its end, and what is between.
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

/// The state files.
pub(super) struct SavedTexts {
    all: StateFile,
    changes: StateFile,
    /// What this process wrote to the first file.
    written: Option<SavedState>,
    /// The second file has no later generation than this.
    generation: u64,
}

impl SavedTexts {
    /// Opens the files, of which `path` is the first. Returns the state of an earlier run too.
    pub(super) fn open(path: PathBuf) -> Result<(Self, Option<SavedState>), DiskError> {
        let changes = StateFile::new(path.with_extension("changes.json"), "the latest valid configuration");
        // The first file is outdated without the second, so damage to the second sets both aside.
        disk::or_set_aside(&path, disk::load_versioned::<Changes>(changes.path(), DISK_VERSION))?;
        let mut saved: Option<SavedState> = disk::load_cache(&path, DISK_VERSION)?;
        let changed: Option<Changes> = disk::load_cache(changes.path(), DISK_VERSION)?;
        let generation = changed.as_ref().map_or(0, |changed| changed.generation);
        if let (Some(saved), Some(changed)) = (&mut saved, changed)
            && saved.generation == Some(generation)
        {
            for (file, text) in &mut saved.texts {
                if let Some(edited) = changed.edits.get(file).and_then(|edit| edit.apply(text)) {
                    *text = edited;
                }
            }
            saved.texts.retain(|file, _| !changed.texts.contains_key(file));
            saved.texts.extend(changed.texts.into_iter().filter_map(|(file, text)| Some((file, text?))));
        }
        let all = StateFile::new(path, "the last valid configuration");
        Ok((Self { all, changes, written: None, generation }, saved))
    }

    /// Writes what changed. Returns true if it is on disk.
    pub(super) async fn save(&mut self, mut state: SavedState) -> bool {
        if let Some(changes) = self.changes_to(&state) {
            return write(&self.changes, changes).await.is_some();
        }
        self.generation = self.generation.wrapping_add(1);
        state.generation = (state.bytes() >= MIN_SPLIT_BYTES).then_some(self.generation);
        self.written = write(&self.all, state).await;
        self.written.is_some()
    }

    /// Brings the first file up to date, because older releases read no other.
    pub(super) async fn close(&self, state: SavedState) {
        if self.changes_to(&state).is_some_and(|changes| !changes.texts.is_empty() || !changes.edits.is_empty()) {
            write(&self.all, state).await;
        }
    }

    /// Returns `None` if everything must be written.
    fn changes_to(&self, state: &SavedState) -> Option<Changes> {
        let written =
            self.written.as_ref().filter(|old| old.winners == state.winners && old.rejected == state.rejected)?;
        let mut changes = Changes { generation: written.generation?, texts: BTreeMap::new(), edits: BTreeMap::new() };
        for file in changed_keys(&written.texts, &state.texts, is_same) {
            let (old, new) =
                (written.texts.get(file).filter(|old| old.len() >= MIN_SPLIT_BYTES), state.texts.get(file));
            match old.zip(new).and_then(|(old, new)| Edit::between(old, new)) {
                Some(edit) => drop(changes.edits.insert(file.clone(), edit)),
                None => drop(changes.texts.insert(file.clone(), new.cloned())),
            }
        }
        (changes.bytes() < state.bytes() / BYTES_PER_CHANGE).then_some(changes)
    }
}

/// Returns the content once it is on disk.
async fn write<T: Serialize + Send + 'static>(file: &StateFile, content: T) -> Option<T> {
    let file = file.clone();
    tokio::task::spawn_blocking(move || file.write(DISK_VERSION, &content).then_some(content)).await.ok()?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_edit_beside_a_large_file_is_written_alone_and_read_with_the_rest() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("sources.json");
        let state = |large: &str, small: &str| {
            let texts = [("large".into(), large.repeat(MIN_SPLIT_BYTES).into()), (small.into(), "text".into())];
            SavedState::new(texts.into(), BTreeMap::new())
        };
        let first_file = || disk::load_versioned::<SavedState>(&path, DISK_VERSION).unwrap().unwrap().texts;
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
    async fn an_edit_of_a_large_file_is_written_without_the_rest() {
        let directory = tempfile::tempdir().unwrap();
        let (path, rest) = (directory.path().join("sources.json"), "é".repeat(MIN_SPLIT_BYTES));
        let state = |middle| {
            SavedState::new([("large".into(), format!("{rest}{middle}{rest}").into())].into(), BTreeMap::new())
        };
        let mut files = SavedTexts::open(path.clone()).unwrap().0;
        for middle in ["a", "bcd", "", "e"] {
            assert!(files.save(state(middle)).await);
            assert!(SavedTexts::open(path.clone()).unwrap().1.unwrap().texts == state(middle).texts);
        }
        assert!(std::fs::metadata(files.changes.path()).unwrap().len() < 1000);
        files.close(state("e")).await;
        assert!(disk::load_versioned::<SavedState>(&path, DISK_VERSION).unwrap().unwrap().texts == state("e").texts);
    }
}
