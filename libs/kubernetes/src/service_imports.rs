//! Writes the objects of the Multi-Cluster Services API (KEP-1645): a ServiceImport with its EndpointSlices for each
//! service that the clusters of the mesh export, and the Services that give the cluster proxy an address for each import.
//!
//! ```text
//! Imports ─┬─► proxy_services ─► Services in the system namespace ─► watch ─► compiler ─► Imports, with their addresses
//!          │        │ problems
//!          └─► writer ─► objects ─► ServiceImport, EndpointSlices, status
//! ```
//! Only the leader writes, and only what has changed. It keeps nothing that the API server does not have, so each term
//! begins with a list. All objects have an owner reference, so uninstalling the mesh deletes them.

mod active_namespaces;
mod existing;
mod exported_metadata;
mod manifest;
mod mirror;
mod objects;
mod proxy_services;
mod queue;
mod ready;
mod request;
mod slices;
mod syntax;
mod writer;

use isthmus_config::compile::Imports;
use isthmus_mesh::name::ClusterName;
use isthmus_runtime::drain::Drain;
use kube::Client;
use tokio::sync::watch;

use self::{objects::Destination, proxy_services::Problems};
use crate::{ClusterProxyConfig, leader::LeaderStatus, watch::watch_schema};

/// Name of the CustomResourceDefinition of ServiceImports.
const DEFINITION: &str = "serviceimports.multicluster.x-k8s.io";

/// What the objects depend on besides the imports.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The name of this cluster.
    pub local_cluster: ClusterName,
    /// The namespace of the cluster proxy.
    pub system_namespace: String,
    /// `None` if the cluster proxy is off.
    pub cluster_proxy: Option<ClusterProxyConfig>,
}

/// Writes the objects until the drain, while this replica is the leader. While `imports` is `None`, existing objects
/// stay as they are.
pub async fn run(
    client: Client,
    settings: Settings,
    mut imports: watch::Receiver<Option<Imports>>,
    mut leader_status: watch::Receiver<LeaderStatus>,
    drain: Drain,
) {
    loop {
        let is_leader = leader_status.borrow_and_update().is_leader();
        let are_known = imports.borrow_and_update().is_some();
        let followed = imports.clone();
        let is_open = tokio::select! {
            // No request starts once the term has ended.
            biased;
            () = drain.draining() => false,
            changed = leader_status.wait_for(|status| status.is_leader() != is_leader) => changed.is_ok(),
            changed = imports.wait_for(|imports| imports.is_some() != are_known) => changed.is_ok(),
            () = lead(&client, &settings, followed), if is_leader && are_known => false,
        };
        if !is_open {
            return;
        }
    }
}

/// Writes the objects for one term. Returns when the imports have no sender any more.
async fn lead(client: &Client, settings: &Settings, imports: watch::Receiver<Option<Imports>>) {
    let problems = watch::Sender::new(Problems::default());
    let (schema_sender, mut schemas) = watch::channel(None);
    let write_imports = async {
        loop {
            let served = schemas.borrow_and_update().clone();
            let write = async {
                // Without the CRD there are no ServiceImports, but DNS and the cluster proxy work.
                let Some(served) = served else { return std::future::pending().await };
                let destination = Destination { client: client.clone(), settings: settings.clone(), served };
                writer::run(&destination, imports.clone(), problems.subscribe()).await;
            };
            tokio::select! {
                () = write => return,
                changed = schemas.changed() => if changed.is_err() { return },
            }
        }
    };
    tokio::select! {
        () = watch_schema(client.clone(), DEFINITION, &schema_sender) => {}
        () = proxy_services::run(client, settings, imports.clone(), &problems) => {}
        () = write_imports => {}
    }
}

#[cfg(test)]
mod fixtures;
#[cfg(test)]
mod mock_api_server;
#[cfg(test)]
mod tests;
