//! Finds the events for the journal, each with its key.

pub(crate) mod authors;
pub(crate) mod changes;
pub(crate) mod conditions;
pub(crate) mod rollouts;
