//! Answers the application's DNS queries for names of the mesh. Until the first snapshot is complete the answer is
//! SERVFAIL, so that resolvers do not cache a wrong NXDOMAIN.
//!
//! Without traffic capture, services have loopback addresses at which the sidecar listens. With traffic capture, the
//! application's queries are redirected here: `*.svc.clusterset.local` names, and ExternalName Services that lead to them, get
//! virtual addresses, and all other queries go to the cluster's own DNS. In both cases, hosts of ServiceEntries that have an address are answered too.

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use futures_util::future::join_all;
use isthmus_mesh::{
    mcs::PodName,
    name::{HostScope, ServiceName},
    ports,
    request::external_hosts::ExternalHost,
    service_address,
};
use isthmus_runtime::{
    dns::{self, Fetch, Host, HostTable, PodLookup, Services, Upstream, Zone},
    drain::Drain,
    listen,
};
use tokio::net::{TcpListener, UdpSocket};

use crate::{
    clock::now,
    outbound::subscription::{fetch_pod_at, fetch_pods},
    snapshot::Snapshot,
    worker::Shared,
};

/// Serves DNS until the process closes. If the port is in use, the sidecar works without DNS, and applications can use
/// the explicit proxy.
pub(crate) async fn serve(shared: Arc<Shared>, drain: Drain) {
    if shared.config.capture.is_some() {
        return serve_captured(&shared, &drain).await;
    }
    let workload = shared.config.common.address;
    let address = SocketAddr::new(shared.config.common.local_address(), ports::DNS);
    let zone = Zone::default();
    let serving = match dns::serve(address, zone.clone(), drain.clone()) {
        Ok(serving) => serving,
        Err(error) => {
            tracing::error!(%error, "cannot serve DNS to the application");
            return;
        }
    };
    tokio::join!(serving, update_zone(&shared, AnswerMode::SidecarListeners(workload), &zone, &drain));
}

/// Serves the redirected queries of a captured application, on the loopback addresses of both families.
async fn serve_captured(shared: &Arc<Shared>, drain: &Drain) {
    let upstream = Upstream::read(&shared.config.resolv_conf);
    if let Err(error) = &upstream {
        tracing::error!(%error, "the application can resolve names of the mesh only");
    }
    let zone = Zone::clusterset_only();
    let upstream = upstream.ok();
    let serve = |loopback: IpAddr| {
        dns::serve_forwarding(SocketAddr::new(loopback, ports::DNS), zone.clone(), upstream.clone(), drain.clone())
            .inspect_err(|error| tracing::error!(%error, "cannot serve DNS to the application"))
            .ok()
    };
    let serving = join_all(listen::loopbacks().into_iter().filter_map(serve));
    tokio::join!(serving, update_zone(shared, AnswerMode::ClusterSetIps, &zone, drain));
}

/// Serves the redirected queries of an ambient pod, on sockets in its network. It ends only when it is dropped.
pub(crate) async fn serve_pod(shared: &Arc<Shared>, sockets: Vec<(UdpSocket, TcpListener)>, nameservers: &[IpAddr]) {
    let upstream = Upstream::in_network(shared.network().clone(), nameservers);
    let zone = Zone::clusterset_only();
    let drain = &shared.drain;
    let serve =
        |(udp, tcp)| dns::serve_forwarding_sockets(udp, tcp, zone.clone(), Some(upstream.clone()), drain.clone());
    // The zone comes first, so that it has its names before the first query is read.
    tokio::join!(biased; update_zone(shared, AnswerMode::ClusterSetIps, &zone, drain), join_all(sockets.into_iter().map(serve)));
}

/// The names that are answered, and their addresses.
#[derive(Clone, Copy)]
enum AnswerMode {
    /// All names of the mesh, with the addresses at which the sidecar of this workload listens.
    SidecarListeners(IpAddr),
    /// `*.svc.clusterset.local` names, with their ClusterSet IPs.
    ClusterSetIps,
}

/// Updates the zone when the snapshot changes.
async fn update_zone(shared: &Arc<Shared>, mode: AnswerMode, zone: &Zone, drain: &Drain) {
    let mut changes = shared.changes();
    let mut served_version = None;
    loop {
        changes.mark_unchanged();
        let snapshot = shared.snapshot.load_full();
        let version = (snapshot.names_version, snapshot.families());
        if served_version != Some(version)
            && let Some(table) = build_table(mode, &snapshot, CurrentServices(Arc::clone(shared)))
        {
            zone.set(table);
            served_version = Some(version);
        }
        drop(snapshot);
        tokio::select! {
            changed = changes.changed() => if changed.is_err() { return },
            () = drain.closed() => return,
        }
    }
}

/// Returns the hosts to answer. `None`: the snapshot is not complete yet.
fn build_table(mode: AnswerMode, snapshot: &Snapshot, services: impl Services) -> Option<HostTable> {
    let external = snapshot.external_hosts.iter().map(|host| (host.host.clone(), addresses(mode, snapshot, host)));
    let external = snapshot.external_addresses(|| Arc::new(external.collect()));
    snapshot.synced.then(|| HostTable::new(services).with_shared_external(external))
}

/// Returns the addresses of the host of a ServiceEntry. Without any, the next DNS server answers for it.
fn addresses(mode: AnswerMode, snapshot: &Snapshot, host: &ExternalHost) -> Vec<IpAddr> {
    let addresses = snapshot.external_hosts.dns_addresses_in(host, snapshot.families());
    match mode {
        AnswerMode::SidecarListeners(workload) if !addresses.is_empty() => {
            let index = snapshot.summary(&host.service).and_then(|service| service.address_index);
            let loopback = index.and_then(|index| service_address::on_workload(workload, index));
            Vec::from_iter(snapshot.virtual_address(&host.service).or(loopback.map(IpAddr::V4)))
        }
        _ => addresses,
    }
}

/// Returns the host of a ServiceEntry for which the sidecar of a workload without capture answers with this address.
pub(crate) fn external_host_at(snapshot: &Snapshot, workload: IpAddr, address: IpAddr) -> Option<String> {
    let mode = AnswerMode::SidecarListeners(workload);
    let host = snapshot.external_hosts.iter().find(|host| addresses(mode, snapshot, host).contains(&address))?;
    Some(host.host.clone())
}

/// The services of the snapshot in force.
struct CurrentServices(Arc<Shared>);

impl Services for CurrentServices {
    fn host(&self, service: &ServiceName, scope: HostScope) -> Option<Host> {
        self.0.snapshot.load().resolve_service(service, scope)
    }

    fn has_namespace(&self, namespace: &str, scope: HostScope) -> bool {
        let snapshot = self.0.snapshot.load();
        snapshot.summaries().any(|(name, service)| name.namespace() == namespace && snapshot.has_name(service, scope))
    }

    fn pod(&self, service: &ServiceName, name: &PodName) -> PodLookup {
        self.0.snapshot.load().resolve_pod(service, name)
    }

    fn virtual_pod(&self, service: &ServiceName, name: &PodName) -> PodLookup {
        self.0.snapshot.load().resolve_virtual_pod(service, name)
    }

    fn host_at(&self, address: IpAddr) -> Option<String> {
        self.0.snapshot.load().host_at(address)
    }

    fn fetch_at(&self, address: IpAddr) -> Option<Fetch> {
        fetch_pod_at(&self.0, address)
    }

    fn external_name(&self, service: &ServiceName) -> Option<String> {
        self.0.snapshot.load().external_name(service)
    }

    fn fetch(&self, service: &ServiceName) -> Option<Fetch> {
        let fetching = fetch_pods(&self.0, service);
        if fetching.is_none() {
            let snapshot = self.0.snapshot.load();
            if !snapshot.is_headless(service) || snapshot.lacks_pods(service) {
                return None;
            }
            if self.0.pod_health.is_probed(service) {
                self.0.pod_health.record_lookup(service, now());
                return None;
            }
        }
        let shared = Arc::clone(&self.0);
        let service = service.clone();
        Some(Box::pin(async move {
            if let Some(fetching) = fetching {
                fetching.await;
            }
            // The first connection of a new client must not meet a pod that is down either.
            shared.pod_health.record_lookup(&service, now());
            shared.pod_health.until_probed(&service).await;
        }))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use isthmus_mesh::model::{Resource, Service, TrafficPolicy};
    use isthmus_runtime::feed::Upsert;

    use super::*;
    use crate::snapshot::{Addressing, Builder};

    fn service(name: &str, clusterset: bool, index: u16) -> Upsert {
        let service = Service {
            name: ServiceName::new("bookinfo", name).unwrap(),
            global: false,
            clusterset,
            address_index: Some(index),
            clusterset_ip: clusterset.then(|| [242, 0, 0, 1].into()),
            cluster_ips: vec![],
            ports: vec![],
            exported: None,
            routes: vec![],
            stream_routes: vec![],
            added_ports: vec![],
            grpc_web_ports: vec![],
            subsets: BTreeMap::new(),
            policy: TrafficPolicy::default(),
        };
        crate::snapshot::tests::upsert(Resource::Service(service))
    }

    #[test]
    fn names_are_answered_once_the_snapshot_is_synced_and_imports_only_under_clusterset_local() {
        let workload = AnswerMode::SidecarListeners("127.2.11.1".parse().unwrap());
        let mut builder = Builder::new(crate::snapshot::tests::common(), 1);
        let incomplete = builder.apply(vec![service("details", true, 16), service("ratings", false, 17)], &[], false);
        let complete = builder.apply(vec![], &[], true);
        assert!(build_table(workload, &incomplete, []).is_none() && build_table(workload, &complete, []).is_some());
        let addresses = |addressing, name| {
            let mut common = crate::snapshot::tests::common();
            common.address = "127.2.11.1".parse().unwrap();
            let services = vec![service("details", true, 16), service("ratings", false, 17)];
            let snapshot = Builder::new(common, 1).with_addressing(addressing).apply(services, &[], true);
            let name = ServiceName::new("bookinfo", name).unwrap();
            [HostScope::Cluster, HostScope::ClusterSet]
                .map(|scope| Some(snapshot.resolve_service(&name, scope)?.target))
        };
        let at = |octets: [u8; 4]| Some(dns::Target::Addresses(vec![octets.into()]));
        assert_eq!(addresses(Addressing::Listeners, "details"), [None, at([127, 2, 11, 16])]);
        assert_eq!(addresses(Addressing::Listeners, "ratings"), [at([127, 2, 11, 17]), None]);
        assert_eq!(addresses(Addressing::Captured, "details"), [None, at([242, 0, 0, 1])]);
        assert_eq!(addresses(Addressing::Captured, "ratings"), [None, None]);
    }
}
