//! Which clusters can take visitors at one moment, whatever hosts they have.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use isthmus_mesh::{failover::operators, model::ClusterHealth, name::ClusterName, statement::operation::Action};
use isthmus_runtime::wall_clock::millis;

use crate::{failover::operations::Operations, health::HealthTracker, reconciler::federation_view::FederationView};

/// The inputs of each decision about visitors.
pub(in crate::reconciler) struct MeshView<'a> {
    pub(in crate::reconciler) local_cluster: &'a ClusterName,
    /// The time since the start of control.
    pub(in crate::reconciler) now: Duration,
    pub(in crate::reconciler) operations: &'a Operations,
    pub(in crate::reconciler) health: &'a HealthTracker,
    pub(in crate::reconciler) federation: &'a FederationView,
}

impl MeshView<'_> {
    /// Returns the health of each other member by its present signals.
    pub(super) fn liveness(&self) -> BTreeMap<ClusterName, ClusterHealth> {
        self.health.liveness(millis(self.now))
    }

    /// Returns the clusters that obey a drain or a drill of themselves, wherever it was started. A gradual drain counts
    /// from its start, so that load balancers have another ingress back before it ends.
    pub(super) fn draining_clusters(&self) -> BTreeSet<&ClusterName> {
        let remote = self.federation.remote_clusters.clone().unwrap_or_default();
        let obeyed = self.operations.list(self.now).filter(|active| {
            let action = &active.operation.action;
            if action.cluster() == self.local_cluster {
                return active.applies_here;
            }
            operators::is_authorized(action, active.origin, &remote.operators_of(action.cluster()))
        });
        obeyed.map(|active| &active.operation.action).filter(|action| withdraws(action)).map(Action::cluster).collect()
    }
}

pub(super) fn is_alive(health: &ClusterHealth) -> bool {
    !matches!(health, ClusterHealth::Down | ClusterHealth::Unknown)
}

/// Returns true if an action takes visitors away from its cluster.
pub(super) fn withdraws(action: &Action) -> bool {
    matches!(action, Action::Drain { .. } | Action::Drill { .. })
}
