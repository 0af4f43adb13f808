//! Each term has at most one leader.
//!
//! Source: Ongaro and Ousterhout, "In Search of an Understandable Consensus Algorithm", Election Safety, 5.2.

use std::collections::BTreeMap;

use crate::simulation::checker::{Invariant, TraceEvent};

/// The leader of each term.
#[derive(Default)]
pub struct OneLeaderPerTerm(BTreeMap<u64, String>);

impl Invariant for OneLeaderPerTerm {
    fn name(&self) -> &'static str {
        "one_leader_per_term"
    }

    fn check(&mut self, event: &TraceEvent<'_>) -> Result<(), String> {
        let TraceEvent::LeaderActive { cluster, term } = event else { return Ok(()) };
        let first = self.0.entry(*term).or_insert_with(|| (*cluster).to_owned());
        if first == cluster { Ok(()) } else { Err(format!("{first} and {cluster} are both leaders of term {term}")) }
    }
}
