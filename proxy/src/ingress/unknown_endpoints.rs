//! Finds the local endpoints whose sidecars are gone, so that they do not count as destinations of a public host.
//!
//! Control calls an endpoint unknown once it has lost its sidecar, and on a host it keeps that endpoint for a day. The state
//! alone must not send visitors elsewhere, because the sidecar may only have lost control. So the ingress connects to it.

use std::{collections::BTreeSet, net::SocketAddr, sync::Arc, time::Duration};

use futures_util::{StreamExt as _, stream};
use isthmus_mesh::model::EndpointState;
use isthmus_runtime::network::Network;
use tokio::time::{sleep, timeout};

use crate::{snapshot::Snapshot, worker::Shared};

/// The pause between two rounds of probes.
const INTERVAL: Duration = Duration::from_secs(1);
/// It allows for one lost SYN.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// The probes that run at a time.
const CONCURRENCY: usize = 64;

/// Keeps [`Shared::dead_endpoints`] up to date until the drain.
pub(crate) async fn run(shared: Arc<Shared>) {
    while shared.drain.unless_draining(sleep(INTERVAL)).await.is_some() {
        let dead = find_dead(&shared.snapshot.load_full(), shared.network()).await;
        // A new allocation makes the ingress survey its hosts again.
        if dead != **shared.dead_endpoints.load() {
            tracing::info!(count = dead.len(), "the unknown endpoints that accept no connection have changed");
            shared.dead_endpoints.store(Arc::new(dead));
        }
    }
}

/// Returns the unknown endpoints that accept no connection. A check of a host counts as a call of its services.
pub(super) async fn find_dead(snapshot: &Snapshot, network: &Network) -> BTreeSet<SocketAddr> {
    let mut unknown = BTreeSet::new();
    for service in snapshot.called_services() {
        let endpoints = service.endpoints.local.iter().filter(|endpoint| endpoint.state == EndpointState::Unknown);
        unknown.extend(endpoints.map(|endpoint| endpoint.address));
    }
    let probes = stream::iter(unknown).map(|address| probe(network, address)).buffer_unordered(CONCURRENCY);
    probes.filter_map(std::future::ready).collect().await
}

/// Returns the address unless it accepts a connection.
async fn probe(network: &Network, address: SocketAddr) -> Option<SocketAddr> {
    let accepts = matches!(timeout(PROBE_TIMEOUT, network.connect(address)).await, Ok(Ok(_)));
    (!accepts).then_some(address)
}
