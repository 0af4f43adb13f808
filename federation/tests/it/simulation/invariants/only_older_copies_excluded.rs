//! A member excludes itself from replication only if an older copy of its files was restored. Power cuts, restarts and
//! snapshots from the leader lose nothing that it acknowledged.

use std::collections::BTreeSet;

use crate::simulation::checker::{Invariant, TraceEvent};

/// The clusters with a restored copy.
#[derive(Default)]
pub struct OnlyOlderCopiesExcluded(BTreeSet<String>);

impl Invariant for OnlyOlderCopiesExcluded {
    fn name(&self) -> &'static str {
        "only_older_copies_excluded"
    }

    fn check(&mut self, event: &TraceEvent<'_>) -> Result<(), String> {
        match event {
            TraceEvent::CopyRestored { cluster } => drop(self.0.insert((*cluster).to_owned())),
            TraceEvent::Excluded { cluster, reason } if !self.0.contains(*cluster) => {
                return Err(format!("{cluster} excluded itself with its own files: {reason}"));
            }
            _ => {}
        }
        Ok(())
    }
}
