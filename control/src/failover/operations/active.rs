//! What the operations in force leave of a cluster's share, and the pins of services.

use std::{collections::BTreeMap, time::Duration};

use isthmus_mesh::{
    model::Drained,
    name::{ClusterName, ServiceName},
    statement::operation::{Action, Operation},
};

use super::Operations;

/// An operation that has not ended.
#[derive(Clone, Debug)]
pub struct ActiveOperation<'a> {
    /// The cluster that started it.
    pub origin: &'a ClusterName,
    /// The operation.
    pub operation: &'a Operation,
    /// The time for which it has been in force.
    pub elapsed: Duration,
    /// True if it applies to this cluster.
    pub applies_here: bool,
    /// The reason why this cluster stopped a drill for itself.
    pub aborted: Option<&'a str>,
    /// True if it was started here and is not in the federation's log yet.
    pub uncommitted: bool,
}

impl Operations {
    /// Returns all operations that have not ended, whether they apply here or not. An operation ends with its duration,
    /// although [`Operations::refresh`] removes it only a tick or two later.
    pub fn list(&self, now: Duration) -> impl Iterator<Item = ActiveOperation<'_>> {
        let in_force = self.tracked.iter().filter(move |(key, tracked)| {
            !self.saved.expired.contains(*key) && tracked.elapsed(now) < tracked.operation.duration
        });
        in_force.map(move |(key, tracked)| ActiveOperation {
            origin: &tracked.origin,
            operation: &tracked.operation,
            elapsed: tracked.elapsed(now),
            applies_here: tracked.applies_here,
            aborted: self.saved.aborted.get(key).map(String::as_str),
            uncommitted: tracked.origin == self.local_cluster && !self.is_committed(&tracked.operation.name),
        })
    }

    /// Returns the operations that affect the traffic of this cluster.
    pub(in crate::failover) fn effective(&self, now: Duration) -> impl Iterator<Item = ActiveOperation<'_>> {
        self.list(now).filter(|active| active.applies_here && active.aborted.is_none())
    }

    /// Returns the share that operations leave a cluster for a service, 0 to 1, and a description of the one that
    /// leaves the least.
    #[must_use]
    pub fn remaining_share(&self, now: Duration, service: &ServiceName, cluster: &ClusterName) -> (f64, String) {
        let mut least = (1.0, String::new());
        for ActiveOperation { operation, elapsed, .. } in self.effective(now) {
            let Operation { action, author, reason, .. } = operation;
            if !self.moves_traffic(action, service, cluster) {
                continue;
            }
            let remaining = action.remaining_share(elapsed);
            if remaining < least.0 {
                let suffix = if reason.is_empty() { String::new() } else { format!(": {reason}") };
                least = (remaining, format!("{action}, by {author}{suffix}"));
            }
        }
        least
    }

    /// Returns true if an action decides on the share of a cluster for a service.
    #[must_use]
    pub fn moves_traffic(&self, action: &Action, service: &ServiceName, cluster: &ClusterName) -> bool {
        let is_confined = || self.confined.get(cluster).is_some_and(|services| services.contains(service));
        action.affects(service) && action.cluster() == cluster && (action.zone().is_none() || is_confined())
    }

    /// Returns the operations that have taken all traffic off the local cluster. A gradual drain counts at its end,
    /// because an outside load balancer moves all of its traffic at once.
    #[must_use]
    pub fn drained(&self, now: Duration) -> Drained {
        let mut drained = Drained::default();
        for ActiveOperation { operation, elapsed, .. } in self.effective(now) {
            let action = &operation.action;
            if *action.cluster() != self.local_cluster || action.remaining_share(elapsed) > 0.0 {
                continue;
            }
            match action {
                Action::Drain { .. } | Action::Drill { .. } => drained.cluster = Some(operation.name.clone()),
                Action::Evacuate { service, .. } => {
                    drop(drained.services.insert(service.clone(), operation.name.clone()))
                }
                // The cluster goes on serving.
                Action::DrainZone { .. } | Action::Pin { .. } => {}
            }
        }
        drained
    }

    /// Returns the actions on the local cluster, each with the time for which it has been in force.
    pub(crate) fn of_local_cluster(&self, now: Duration) -> impl Iterator<Item = (&Action, Duration)> {
        let actions = self.effective(now).map(|active| (&active.operation.action, active.elapsed));
        actions.filter(|(action, _)| *action.cluster() == self.local_cluster)
    }

    /// Returns the operations that affect this cluster's traffic to a service.
    pub fn affecting(&self, now: Duration, service: &ServiceName) -> impl Iterator<Item = &Operation> {
        self.effective(now).map(|active| active.operation).filter(move |operation| operation.action.affects(service))
    }

    /// Returns the clusters to which each service is pinned.
    #[must_use]
    pub fn pins(&self, now: Duration) -> BTreeMap<ServiceName, Vec<ClusterName>> {
        let mut pins = BTreeMap::<_, Vec<_>>::new();
        for active in self.effective(now) {
            if let Action::Pin { service, cluster } = &active.operation.action {
                pins.entry(service.clone()).or_default().push(cluster.clone());
            }
        }
        pins
    }
}
