//! An acknowledged command is never lost. It stays at its index, and in the end every member has applied it.
//!
//! Source: the Raft paper, 5.4, Leader Completeness.

use std::collections::BTreeMap;

use isthmus_federation::state::Command;

use crate::simulation::checker::{Invariant, TraceEvent};

/// The acknowledged commands by index, as JSON.
#[derive(Default)]
pub struct CommittedWritesSurvive(BTreeMap<u64, String>);

impl Invariant for CommittedWritesSurvive {
    fn name(&self) -> &'static str {
        "committed_writes_survive"
    }

    fn check(&mut self, event: &TraceEvent<'_>) -> Result<(), String> {
        let json = |command: &Command| serde_json::to_string(command).expect("a command is JSON");
        match event {
            TraceEvent::Acknowledged { index, command } => match self.0.insert(*index, json(command)) {
                Some(other) if other != json(command) => Err(format!("two commands were acknowledged at {index}")),
                _ => Ok(()),
            },
            TraceEvent::Applied { cluster, index, command, .. } => match self.0.get(index) {
                Some(acknowledged) if command.map(json).as_ref() != Some(acknowledged) => {
                    Err(format!("{cluster} applied another entry at {index}, where {acknowledged} was acknowledged"))
                }
                _ => Ok(()),
            },
            TraceEvent::Finished { members, .. } => {
                let last = self.0.keys().next_back().copied().unwrap_or_default();
                match members.iter().find(|member| member.applied < last) {
                    Some(member) => Err(format!("{} applied {} of {last} entries", member.cluster, member.applied)),
                    None => Ok(()),
                }
            }
            _ => Ok(()),
        }
    }
}
