//! All members apply the same entry at an index, also after a restart.
//!
//! Source: the Raft paper, State Machine Safety, 5.4.3.

use std::collections::BTreeMap;

use crate::simulation::checker::{Invariant, TraceEvent};

/// The first entry that a member applied at each index, with its term.
#[derive(Default)]
pub struct OneEntryPerIndex(BTreeMap<u64, (u64, String)>);

impl Invariant for OneEntryPerIndex {
    fn name(&self) -> &'static str {
        "one_entry_per_index"
    }

    fn check(&mut self, event: &TraceEvent<'_>) -> Result<(), String> {
        let TraceEvent::Applied { cluster, index, term, command, .. } = event else { return Ok(()) };
        let entry = (*term, serde_json::to_string(command).expect("a command is JSON"));
        let first = self.0.entry(*index).or_insert_with(|| entry.clone());
        if *first == entry {
            return Ok(());
        }
        Err(format!("{cluster} applied {entry:?} at {index}, where {first:?} was applied before"))
    }
}
