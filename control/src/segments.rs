//! Names the segments of a large state file, which have the changes since that file was written.

use std::path::Path;

use isthmus_runtime::disk::StateFile;

/// Returns the segments in order. The first has no number, because earlier releases have only that segment.
pub(crate) fn beside(main: &Path, count: usize, what: &'static str) -> Vec<StateFile> {
    let segment = |index: usize| {
        let extension = if index == 0 { "changes.json".to_owned() } else { format!("changes.{index}.json") };
        StateFile::new(main.with_extension(extension), what)
    };
    (0..count).map(segment).collect()
}
