//! The version of a statement never decreases, neither in the events of a watcher nor in the replicated state.
//!
//! Source: docs/architecture/decisions.md, 12. Each federation key counts separately, because a reinstalled cluster starts over. For
//! a watcher each run of its member counts separately, because statements that did not come from the log are not on the
//! disk. A restarted member applies some log entries again, and its state then counts from there.

use std::collections::BTreeMap;

use isthmus_federation::state::version_of;
use isthmus_types::statement::Version;
use isthmus_wire::federation::{SignedStatement, watch_event::Event};

use crate::simulation::checker::{Invariant, TraceEvent};

/// Observer, history, cluster, federation key and statement key.
type StatementId = (String, String, String, Vec<u8>, String);

/// The latest version of each statement.
#[derive(Default)]
pub struct VersionsNeverDecrease {
    shown: BTreeMap<StatementId, Version>,
    applied: BTreeMap<StatementId, Version>,
    index: BTreeMap<String, u64>,
    keys: BTreeMap<(String, String), Vec<u8>>,
}

impl VersionsNeverDecrease {
    fn check_shown(&mut self, observer: &str, history: &str, statement: &SignedStatement) -> Result<(), String> {
        let key = self.keys.get(&(observer.to_owned(), statement.cluster.clone())).cloned().unwrap_or_default();
        let id = (observer.to_owned(), history.to_owned(), statement.cluster.clone(), key, statement.key.clone());
        let new = version_of(statement);
        let old = self.shown.insert(id, version_of(statement));
        match old.filter(|old| *old >= new) {
            Some(old) => {
                Err(format!("{observer} was shown {}/{} at {old:?}, then at {new:?}", statement.cluster, statement.key))
            }
            None => Ok(()),
        }
    }
}

impl Invariant for VersionsNeverDecrease {
    fn name(&self) -> &'static str {
        "versions_never_decrease"
    }

    fn check(&mut self, event: &TraceEvent<'_>) -> Result<(), String> {
        match event {
            TraceEvent::Watched { cluster, event } => match &event.event {
                Some(Event::Statement(statement)) => self.check_shown(cluster, &event.history, statement),
                Some(Event::Member(record)) => {
                    let id = ((*cluster).to_owned(), record.cluster.clone());
                    self.keys.insert(id, record.federation_key.clone());
                    Ok(())
                }
                Some(Event::Snapshot(snapshot)) => {
                    for record in &snapshot.members {
                        let id = ((*cluster).to_owned(), record.cluster.clone());
                        self.keys.insert(id, record.federation_key.clone());
                    }
                    Ok(())
                }
                _ => Ok(()),
            },
            TraceEvent::Applied { cluster: observer, index, state, command: Some(_), .. } => {
                if self.index.insert((*observer).to_owned(), *index).is_some_and(|last| *index <= last) {
                    self.applied.retain(|id, _| id.0 != **observer);
                }
                for statement in state.active_statements() {
                    let key = state
                        .member(&statement.cluster)
                        .map(|record| record.federation_key.clone())
                        .unwrap_or_default();
                    let id =
                        ((*observer).to_owned(), String::new(), statement.cluster.clone(), key, statement.key.clone());
                    let new = version_of(&statement);
                    if let Some(old) = self.applied.insert(id, new).filter(|old| *old > new) {
                        return Err(format!(
                            "{observer} applied {}/{} at {old:?}, then at {new:?}",
                            statement.cluster, statement.key
                        ));
                    }
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }
}
