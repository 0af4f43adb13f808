//! Names and reads the segments of a large state file, which have the changes since that file was written.

use std::path::Path;

use isthmus_runtime::disk::{self, DiskError, StateFile};
use serde::de::DeserializeOwned;

/// Returns the segments in order. The first has no number, because earlier releases have only that segment.
pub(crate) fn beside(main: &Path, count: usize, what: &'static str) -> Vec<StateFile> {
    let segment = |index: usize| {
        let extension = if index == 0 { "changes.json".to_owned() } else { format!("changes.{index}.json") };
        StateFile::new(main.with_extension(extension), what)
    };
    (0..count).map(segment).collect()
}

/// Reads each segment. Call it before the main file is read: that is outdated without a segment, and may have a root that
/// was retired since. So damage to a segment sets both aside.
pub(crate) fn load<T: DeserializeOwned>(
    main: &Path,
    segments: &[StateFile],
    version: u32,
) -> Result<Vec<Option<T>>, DiskError> {
    let load_one = |segment: &StateFile| {
        let loaded = disk::load_versioned(segment.path(), version);
        // The main file goes first, so that a crash cannot leave it without the segment.
        if let Err(DiskError::Malformed { path, reason }) = &loaded {
            disk::or_set_aside::<T>(main, Err(DiskError::Malformed { path: path.clone(), reason: reason.clone() }))?;
        }
        disk::or_set_aside(segment.path(), loaded)
    };
    segments.iter().map(load_one).collect()
}
