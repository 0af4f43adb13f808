//! What an object keeps of its text: the lines of its fields, and the fields that are ignored.

use super::field_lines::FieldLines;

/// What an object keeps of its text. The default is for an object that nobody wrote in a file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Source {
    pub(super) lines: FieldLines,
    /// The fields without effect. The rest of the object is valid.
    pub ignored: Box<[IgnoredField]>,
}

impl Source {
    /// Returns the number of lines from the object's first to a field, or to the innermost one around it that exists.
    #[must_use]
    pub fn offset_of(&self, field: &str) -> u64 {
        self.lines.nearest(field).into()
    }
}

/// A field that has no effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IgnoredField {
    /// Its path.
    pub field: String,
    /// True if its API has it, and false if it is a mistake.
    pub is_published: bool,
    /// Why, and what to do.
    pub reason: String,
}
