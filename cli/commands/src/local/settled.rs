//! Tells when a mesh that has just started shows a complete status.

use std::time::Duration;

use isthmus_access::target::MeshTarget;
use isthmus_dashboard::api::{Health, overview::Mesh};
use isthmus_localmesh::{state::StateDir, status::Status};

use crate::dashboard::headline;

/// How long `up` waits for that after the first response.
pub(super) const SETTLE_TIMEOUT: Duration = Duration::from_secs(4);

/// Returns true if all clusters have paths to each other, and the headline of `isthmus status` knows that. The headline
/// lags behind, because the summaries of clusters are sent and read only once a second.
pub(super) async fn is_settled(state: &StateDir, status: &Status) -> bool {
    status.is_converged() && headline::find(&MeshTarget::Local(state.clone())).await.is_some_and(|mesh| sees_all(&mesh))
}

fn sees_all(mesh: &Mesh) -> bool {
    mesh.clusters.iter().all(|cluster| cluster.reporting && cluster.health == Health::Healthy)
}

#[cfg(test)]
mod tests {
    use isthmus_dashboard::api::Cluster;

    use super::*;

    #[test]
    fn a_start_is_not_over_while_a_cluster_is_degraded_or_has_not_reported() {
        let with = |health, reporting| {
            let mut mesh = Mesh::default();
            let first = Cluster { health: Health::Healthy, reporting: true, ..Cluster::default() };
            mesh.clusters = vec![first, Cluster { health, reporting, ..Cluster::default() }];
            sees_all(&mesh)
        };
        assert!(with(Health::Healthy, true));
        assert!(!with(Health::Healthy, false));
        assert!(!with(Health::Degraded, true));
    }
}
