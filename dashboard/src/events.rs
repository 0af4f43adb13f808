//! Finds the events for the journal, each with its key.

pub(crate) mod conditions;
pub(crate) mod moments;
