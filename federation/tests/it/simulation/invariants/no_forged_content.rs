//! No member applies or shows anything that its author did not sign: no statement, join entry, ejection or operator. It
//! does not matter who delivered it or who is the leader. One member of each run is byzantine.
//!
//! Source: docs/architecture/decisions.md, 9. This check does not rely on signatures: a genuine author reports its action to the
//! checker first.

use std::collections::BTreeSet;

use isthmus_federation::state::State;
use isthmus_wire::federation::{MemberRecord, SignedStatement, watch_event::Event};
use prost::Message;

use crate::simulation::checker::{Invariant, TraceEvent, short_hex};

/// The genuine statements, keys and ejections.
#[derive(Default)]
pub struct NoForgedContent {
    signed_statements: BTreeSet<Vec<u8>>,
    keys: BTreeSet<(String, Vec<u8>)>,
    ejected: BTreeSet<String>,
    /// The cluster that started the mesh, and its only operator.
    operator: Option<String>,
}

impl NoForgedContent {
    fn check_statement(&self, observer: &str, statement: &SignedStatement) -> Result<(), String> {
        if self.signed_statements.contains(&statement.encode_to_vec()) {
            return Ok(());
        }
        let content = String::from_utf8_lossy(&statement.content);
        Err(format!("{observer} has {content} under {}/{}, which was never signed", statement.cluster, statement.key))
    }

    fn check_member(&self, observer: &str, record: &MemberRecord) -> Result<(), String> {
        if !self.keys.contains(&(record.cluster.clone(), record.federation_key.clone())) {
            let key = short_hex(&record.federation_key);
            return Err(format!("{observer} has key {key} for {}, which never had it", record.cluster));
        }
        if record.operator && self.operator.as_deref() != Some(record.cluster.as_str()) {
            return Err(format!("{observer} has {} as an operator, which it never became", record.cluster));
        }
        if record.ejected && !self.ejected.contains(&record.cluster) {
            return Err(format!("{observer} has {} as ejected, which no operator did", record.cluster));
        }
        Ok(())
    }

    fn check_state(&self, observer: &str, state: &State) -> Result<(), String> {
        state.members().try_for_each(|record| self.check_member(observer, record))?;
        state.active_statements().try_for_each(|statement| self.check_statement(observer, &statement))
    }
}

impl Invariant for NoForgedContent {
    fn name(&self) -> &'static str {
        "no_forged_content"
    }

    fn check(&mut self, event: &TraceEvent<'_>) -> Result<(), String> {
        match event {
            TraceEvent::StatementSigned(statement) => drop(self.signed_statements.insert(statement.encode_to_vec())),
            TraceEvent::KeyCreated { cluster, key } => {
                self.operator.get_or_insert_with(|| (*cluster).to_owned());
                self.keys.insert(((*cluster).to_owned(), key.to_vec()));
            }
            TraceEvent::EjectionStarted { cluster } => drop(self.ejected.insert((*cluster).to_owned())),
            TraceEvent::Applied { cluster, command: Some(_), state, .. }
            | TraceEvent::SnapshotInstalled { cluster, state, .. } => {
                return self.check_state(cluster, state);
            }
            TraceEvent::Watched { cluster, event } => match &event.event {
                Some(Event::Statement(statement) | Event::Heartbeat(statement)) => {
                    return self.check_statement(cluster, statement);
                }
                Some(Event::Member(record)) => return self.check_member(cluster, record),
                Some(Event::Snapshot(snapshot)) => {
                    snapshot.members.iter().try_for_each(|record| self.check_member(cluster, record))?;
                    return snapshot
                        .statements
                        .iter()
                        .try_for_each(|statement| self.check_statement(cluster, statement));
                }
                _ => {}
            },
            _ => {}
        }
        Ok(())
    }
}
