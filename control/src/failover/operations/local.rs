//! The operations that were started in this cluster. They are published with their elapsed time, and after their end
//! for another hour, so that all clusters receive how they ended.

use std::time::Duration;

use isthmus_mesh::statement::{
    operation::{Ended, Operation},
    operation_ends::Watermark,
};
use serde::{Deserialize, Serialize};

use super::{Operations, SavedState};

/// The end of an operation is published for this time. A cluster that is away for longer records that the operation
/// ended, but not who cancelled it.
pub(super) const END_RETENTION: Duration = Duration::from_secs(3600);
/// The maximum number of ends that stay published once they are in the log. The oldest are dropped first.
const MAX_PUBLISHED_ENDS: usize = 64;
/// How many times an operation is published again, with its elapsed time, during its duration.
const REPUBLISH_COUNT: u32 = 8;
/// The minimum interval between these publications, because each one is an entry of the Raft log.
const MIN_REPUBLISH_INTERVAL: Duration = Duration::from_secs(10);

/// An operation that was started in this cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LocalOperation {
    #[serde(rename = "verb")]
    pub(super) operation: Operation,
    /// True if it is in the federation's log; after its end, if the end is.
    #[serde(rename = "written")]
    pub(super) committed: bool,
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

    /// Returns true if the local operation of this name, or its end if it has ended, is in the federation's log. So
    /// must be the cancellations of other clusters' operations of this name.
    #[must_use]
    pub fn is_committed(&self, name: &str) -> bool {
        self.saved.local.get(name).is_none_or(|local| local.committed) && !self.has_uncommitted_cancellation(name)
    }

    /// Adds a local operation. It replaces one of the same name.
    pub fn add(&mut self, mut operation: Operation) {
        // The order of the starts decides what is adopted, so it must hold even if the clock was set back.
        let latest_ms = self.local().map(|known| known.created_ms).fold(self.saved.watermark.until_ms, u64::max);
        operation.created_ms = operation.created_ms.max(latest_ms.saturating_add(1));
        self.just_started.insert(operation.name.clone());
        self.ended_since.remove(&operation.name);
        self.saved.local.insert(operation.name.clone(), LocalOperation { operation, committed: false });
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
        self.just_started.retain(|name| self.saved.local.get(name).is_some_and(|local| !local.committed));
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
            // A control that starts without files would otherwise send traffic back, and move it away once more.
            let is_complete = |elapsed| local.operation.action.remaining_share(elapsed) <= 0.0;
            let has_completed =
                is_complete(Duration::from_secs(elapsed.as_secs())) && !is_complete(local.operation.elapsed);
            if elapsed >= local.operation.duration {
                (local.operation.ended, local.committed, has_changed) = (Some(Ended::default()), false, true);
            } else if has_completed || elapsed >= local.operation.elapsed + interval {
                (local.operation.elapsed, has_changed) = (Duration::from_secs(elapsed.as_secs()), true);
            }
        }
        has_changed | self.expire_ends(now)
    }

    fn expire_ends(&mut self, now: Duration) -> bool {
        let count_before = self.saved.local.len();
        // An end that is in the log proves that this replica has adopted all earlier operations, as the watermark needs.
        let is_settled = |local: &LocalOperation| local.has_ended() && local.committed;
        self.ended_since.retain(|name, _| self.saved.local.get(name).is_some_and(is_settled));
        for (name, _) in self.saved.local.iter().filter(|(_, local)| is_settled(local)) {
            self.ended_since.entry(name.clone()).or_insert(now);
        }
        let mut ends: Vec<_> = self.ended_since.iter().map(|(name, since)| (*since, name.clone())).collect();
        ends.sort();
        let excess = ends.len().saturating_sub(MAX_PUBLISHED_ENDS);
        for (index, (since, name)) in ends.into_iter().enumerate() {
            if index < excess || now.saturating_sub(since) >= END_RETENTION {
                self.ended_since.remove(&name);
                let Some(dropped) = self.saved.local.remove(&name) else { continue };
                let except = self.local().map(|operation| operation.created_ms).collect();
                self.saved.watermark.merge(&Watermark { until_ms: dropped.operation.created_ms, except });
            }
        }
        self.saved.local.len() != count_before
    }
}
