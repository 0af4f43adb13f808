//! Where a field was written, for a finding that is known only later.

use super::located::Located;
use crate::compile::finding::{Finding, Kind};

/// The location of a field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Location {
    file: String,
    position: usize,
    field: String,
}

impl Location {
    pub(crate) fn new(located: &Located, field: impl Into<String>) -> Self {
        Self { file: located.file.to_string(), position: located.index, field: field.into() }
    }

    pub(crate) fn is_in(&self, located: &Located) -> bool {
        self.position == located.index && self.file == *located.file
    }

    pub(crate) fn finding(&self, kind: Kind, reason: String) -> Finding {
        Finding {
            file: self.file.clone(),
            position: Some(self.position),
            line: 0,
            field: self.field.clone(),
            kind,
            reason,
            is_advice: false,
        }
    }
}
