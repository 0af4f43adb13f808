//! What `tls.mode: ISTIO_MUTUAL` of a DestinationRule asks for, beyond the mutual TLS that proxies have with each other anyway.

use std::net::SocketAddr;

use isthmus_mesh::{
    model::{
        ClientTls, ClientTlsMode, Endpoint, Reach,
        istio::{Account, Proxy},
    },
    name::{HostScope, SpiffeId},
};

use crate::snapshot::Snapshot;

/// Returns the service account that the proxy of an endpoint proves. `None`: it has no sidecar of either mesh.
fn account_of(snapshot: &Snapshot, endpoint: &Endpoint) -> Option<Account> {
    if endpoint.has_sidecar() {
        return Some((&endpoint.identity).into());
    }
    let pod = snapshot.istio.pod(endpoint.address.ip())?;
    (pod.proxy != Proxy::Gateway).then(|| pod.account.clone())
}

/// Returns why an endpoint is refused, if `subjectAltNames` does not list its service account. The trust domain of a name
/// is not compared, because a workload has another one in each mesh and in each cluster.
pub(super) fn unlisted_server(snapshot: &Snapshot, tls: &ClientTls, endpoint: &Endpoint) -> Option<String> {
    if tls.mode != ClientTlsMode::IstioMutual || tls.subject_alt_names.is_empty() {
        return None;
    }
    let account = account_of(snapshot, endpoint)?;
    let mut listed = tls.subject_alt_names.iter().filter_map(|name| name.parse::<SpiffeId>().ok());
    if listed.any(|name| Account::from(&name) == account) {
        return None;
    }
    let Account { namespace, name } = account;
    Some(format!("it has the service account {namespace}/{name}, which subjectAltNames of the DestinationRule lacks"))
}

/// Returns a pod with a proxy, and its address for the port, if an endpoint of a ServiceEntry is the name of a Service. At
/// the Service's cluster IP, the mutual TLS would reach the application's port, where a sidecar of this mesh expects none.
pub(super) fn pod_behind(
    snapshot: &Snapshot,
    tls: &ClientTls,
    endpoint: &Endpoint,
    port: u16,
) -> Option<(Endpoint, SocketAddr)> {
    let (Reach::Dns(name) | Reach::LogicalDns(name)) = &endpoint.reach else { return None };
    if tls.mode != ClientTlsMode::IstioMutual {
        return None;
    }
    let (state, HostScope::Cluster) = snapshot.service_by_host(name)? else { return None };
    let service_port = endpoint.targets.get(&port)?;
    let is_candidate = |pod: &&Endpoint| {
        pod.state.is_usable() && pod.targets.contains_key(service_port) && account_of(snapshot, pod).is_some()
    };
    let pod = fastrand::choice(Vec::from_iter(state.endpoints.local.iter().filter(is_candidate)))?;
    Some((pod.clone(), SocketAddr::new(pod.address.ip(), *pod.targets.get(service_port)?)))
}
