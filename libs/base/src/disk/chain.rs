//! A large state whose small changes should not write all of it. The main file has the whole state, and a chain of segments
//! has what changed since.
//!
//! The open segment is replaced with each change, and has all changes since its base: the state in the files before it.
//! Once it is full, the next segment begins. The main file is written anew after the last segment, and for a large change.
//! The segments of the former chain stay on disk then, so each segment must name what it continues.

use std::path::PathBuf;

use serde::de::DeserializeOwned;

use super::{DiskError, StateFile, load_cache, load_versioned, or_set_aside};

/// The content and the limits of a chain. Sizes have any one unit, such as bytes or statements.
pub trait Layout {
    /// The content of the main file.
    type Main: DeserializeOwned;
    /// The content of a segment.
    type Changes: DeserializeOwned;
    /// What the writer remembers of the base, to find or to name the changes since.
    type Base;

    /// The format version of all files.
    const VERSION: u32;
    /// What log lines call the main file.
    const MAIN_NAME: &'static str;
    /// What log lines call a segment.
    const SEGMENT_NAME: &'static str;
    /// After this many segments the main file is written anew.
    const SEGMENTS: usize;
    /// A smaller state is always written as a whole.
    const MIN_SIZE: usize;
    /// A segment is smaller than the state divided by this number.
    const SIZE_PER_CHANGE: usize;

    /// Returns the size at which a segment is full, for a state of the size `total`.
    fn full_size(total: usize) -> usize;

    /// Adds a segment to the state, unless it continues another state. Returns false to leave out all later segments.
    fn apply(main: &mut Self::Main, changes: Self::Changes) -> bool;
}

/// The files of a state. The chain chooses the file for each write, and the caller decides whether to wait for the disk.
pub struct Chain<L: Layout> {
    main: StateFile,
    segments: Vec<StateFile>,
    /// The number of full segments.
    full: usize,
    /// `None` until this process has written the main file, so no process continues the chain of another.
    base: Option<L::Base>,
}

/// What an earlier run has left.
pub struct Stored<L: Layout> {
    main: Option<L::Main>,
    segments: Vec<Option<L::Changes>>,
}

/// The segment that takes a change.
#[derive(Debug)]
pub struct Segment {
    file: StateFile,
    becomes_full: bool,
}

impl<L: Layout> Chain<L> {
    /// Opens and reads the files, of which `path` is the main file.
    ///
    /// # Errors
    /// If a file is unreadable or of another version. A damaged file is set aside.
    pub fn open(path: PathBuf) -> Result<(Self, Stored<L>), DiskError> {
        let segment = |index: usize| {
            // The first segment has no number, because earlier releases have only that segment.
            let extension = if index == 0 { "changes.json".to_owned() } else { format!("changes.{index}.json") };
            StateFile::new(path.with_extension(extension), L::SEGMENT_NAME)
        };
        let segments = (0..L::SEGMENTS).map(segment).collect();
        let chain = Self { main: StateFile::new(path, L::MAIN_NAME), segments, full: 0, base: None };
        // The segments come first, because damage to any of them sets the main file aside.
        let segments = chain.segments.iter().map(|segment| chain.load_segment(segment)).collect::<Result<_, _>>()?;
        let main = load_cache(chain.main.path(), L::VERSION)?;
        Ok((chain, Stored { main, segments }))
    }

    fn load_segment(&self, segment: &StateFile) -> Result<Option<L::Changes>, DiskError> {
        let loaded = load_versioned(segment.path(), L::VERSION);
        // Without the segment, the main file is outdated, and may have a root that was retired since. The main file is set
        // aside first, so that a crash cannot leave it without the segment.
        if let Err(DiskError::Malformed { path, reason }) = &loaded {
            let damage = DiskError::Malformed { path: path.clone(), reason: reason.clone() };
            or_set_aside::<()>(self.main.path(), Err(damage))?;
        }
        or_set_aside(segment.path(), loaded)
    }

    /// Returns the main file.
    pub fn main(&self) -> &StateFile {
        &self.main
    }

    /// Returns the base of the open segment.
    pub fn base(&self) -> Option<&L::Base> {
        self.base.as_ref()
    }

    /// Returns true if the base is ahead of the main file.
    pub fn has_full_segments(&self) -> bool {
        self.full > 0
    }

    /// Returns the segment for changes since the base that have the size `changed`, in a state of the size `total`.
    /// `None`: the main file must be written.
    pub fn segment_for(&self, changed: usize, total: usize) -> Option<Segment> {
        let file = self.segments.get(self.full)?;
        let fits = self.base.is_some() && total >= L::MIN_SIZE && changed < total / L::SIZE_PER_CHANGE;
        fits.then(|| Segment { file: file.clone(), becomes_full: changed >= L::full_size(total) })
    }

    /// Records that a segment was written. If it is full, the next segment begins at what `base` returns.
    pub fn segment_written(&mut self, segment: Segment, base: impl FnOnce() -> L::Base) {
        if segment.becomes_full {
            self.full += 1;
            self.base = Some(base());
        }
    }

    /// Begins a new chain after a write of the main file. `base` is `None` if that write has failed.
    pub fn restart(&mut self, base: Option<L::Base>) {
        self.full = 0;
        self.base = base;
    }

    /// Waits until all that is written in the background is on disk, or could not be written.
    pub async fn attempted(&self) {
        self.main.attempted().await;
        for segment in &self.segments {
            segment.attempted().await;
        }
    }
}

impl<L: Layout> Stored<L> {
    /// Returns all segments, even those of former chains.
    pub fn segments(&self) -> impl Iterator<Item = &L::Changes> {
        self.segments.iter().flatten()
    }

    /// Returns the main file with the segments that continue it. A missing segment ends the chain.
    pub fn into_state(self) -> Option<L::Main> {
        let mut main = self.main?;
        for changes in self.segments.into_iter().map_while(|segment| segment) {
            if !L::apply(&mut main, changes) {
                break;
            }
        }
        Some(main)
    }
}

impl Segment {
    /// Returns the file to write.
    #[must_use]
    pub fn file(&self) -> &StateFile {
        &self.file
    }
}

#[cfg(test)]
mod tests;
