//! Where a field was written, for a finding that is known only later.

use super::{
    finding::{Finding, Kind},
    local_objects::Located,
};

/// The location of a field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Location {
    file: String,
    position: usize,
    field: String,
}

impl Location {
    pub(super) fn new(located: &Located, field: impl Into<String>) -> Self {
        Self { file: located.file.to_string(), position: located.index, field: field.into() }
    }

    pub(super) fn finding(&self, kind: Kind, reason: String) -> Finding {
        Finding {
            file: self.file.clone(),
            position: Some(self.position),
            line: 0,
            field: self.field.clone(),
            kind,
            reason,
        }
    }
}
