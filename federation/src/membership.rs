//! Decides who is a member of the mesh, and with which join entry. There are no locks, files or clocks here.
//!
//! | source | what it is |
//! | --- | --- |
//! | the log | Committed join entries. A member learns some of them before its log has them: by its join or a takeover |
//! | changes [`Ahead`] | Changes that peers have sent, and that the log has not brought yet |
//! | local ejections | Ejections that an administrator has made here without a quorum |
//!
//! [`Membership`] keeps the sources apart, and derives the entry in force from them after each input. So the order of the
//! inputs does not matter, and a source that is withdrawn leaves no trace. Each input returns the [`Effect`]s that the
//! store has to apply. `history` combines the same sources as signed commands, for peers, backups and takeovers.

mod ahead;
mod history;

use std::{collections::BTreeMap, sync::Arc};

use isthmus_wire::federation::MemberRecord;

pub use self::ahead::Ahead;
use crate::state::{Blob, Command, State};

/// Clusters that are ejected here and not in the log yet, each with its federation key.
pub(crate) type LocalEjections = BTreeMap<String, Blob>;

/// What the store has to do after an input.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Effect {
    /// Forget all statements of this cluster.
    ForgetStatements(String),
    /// Forget what a key has signed that this member no longer has.
    ForgetEndedKeys(MemberRecord),
    /// Send every watcher a snapshot, because no event can take a join entry back.
    RestartWatchers,
    /// Tell the watchers of this join entry.
    Changed(MemberRecord),
}

/// The next step of a local ejection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EjectionStep {
    /// The log has the ejection, so the local one can end.
    End,
    /// The log would refuse the ejection, because the local cluster is no longer an operator.
    Revert,
    /// The ejection has to be written to the log.
    Propose,
}

/// The sources of the membership, and what follows from them. See the [module](self).
#[derive(Clone, Debug, Default)]
pub(crate) struct Membership {
    mesh: String,
    /// The committed history that this member was given by its join, a takeover or a restore.
    history_at_start: Arc<[Command]>,
    /// The latest committed join entry of each cluster.
    committed: BTreeMap<String, MemberRecord>,
    changes_ahead: Ahead,
    /// The join entries to which the changes ahead lead.
    ahead: BTreeMap<String, MemberRecord>,
    local_ejections: LocalEjections,
    in_force: BTreeMap<String, MemberRecord>,
}

impl Membership {
    /// Returns the domain of the mesh, which is empty until there is a member.
    pub(crate) fn mesh(&self) -> &str {
        &self.mesh
    }

    /// Returns all members, including ejected ones.
    pub(crate) fn records(&self) -> impl Iterator<Item = &MemberRecord> {
        self.in_force.values()
    }

    /// Returns the join entry of a member that is not ejected.
    pub(crate) fn member(&self, cluster: &str) -> Option<&MemberRecord> {
        self.in_force.get(cluster).filter(|record| !record.ejected)
    }

    /// Returns true if the latest installation of a cluster is ejected.
    pub(crate) fn is_ejected(&self, cluster: &str) -> bool {
        self.in_force.get(cluster).is_some_and(|record| record.ejected)
    }

    pub(crate) fn local_ejections(&self) -> &LocalEjections {
        &self.local_ejections
    }

    /// Returns what has to happen to the local ejection of this key.
    pub(crate) fn ejection_step(log: &State, local_cluster: &str, key: &Blob) -> EjectionStep {
        if log.is_ejected(key) {
            EjectionStep::End
        } else if log.is_operator(local_cluster) {
            EjectionStep::Propose
        } else {
            EjectionStep::Revert
        }
    }

    /// Adds a committed join entry.
    pub(crate) fn commit(&mut self, mesh: &str, record: MemberRecord) -> Vec<Effect> {
        mesh.clone_into(&mut self.mesh);
        let cluster = record.cluster.clone();
        self.keep_if_latest(record);
        self.update(&cluster)
    }

    /// Replaces the join entries that are ahead of the state `committed`.
    pub(crate) fn set_ahead(&mut self, committed: &State, records: Vec<MemberRecord>) -> Vec<Effect> {
        if !committed.mesh().is_empty() {
            committed.mesh().clone_into(&mut self.mesh);
        }
        let ahead = records.into_iter().map(|record| (record.cluster.clone(), record)).collect();
        let earlier = std::mem::replace(&mut self.ahead, ahead);
        let mut clusters: Vec<_> = earlier.keys().chain(self.ahead.keys()).cloned().collect();
        // The state may be newer than the entries that have arrived here. Without its entries, a change that has just been
        // committed would look withdrawn, and a member that catches up would accept a cluster until its ejection arrives.
        for record in committed.members().filter(|record| record.ejected || earlier.contains_key(&record.cluster)) {
            clusters.push(record.cluster.clone());
            self.keep_if_latest(record.clone());
        }
        // Watchers verify a join entry with that of its issuer, which has the lower id.
        clusters.sort_by_cached_key(|cluster| self.decide(cluster).map(|record| record.raft_id));
        clusters.iter().flat_map(|cluster| self.update(cluster)).collect()
    }

    /// Treats a cluster with this federation key as ejected, before the log does. Without a key, ends that.
    pub(crate) fn set_local_ejection(&mut self, cluster: &str, key: Option<Blob>) -> Vec<Effect> {
        match key {
            Some(key) => self.local_ejections.insert(cluster.to_owned(), key),
            None => self.local_ejections.remove(cluster),
        };
        self.update(cluster)
    }

    /// Leaves it to the log whether a locally ejected cluster is a member.
    pub(crate) fn end_local_ejection(&mut self, cluster: &str, log: &State) -> Vec<Effect> {
        // The entry with the committed ejection may not have arrived here yet, and the cluster must not return meanwhile.
        if let Some(record) = log.member(cluster) {
            self.keep_if_latest(record.clone());
        }
        self.set_local_ejection(cluster, None)
    }

    /// A member that catches up finds entries in the log that are of earlier installations, have earlier keys, or precede
    /// an ejection.
    fn keep_if_latest(&mut self, record: MemberRecord) {
        let is_later = |known: &MemberRecord| record.is_older_than(known) || ejects(known, &record) && !record.ejected;
        if !self.committed.get(&record.cluster).is_some_and(is_later) {
            self.committed.insert(record.cluster.clone(), record);
        }
    }

    /// Returns the join entry that follows from the sources.
    fn decide(&self, cluster: &str) -> Option<MemberRecord> {
        let committed = self.committed.get(cluster);
        let ahead = self.ahead.get(cluster);
        let continuing = ahead.filter(|ahead| committed.is_none_or(|committed| may_continue(ahead, committed)));
        let record = continuing.or(committed)?;
        let ejected = committed.into_iter().chain(ahead).any(|source| ejects(source, record))
            || self.local_ejections.get(cluster).is_some_and(|key| record.is_known_by(&key.0));
        Some(MemberRecord { ejected, ..record.clone() })
    }

    /// Decides on a cluster again, and returns the effects of the difference.
    fn update(&mut self, cluster: &str) -> Vec<Effect> {
        let forget = || Effect::ForgetStatements(cluster.to_owned());
        let Some(new) = self.decide(cluster) else {
            return self.in_force.remove(cluster).map_or_else(Vec::new, |_| vec![forget(), Effect::RestartWatchers]);
        };
        let mut effects = match self.in_force.insert(cluster.to_owned(), new.clone()) {
            Some(old) if old == new => return vec![],
            // The log has decided against a change that was ahead of it.
            Some(old) if new.is_older_than(&old) => vec![forget(), Effect::RestartWatchers],
            Some(old) if new.ejected || old.installation_key() != new.installation_key() => vec![forget()],
            Some(old) if !has_same_keys(&old, &new) => vec![Effect::ForgetEndedKeys(new.clone())],
            _ => vec![],
        };
        effects.push(Effect::Changed(new));
        effects
    }
}

/// Returns true if `source` says that the installation of `record` is ejected. No rotation of its key escapes that.
fn ejects(source: &MemberRecord, record: &MemberRecord) -> bool {
    source.ejected && source.installation_key() == record.installation_key()
}

/// Returns false if the log has passed an entry that was ahead of it, or has other keys at its place.
fn may_continue(ahead: &MemberRecord, committed: &MemberRecord) -> bool {
    committed.is_older_than(ahead) || !ahead.is_older_than(committed) && has_same_keys(ahead, committed)
}

fn has_same_keys(one: &MemberRecord, other: &MemberRecord) -> bool {
    one.accepted_keys().eq(other.accepted_keys())
}

#[cfg(test)]
mod tests;
