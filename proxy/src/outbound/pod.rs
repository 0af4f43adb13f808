//! Calls to one pod of a headless import. A connection is passed on unread, as one to the address of a local pod is. The
//! pod's own sidecar still applies its policies to each request.

use std::{net::SocketAddr, rc::Rc};

use isthmus_http::Transport;
use isthmus_mesh::{
    clusterset_ip,
    mcs::{PodName, PortProtocol},
    name::{HostScope, ServiceName},
};

use super::stream::ServiceConnection;
use crate::{
    clock::now,
    outbound::subscription::{fetch_pod_at, fetch_pods},
    routing::route::destination::{Called, Unroutable},
    snapshot::PodPort,
    worker::Worker,
};

/// Returns the pod that a client of the explicit proxy names. `None`: the host is not that of a pod.
pub(crate) async fn by_host(worker: &Worker, host: &str, port: u16) -> Option<Result<PodPort, Unroutable>> {
    let (pod, service) = PodName::from_host(host)?;
    if let Some(fetching) = fetch_pods(&worker.shared, &service) {
        fetching.await;
    }
    Some(worker.shared.snapshot.load().pod_port(&service, &pod, PortProtocol::Tcp, port))
}

/// Returns `host:port` if the target of a CONNECT is the virtual address of a pod.
pub(crate) async fn authority_of(worker: &Worker, target: &str) -> Option<String> {
    let to = target.parse::<SocketAddr>().ok().filter(|to| clusterset_ip::is_of_pod(to.ip()))?;
    if let Some(fetching) = fetch_pod_at(&worker.shared, to.ip()) {
        fetching.await;
    }
    Some(format!("{}:{}", worker.shared.snapshot.load().host_at(to.ip())?, to.port()))
}

/// Returns the address by which a captured connection is served, once the pod behind a virtual address is known.
pub(crate) async fn effective_destination(worker: &Worker, to: SocketAddr) -> SocketAddr {
    if let Some(fetching) = fetch_pod_at(&worker.shared, to.ip()) {
        fetching.await;
    }
    worker.shared.snapshot.load().unlisted_port(to).unwrap_or(to)
}

/// Proxies a connection that a client has made to a port at the address of a pod.
pub(crate) async fn proxy(
    worker: &Rc<Worker>,
    service: &ServiceName,
    pod: &PodName,
    port: u16,
    mut client: impl Transport,
) {
    let downstream = worker.downstream(&client);
    let called = worker.shared.snapshot.load().pod_port(service, pod, PortProtocol::Tcp, port);
    let scope = HostScope::ClusterSet;
    let connection = match called {
        Ok(PodPort { state, port: service_port }) => {
            let connection =
                ServiceConnection::open(worker, Called { state: &state, scope }, service_port, downstream).await;
            let has_failed = connection.failure().is_some();
            if let Some(id) = state.pinned.as_ref().filter(|_| has_failed) {
                let is_local = pod.cluster == worker.shared.config.common.cluster;
                state.health_of(&pod.cluster, id, is_local).note_failed_connection(port);
            }
            worker.shared.pod_health.record_connection(service, pod, port, has_failed, now());
            connection
        }
        Err(reason) => {
            let whole = worker.shared.snapshot.load().service(service);
            let called = whole.as_ref().map(|state| Called { state, scope });
            ServiceConnection::unroutable(worker, called, port, downstream, reason)
        }
    };
    connection.proxy(worker, &mut client).await;
}
