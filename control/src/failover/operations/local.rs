//! The operations that were started in this cluster. They are published with their elapsed time, and after their end
//! for another hour, so that all clusters receive how they ended.

use std::time::Duration;

use isthmus_core::statement::operation::{Ended, Operation};
use serde::{Deserialize, Serialize};

use super::{Operations, SavedState};

/// The end of an operation is published for this time. A cluster that is away for longer records that the operation
/// ended, but not who cancelled it.
const END_RETENTION: Duration = Duration::from_secs(3600);
/// The maximum number of published ends. The oldest are dropped first.
const MAX_PUBLISHED_ENDS: usize = 64;
/// How many times an operation is published again, with its elapsed time, during its duration.
const REPUBLISH_COUNT: u32 = 8;
/// The minimum interval between these publications, because each one is an entry of the Raft log.
const MIN_REPUBLISH_INTERVAL: Duration = Duration::from_secs(10);

/// An operation that was started in this cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LocalOperation {
    #[serde(rename = "verb")]
    operation: Operation,
    /// True if it is in the federation's log; after its end, if the end is.
    #[serde(rename = "written")]
    committed: bool,
}

impl LocalOperation {
    fn has_ended(&self) -> bool {
        self.operation.ended.is_some()
    }
}

impl SavedState {
    /// Returns the form that is saved and sent.
    pub(super) fn with_zone_drains_apart(mut self) -> Self {
        self.zone_drains = self.local.extract_if(.., |_, local| local.operation.action.zone().is_some()).collect();
        self
    }

    /// Returns the form that [`Operations`] works on.
    pub(super) fn with_zone_drains_in_local(mut self) -> Self {
        self.local.append(&mut self.zone_drains);
        self
    }
}

impl Operations {
    /// Returns the local operations as they are published, including those that ended in the last hour.
    pub fn local(&self) -> impl Iterator<Item = &Operation> {
        self.saved.local.values().map(|local| &local.operation)
    }

    /// Returns the local operation of this name. It may have ended.
    #[must_use]
    pub fn find_local(&self, name: &str) -> Option<&Operation> {
        self.saved.local.get(name).map(|local| &local.operation)
    }

    /// Returns true if the local operation of this name, or its end if it has ended, is in the federation's log.
    #[must_use]
    pub fn is_committed(&self, name: &str) -> bool {
        self.saved.local.get(name).is_none_or(|local| local.committed)
    }

    /// Adds a local operation. It replaces one of the same name.
    pub fn add(&mut self, operation: Operation) {
        self.ended_since.remove(&operation.name);
        self.saved.local.insert(operation.name.clone(), LocalOperation { operation, committed: false });
    }

    /// Adds local operations that were started before this replica received the state of another one. They replace
    /// those of the same name.
    pub fn merge_local(&mut self, newer: SavedState) {
        self.saved.local.extend(newer.with_zone_drains_in_local().local);
    }

    /// Cancels a local operation. Returns false if none of this name is in force.
    pub fn cancel(&mut self, name: &str, ended: Ended) -> bool {
        let Some(local) = self.saved.local.get_mut(name).filter(|local| !local.has_ended()) else { return false };
        (local.operation.ended, local.committed) = (Some(ended), false);
        true
    }

    /// Marks the local operations whose current version is in the federation's log.
    pub fn mark_committed(&mut self, committed: &[Operation]) {
        for local in self.saved.local.values_mut().filter(|local| !local.committed) {
            local.committed = committed.contains(&local.operation);
        }
    }

    /// Ends local operations whose duration has passed, updates the published elapsed time of the others now and then,
    /// and drops old ends. Returns true if anything must be published.
    pub(super) fn refresh_local(&mut self, now: Duration) -> bool {
        let mut has_changed = false;
        for tracked in self.tracked.values().filter(|tracked| tracked.origin == self.local_cluster) {
            let local = self.saved.local.get_mut(&tracked.operation.name);
            let Some(local) = local.filter(|local| !local.has_ended()) else { continue };
            let elapsed = tracked.elapsed(now);
            let interval = (local.operation.duration / REPUBLISH_COUNT).max(MIN_REPUBLISH_INTERVAL);
            if elapsed >= local.operation.duration {
                (local.operation.ended, local.committed, has_changed) = (Some(Ended::default()), false, true);
            } else if elapsed >= local.operation.elapsed + interval {
                (local.operation.elapsed, has_changed) = (Duration::from_secs(elapsed.as_secs()), true);
            }
        }
        has_changed | self.expire_ends(now)
    }

    fn expire_ends(&mut self, now: Duration) -> bool {
        let count_before = self.saved.local.len();
        for (name, _) in self.saved.local.iter().filter(|(_, local)| local.has_ended()) {
            self.ended_since.entry(name.clone()).or_insert(now);
        }
        let mut ends: Vec<_> = self.ended_since.iter().map(|(name, since)| (*since, name.clone())).collect();
        ends.sort();
        let excess = ends.len().saturating_sub(MAX_PUBLISHED_ENDS);
        for (index, (since, name)) in ends.into_iter().enumerate() {
            if index < excess || now.saturating_sub(since) >= END_RETENTION {
                self.ended_since.remove(&name);
                self.saved.local.remove(&name);
            }
        }
        self.saved.local.len() != count_before
    }
}
