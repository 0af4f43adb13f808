//! Compares the delegation of the cluster's public zone with its values, as this machine sees the DNS.

mod judge;
mod lookup;
mod query;
#[cfg(test)]
mod tests;

use isthmus_dashboard::api::overview::{Mesh, ProblemKind};

use crate::{finding::Finding, mesh_status::MeshStatus};

/// Returns nothing, and asks no name server, unless the cluster serves a zone.
pub async fn findings(status: &MeshStatus) -> Vec<Finding> {
    let Some(mesh) = status.mesh.clone().and_then(|mesh| serde_json::from_value::<Mesh>(mesh).ok()) else {
        return vec![];
    };
    // The first zone has the values of the answering cluster, if that cluster has any.
    let own = mesh.public_zones.first();
    let Some(zone) = own.filter(|zone| zone.name_servers.iter().any(|server| server.cluster == mesh.observer)) else {
        return vec![];
    };
    // The problems of the status are findings already.
    let degraded = mesh.summary.problems.iter().filter(|problem| problem.kind == ProblemKind::PublicNameDegraded);
    let reported: Vec<_> = degraded.filter_map(|problem| problem.cluster.as_deref()).collect();
    judge::findings(zone, lookup::facts(zone).await.as_ref().map_err(String::as_str), &reported)
}
