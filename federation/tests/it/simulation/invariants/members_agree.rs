//! After the faults have ended, all members reach the same state.
//!
//! Source: the Raft paper, 2 and 5.3: equal logs, applied in order, produce equal states.

use crate::simulation::checker::{Invariant, TraceEvent};

/// Checks the final state only.
#[derive(Default)]
pub struct MembersAgree;

impl Invariant for MembersAgree {
    fn name(&self) -> &'static str {
        "members_agree"
    }

    fn check(&mut self, event: &TraceEvent<'_>) -> Result<(), String> {
        let TraceEvent::Finished { members: [first, others @ ..], .. } = event else { return Ok(()) };
        match others.iter().find(|other| other.state != first.state) {
            Some(other) => Err(format!("{} and {} have different states", first.cluster, other.cluster)),
            None => Ok(()),
        }
    }
}
