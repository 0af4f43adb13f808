//! Everything a member knows: the members of the mesh, and the latest statements of each cluster. Both come from the
//! Raft log, and directly from other members.
//!
//! Watchers follow the store. A watcher gets every event once and in order, or a snapshot and every event after it.
//! Revisions count within one run of the process, which the history id identifies.
//!
//! | module | what it does |
//! | --- | --- |
//! | `members` | Applies what the membership decides |
//! | `ingest`, `extension` | Verify and add statements |
//! | `clusters`, `card` | Read the addresses and the roots of a cluster |
//! | `history` | Keeps the events for watchers |

mod card;
mod clusters;
pub(crate) mod extension;
pub(crate) mod history;
mod ingest;
mod members;

use std::{collections::BTreeMap, sync::Arc};

use isthmus_types::statement::Version;
use isthmus_wire::{
    federation::{FederationStatus, SignedStatement, WatchEvent},
    signing::MAX_BATCH,
};
use parking_lot::Mutex;
use tokio::sync::broadcast;

use self::{
    card::Card,
    history::{Frozen, History, Missed},
};
pub use self::{
    card::PublishedAddresses,
    ingest::{Delivery, Ingested},
};
use crate::{
    membership::Membership,
    state::{ClusterStatements, Hash, State, Verified, version_of},
};

/// The statement key of a cluster's trust bundle.
pub(crate) const BUNDLE_KEY: &str = "bundle";
/// The statement key of a cluster's information.
pub(crate) const CLUSTER_INFO_KEY: &str = "card";

#[derive(Default)]
struct Inner {
    membership: Arc<Membership>,
    /// The roots that this member was given when it joined, by Raft id. They may be newer than those of a join entry.
    roots_at_join: BTreeMap<u64, Vec<Vec<u8>>>,
    statements: BTreeMap<String, ClusterStatements>,
    cards: BTreeMap<String, Card>,
    /// The version of each cluster's latest heartbeat. A relayed heartbeat may arrive several times.
    heartbeats: BTreeMap<String, Version>,
    history: History,
    /// The number of extensions that were dropped as invalid, by the cluster that their statements name.
    invalid_extensions: BTreeMap<String, u64>,
}

impl Inner {
    /// Returns the statement that is in force under a key.
    fn in_force(&self, cluster: &str, key: &str) -> Option<SignedStatement> {
        self.statements.get(cluster)?.get(key).filter(|latest| !latest.is_deletion)?.decode()
    }
}

/// The members and statements that a member knows. See the [module](self).
#[derive(Default)]
pub struct StatementStore {
    inner: Mutex<Inner>,
}

impl StatementStore {
    /// Adds everything in the replicated state, at the start and after a Raft snapshot was installed. Newer statements
    /// that came directly from other members stay.
    pub fn load_state(&self, state: &State) {
        state.members().for_each(|record| self.update_member(state.mesh(), record.clone()));
        let mut rest = state.all_statements().peekable();
        while rest.peek().is_some() {
            let batch: Vec<_> = rest.by_ref().take(MAX_BATCH).collect();
            self.verify_ahead(batch.iter());
            for statement in &batch {
                self.ingest(statement);
            }
        }
    }

    /// Returns the statement that is in force under a key.
    #[must_use]
    pub fn statement(&self, cluster: &str, key: &str) -> Option<SignedStatement> {
        self.inner.lock().in_force(cluster, key)
    }

    /// Returns true if the key of a statement has a higher version here.
    pub(crate) fn has_newer(&self, statement: &SignedStatement) -> bool {
        let inner = self.inner.lock();
        let known = inner.statements.get(&statement.cluster).and_then(|latest| latest.version(&statement.key));
        known > Some(version_of(statement))
    }

    /// Returns all statements and deletions of a cluster, in the order of their versions.
    pub(crate) fn by_version(&self, cluster: &str) -> Vec<(Version, Arc<Verified>)> {
        let inner = self.inner.lock();
        let all = inner.statements.get(cluster).into_iter().flat_map(ClusterStatements::all);
        let mut all: Vec<_> = all.map(|(version, statement)| (version, Arc::clone(statement))).collect();
        all.sort_by_key(|(version, _)| *version);
        all
    }

    /// Returns the digest of the federation key and the statements of a member that is not ejected.
    pub(crate) fn digest(&self, cluster: &str) -> Option<u64> {
        let inner = self.inner.lock();
        let member = inner.membership.member(cluster)?;
        let statements = inner.statements.get(cluster).map_or(0, ClusterStatements::digest);
        Some(Hash::of([&member.federation_key]).fingerprint() ^ statements)
    }

    /// Returns how many extensions were dropped as invalid, by the cluster that their statements name.
    #[must_use]
    pub fn invalid_extensions(&self) -> BTreeMap<String, u64> {
        self.inner.lock().invalid_extensions.clone()
    }

    /// Returns the highest version among a cluster's statements.
    #[must_use]
    pub fn highest_version(&self, cluster: &str) -> Version {
        self.inner.lock().statements.get(cluster).map(ClusterStatements::highest_version).unwrap_or_default()
    }

    /// Returns the statements in force. Those of a cluster follow the statement that began its epoch.
    #[must_use]
    pub fn statements(&self) -> Vec<SignedStatement> {
        let inner = self.inner.lock();
        let all = inner.statements.values().flat_map(ClusterStatements::all);
        all.filter(|(_, statement)| !statement.is_deletion).filter_map(|(_, statement)| statement.decode()).collect()
    }

    /// Returns the latest revision.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.inner.lock().history.revision()
    }

    /// Sends the status of the federation to every watcher, if it has changed.
    pub fn send_status(&self, status: FederationStatus) {
        self.inner.lock().history.set_status(status);
    }

    /// Returns the events after `revision`, or a snapshot if the history does not reach back that far, and a receiver
    /// of all later events.
    pub fn watch(&self, revision: u64, history: &str) -> (Vec<WatchEvent>, broadcast::Receiver<WatchEvent>) {
        let (missed, receiver) = self.subscribe(revision, history);
        (missed.whole(), receiver)
    }

    /// Does what [`StatementStore::watch`] does, without decoding the statements of a snapshot yet.
    pub(crate) fn subscribe(&self, revision: u64, history: &str) -> (Missed, broadcast::Receiver<WatchEvent>) {
        let inner = self.inner.lock();
        let missed = match inner.history.since(revision, history) {
            Some(events) => Missed::Events(events),
            None => Missed::Snapshot(Frozen::new(
                &inner.history,
                inner.membership.records().cloned().collect(),
                &inner.statements,
            )),
        };
        (missed, inner.history.subscribe())
    }

    /// Sends the status to the watchers once more, because one of them has not got it yet.
    pub(crate) fn repeat_status(&self) {
        self.inner.lock().history.repeat_status();
    }
}
