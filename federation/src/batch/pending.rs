//! The statements that a member has to write to the log, and the rule for when it writes them.
//!
//! A change of endpoints replaces a summary that the log has. Peers get it directly or by repair, and the leader would send
//! it to every member once more. So it causes no write. It waits, and a later change under the same key replaces it.
//!
//! Any other statement is written at once, and takes the waiting changes with it. Control learns that an operation is
//! committed from a version up to which the log has everything, and a change that stayed behind would hold that version back.

use std::collections::BTreeMap;

use isthmus_types::statement::{Content, Version};
use isthmus_wire::federation::SignedStatement;

use crate::{
    state::{State, is_summary_key, version_of},
    store::extension,
};

/// Statements that are not in the log yet, by cluster and key.
#[derive(Debug, Default)]
pub struct Pending(BTreeMap<(String, String), Entry>);

#[derive(Debug)]
struct Entry {
    statement: SignedStatement,
    /// False for the deletion of a summary, which has the same key.
    is_summary: bool,
}

fn id_of(statement: &SignedStatement) -> (String, String) {
    (statement.cluster.clone(), statement.key.clone())
}

impl Pending {
    /// Adds a statement, unless the same or a later one is here.
    pub fn insert(&mut self, statement: &SignedStatement) {
        let id = id_of(statement);
        let replaces = |known: &Entry| {
            version_of(&known.statement) < version_of(statement) || extension::completes(statement, &known.statement)
        };
        if self.0.get(&id).is_none_or(replaces) {
            let is_summary = is_summary_key(&statement.key)
                && matches!(Content::decode(&statement.content), Ok(Content::Summary(_)));
            self.0.insert(id, Entry { statement: statement.clone(), is_summary });
        }
    }

    /// Removes a statement that is committed. Returns false if it was not here.
    pub fn remove(&mut self, statement: &SignedStatement) -> bool {
        let id = id_of(statement);
        self.0.get(&id).is_some_and(|known| known.statement == *statement) && self.0.remove(&id).is_some()
    }

    /// Returns the statements, including the changes of endpoints.
    pub fn statements(&self) -> impl ExactSizeIterator<Item = &SignedStatement> {
        self.0.values().map(|entry| &entry.statement)
    }

    /// Returns true if there is no statement.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns true if the statements have to be written now, because they are not all changes of endpoints.
    #[must_use]
    pub fn is_due(&self, log: &State, local_cluster: &str) -> bool {
        let logged = log.highest_version(local_cluster);
        self.0.values().any(|Entry { statement, is_summary }| {
            // After an interrupted write or a restart, the log may have an operation without the changes before it.
            let is_gap = statement.cluster == local_cluster && version_of(statement) < logged;
            // The old key of a rotation is retired only once the log has replaced all that this key has signed.
            !is_summary || is_gap || !log.has_with_current_key(&statement.cluster, &statement.key)
        })
    }

    /// Returns the version up to which all statements of the local cluster are in the log.
    #[must_use]
    pub fn committed_version(&self, log: &State, local_cluster: &str) -> Version {
        let logged = log.highest_version(local_cluster);
        let first = self.statements().filter(|statement| statement.cluster == local_cluster).map(version_of).min();
        let before = |version: Version| Version { number: version.number.saturating_sub(1), ..version };
        first.map_or(logged, |first| before(first).min(logged))
    }
}
