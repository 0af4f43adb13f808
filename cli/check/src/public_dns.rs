//! Compares the delegation of the cluster's public zone with its values, as this machine sees the DNS.

mod judge;
mod lookup;
mod query;
#[cfg(test)]
mod tests;

use isthmus_dashboard::api::{PublicZone, overview::Mesh};

use crate::{finding::Finding, mesh_status::MeshStatus};

/// Returns nothing, and asks no name server, unless the cluster serves a zone.
pub async fn findings(status: &MeshStatus) -> Vec<Finding> {
    let Some(zone) = own_zone(status) else { return vec![] };
    judge::findings(&zone, lookup::facts(&zone).await.as_ref().map_err(String::as_str))
}

/// The first zone has the values of the answering cluster, if that cluster has any.
fn own_zone(status: &MeshStatus) -> Option<PublicZone> {
    let mesh: Mesh = serde_json::from_value(status.mesh.clone()?).ok()?;
    let zone = mesh.public_zones.into_iter().next()?;
    zone.name_servers.iter().any(|server| server.cluster == mesh.observer).then_some(zone)
}
