//! Ends operations without their origin, which may be down.
//!
//! An operator publishes a [`Cancellation`] among its own statements, so it needs no quorum. Each cluster checks for
//! itself whether the publisher is an operator. The origin ends the operation when it returns, and an hour later the
//! cancellation is dropped.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use isthmus_mesh::{
    name::ClusterName,
    statement::{
        operation::{Ended, Operation},
        operation_ends::{Cancellation, MAX_CANCELLATIONS},
    },
};

use super::{
    Operations, RefreshInputs, TrackedOperation, cancellation_key,
    events::{OperationEvent, to_history},
    local::END_RETENTION,
};
use crate::failover::history::History;

/// The time that an origin has to publish the end of an operation that is over here.
const ORIGIN_GRACE: Duration = Duration::from_secs(10);

/// What this process has observed of cancellations, by the key of their operation.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// The cancellations that were asked for here, and are not in the federation's log yet.
    uncommitted: BTreeSet<String>,
    /// Since when the origin no longer publishes a cancelled operation as in force.
    settled_since: BTreeMap<String, Duration>,
    /// Since when an operation is over here, although its origin publishes it as in force.
    overdue_since: BTreeMap<String, Duration>,
}

impl Operations {
    /// Cancels an operation of another cluster. Returns false if [`MAX_CANCELLATIONS`] others still wait for their
    /// origins.
    pub fn cancel_remote(&mut self, cancellation: Cancellation) -> bool {
        self.cancelling.uncommitted.insert(cancellation_key(&cancellation));
        self.add_cancellation(cancellation)
    }

    /// Marks the cancellations that are in the federation's log.
    pub fn mark_cancellations_committed<'a>(&mut self, committed: impl Iterator<Item = &'a Cancellation>) {
        for cancellation in committed {
            self.cancelling.uncommitted.remove(&cancellation_key(cancellation));
        }
    }

    pub(super) fn has_uncommitted_cancellation(&self, name: &str) -> bool {
        let mut uncommitted = self.cancelling.uncommitted.iter().filter_map(|key| self.saved.cancellations.get(key));
        uncommitted.any(|cancellation| cancellation.name == name)
    }

    /// Returns false if there is no room for the cancellation.
    pub(super) fn add_cancellation(&mut self, cancellation: Cancellation) -> bool {
        let cancellations = &mut self.saved.cancellations;
        if cancellations.len() >= MAX_CANCELLATIONS {
            cancellations.retain(|key, _| !self.cancelling.settled_since.contains_key(key));
        }
        let has_room = cancellations.len() < MAX_CANCELLATIONS;
        if has_room {
            cancellations.insert(cancellation_key(&cancellation), cancellation);
        }
        has_room
    }

    /// Ends the operations that this cluster or an operator has cancelled. Returns true if there were any.
    pub(super) fn honour_cancellations(&mut self, inputs: &RefreshInputs<'_>, history: &mut History) -> bool {
        let own = self.saved.cancellations.values().map(|cancellation| (&self.local_cluster, cancellation));
        let remote = inputs.remote_clusters.contents.iter().flat_map(|(cluster, contents)| {
            let ends = contents.get("card").and_then(|card| card.operation_ends());
            let all = ends.into_iter().flat_map(|ends| &ends.cancellations);
            all.filter(|one| one.ended.cancelled_by.is_some()).map(move |one| (cluster, one))
        });
        let mut has_changed = false;
        for (canceller, cancellation) in own.chain(remote) {
            let key = cancellation_key(cancellation);
            let Some(tracked) = self.tracked.get(&key) else { continue };
            if *canceller != self.local_cluster && !self.may_cancel(canceller, tracked, inputs) {
                continue;
            }
            let ended = &cancellation.ended;
            if self.saved.expired.insert(key) {
                history.add(to_history(tracked, &OperationEvent::Cancelled { canceller, ended }, inputs.at.unix_ms));
                has_changed = true;
            }
            // The origin publishes the end too, which earlier releases and other operators' clusters follow.
            if tracked.origin == self.local_cluster
                && let Some(local) = self.saved.local.get_mut(&cancellation.name)
            {
                let cancelled_by = ended.cancelled_by.as_ref().map(|author| format!("{author} (from {canceller})"));
                local.operation.ended = Some(Ended { cancelled_by, reason: ended.reason.clone() });
                local.committed = false;
                has_changed = true;
            }
        }
        has_changed
    }

    fn may_cancel(&self, canceller: &ClusterName, tracked: &TrackedOperation, inputs: &RefreshInputs<'_>) -> bool {
        honours(&self.local_cluster, &tracked.origin, &tracked.operation, |cluster| {
            if *cluster == self.local_cluster {
                return inputs.operators.contains(canceller);
            }
            inputs.remote_clusters.operators_of(cluster).contains(canceller)
        })
    }

    /// Publishes which operations are over here while their origins stay silent. Otherwise a control without files would
    /// count their time from zero again. Returns true if there are new ones.
    pub(super) fn record_overdue(&mut self, now: Duration) -> bool {
        let mut has_changed = false;
        self.cancelling.overdue_since.retain(|key, _| self.saved.expired.contains(key));
        for key in &self.saved.expired {
            let Some(tracked) = self.tracked.get(key).filter(|tracked| tracked.applies_here) else { continue };
            let since = *self.cancelling.overdue_since.entry(key.clone()).or_insert(now);
            // Other clusters choose how many operations there are, so half of the room is kept for people.
            let has_room = self.saved.cancellations.len() < MAX_CANCELLATIONS / 2;
            if now < since + ORIGIN_GRACE || !has_room || self.saved.cancellations.contains_key(key) {
                continue;
            }
            let record = Cancellation {
                origin: tracked.origin.clone(),
                name: tracked.operation.name.clone(),
                created_ms: tracked.operation.created_ms,
                ended: Ended::default(),
            };
            if record.is_valid() {
                self.saved.cancellations.insert(key.clone(), record);
                has_changed = true;
            }
        }
        has_changed
    }

    /// Drops the cancellations whose operations have been gone for an hour. Returns true if there were any.
    pub(super) fn collect_cancellations(&mut self, inputs: &RefreshInputs<'_>) -> bool {
        // Without memberships, nothing was received from the other clusters yet.
        if inputs.remote_clusters.memberships.is_empty() {
            return false;
        }
        let now = inputs.at.now;
        let Progress { uncommitted, settled_since, .. } = &mut self.cancelling;
        let cancellations = &mut self.saved.cancellations;
        let count_before = cancellations.len();
        cancellations.retain(|key, _| {
            self.tracked.contains_key(key) || now < *settled_since.entry(key.clone()).or_insert(now) + END_RETENTION
        });
        settled_since.retain(|key, _| cancellations.contains_key(key) && !self.tracked.contains_key(key));
        uncommitted.retain(|key| cancellations.contains_key(key));
        cancellations.len() != count_before
    }
}

/// Returns true if `cluster` honours the cancellation of an operation. `is_operated` says whether the cancelling cluster
/// is an operator of some cluster. An operator of the origin counts everywhere, because the origin would obey it.
pub fn honours(
    cluster: &ClusterName,
    origin: &ClusterName,
    operation: &Operation,
    is_operated: impl Fn(&ClusterName) -> bool,
) -> bool {
    // The cluster that has a zone drains it for all callers.
    let deciding = if operation.action.zone().is_some() { operation.action.cluster() } else { cluster };
    is_operated(deciding) || is_operated(origin)
}
