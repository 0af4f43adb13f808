//! The objects of a file with their current lines. An edit moves all objects below it; they stay the same allocations
//! then, so that nothing is compiled again for them.

use std::{ops::Deref, sync::Arc};

use isthmus_mesh::persistent_map::PersistentMap;

use super::Object;

/// The local objects by file. A file that did not change should be the same allocation.
pub type Files = PersistentMap<String, Arc<ParsedFile>>;

/// The objects of a file, in their order.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ParsedFile {
    objects: Vec<Arc<Object>>,
    lines: Vec<u64>,
}

impl ParsedFile {
    /// Adds an object that begins at a line.
    pub fn push(&mut self, line: u64, object: Arc<Object>) {
        self.lines.push(line);
        self.objects.push(object);
    }

    /// Returns the first line of each object.
    #[must_use]
    pub fn lines(&self) -> &[u64] {
        &self.lines
    }

    /// Returns the line of a field of the object at a position.
    #[must_use]
    pub fn line_of(&self, position: usize, field: &str) -> Option<u64> {
        Some(self.lines.get(position)? + self.objects.get(position)?.source.offset_of(field))
    }

    /// Returns the position of the object that has a line.
    #[must_use]
    pub fn position_at(&self, line: u64) -> Option<usize> {
        self.lines.partition_point(|first| *first <= line).checked_sub(1)
    }

    /// Returns the objects as if the whole file had just been parsed. Those that have moved are copies.
    pub fn at_current_lines(&self) -> impl Iterator<Item = Arc<Object>> {
        self.objects.iter().zip(&self.lines).map(|(object, &line)| match object.line == line {
            true => Arc::clone(object),
            false => Arc::new(Object { line, ..Object::clone(object) }),
        })
    }
}

impl Deref for ParsedFile {
    type Target = [Arc<Object>];

    fn deref(&self) -> &Self::Target {
        &self.objects
    }
}

impl FromIterator<Arc<Object>> for ParsedFile {
    fn from_iter<I: IntoIterator<Item = Arc<Object>>>(objects: I) -> Self {
        let (lines, objects) = objects.into_iter().map(|object| (object.line, object)).unzip();
        Self { objects, lines }
    }
}
