//! Resolves the original destination of captured connections, which name no host.

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use isthmus_mesh::{
    clusterset_ip,
    mcs::PodName,
    model::{Endpoint, port_protocol},
    name::{HostScope, ServiceName},
    request::external_hosts::is_automatic,
    statement::Protocol,
};

use super::{ServiceState, Snapshot};

/// A service, the index of one of its endpoints, and a port of the service.
type ServiceEndpoint = (Arc<ServiceState>, usize, u16);

/// The destination of a connection.
pub(crate) enum Destination {
    /// A service, by its cluster IP or ClusterSet IP.
    Service(Arc<ServiceState>, HostScope),
    /// A workload, by its pod IP: a service that has it as an endpoint, the index of the endpoint, and the service's
    /// port.
    Workload(Arc<ServiceState>, usize, u16),
    /// A pod of a headless import, by the address that this sidecar has given it.
    Pod(ServiceName, PodName),
    /// A ClusterSet IP or port that no service has.
    Unassigned,
    /// A Service or its pod without a sidecar of this mesh, or a Service behind a waypoint of Istio's.
    Passthrough,
    /// No Service that the workload knows. It may be the host of a ServiceEntry.
    Unknown,
}

impl Snapshot {
    /// Returns the destination of a connection to this address.
    pub(crate) fn resolve(&self, to: SocketAddr) -> Destination {
        let address = clusterset_ip::to_ipv4(to.ip());
        if let Some((service, pod)) = self.pod_addresses.owner(address) {
            return Destination::Pod(service.clone(), pod.clone());
        }
        if let Some((name, scope)) = self.service_at(address)
            && let Some(state) = self.callable(name, to.port())
        {
            return match service_destination(Arc::clone(&state), scope, to.port()) {
                // Istio's waypoint applies the routes, and picks the endpoint.
                Destination::Service(..) | Destination::Passthrough if self.istio.waypoint(to.ip()).is_some() => {
                    Destination::Passthrough
                }
                // Only with the endpoint does the proxy know how to reach it.
                Destination::Passthrough if self.has_endpoint_of_istio(&state) => Destination::Service(state, scope),
                // Its requests are read, because they may be for an ExternalName Service with routes.
                Destination::Passthrough if self.routed_names.lead_to(name) && may_be_http(&state, to.port()) => {
                    Destination::Service(state, scope)
                }
                destination => destination,
            };
        }
        let is_imported = |name, port| self.entry(name).is_some_and(|entry| self.imports(entry, port));
        // The IPv6 form of an automatic address shares its range with the ClusterSet IPs.
        let is_of_import = clusterset_ip::is_virtual(to.ip()) && !is_automatic(address);
        let mut destination = if is_of_import { Destination::Unassigned } else { Destination::Unknown };
        for (name, (state, index, port), has_sidecar) in self.endpoints_at(to) {
            match (is_imported(name, port), has_sidecar) {
                (true, true) => return Destination::Workload(state, index, port),
                (true, false) => destination = Destination::Passthrough,
                (false, _) => {}
            }
        }
        destination
    }

    /// Returns the service whose name resolves to an address, with the scope of that name and the service's port. Only the
    /// name of a headless Service resolves to a pod. Other clients of a pod, such as Prometheus, depend on no service.
    pub(crate) fn service_resolving_to(&self, to: SocketAddr) -> Option<(Arc<ServiceState>, HostScope, u16)> {
        if let Some((name, scope)) = self.service_at(clusterset_ip::to_ipv4(to.ip())) {
            return Some((self.callable(name, to.port())?, scope, to.port()));
        }
        self.headless_service_at(to).map(|(state, port)| (state, HostScope::Cluster, port))
    }

    /// Returns a headless Service that has an endpoint at this address, with the service's port.
    pub(super) fn headless_service_at(&self, to: SocketAddr) -> Option<(Arc<ServiceState>, u16)> {
        self.endpoints_at(to).find_map(|(name, (state, _, port), _)| {
            (name.is_kubernetes() && state.service.cluster_ips.is_empty()).then_some((state, port))
        })
    }

    /// Returns the service that a workload with a sidecar offers at this address and port. Of several, the first by name.
    pub(crate) fn workload_by_address(&self, at: SocketAddr) -> Option<ServiceEndpoint> {
        self.workload_through(at, |_| true)
    }

    /// Returns the first service that leads to a workload with a sidecar, among the services that meet a condition.
    pub(crate) fn workload_through(
        &self,
        at: SocketAddr,
        is_wanted: impl Fn(&ServiceName) -> bool,
    ) -> Option<ServiceEndpoint> {
        self.endpoints_at(at)
            .find_map(|(name, endpoint, has_sidecar)| (has_sidecar && is_wanted(name)).then_some(endpoint))
    }

    /// Returns the protocol that a Service declares for this port of one of its endpoints.
    pub(crate) fn declared_protocol(&self, at: SocketAddr) -> Option<Protocol> {
        self.endpoints_at(at).find_map(|(_, (state, _, port), _)| port_protocol(&state.service, port))
    }

    /// Returns true if a pod with this address is an endpoint of a service, and is not in Istio's mesh.
    pub(crate) fn is_known_outside_istio(&self, address: IpAddr) -> bool {
        self.with_endpoint_at(address).next().is_some() && self.istio.pod(address).is_none()
    }

    fn has_endpoint_of_istio(&self, state: &ServiceState) -> bool {
        let is_of_istio = |endpoint: &Endpoint| self.istio.pod(endpoint.address.ip()).is_some();
        !self.istio.is_empty() && state.endpoints.local.iter().any(is_of_istio)
    }

    /// Returns the service with this cluster IP or ClusterSet IP. Of several, the first by name.
    pub(super) fn service_at(&self, address: IpAddr) -> Option<(&ServiceName, HostScope)> {
        let found =
            [&self.addresses, &self.externals.addresses].into_iter().filter_map(|index| index.service_at(address));
        found.min_by_key(|(name, _)| *name)
    }

    /// Returns the services with an endpoint at this address: the Services by name, and then the hosts of ServiceEntries.
    pub(super) fn with_endpoint_at(&self, address: IpAddr) -> impl Iterator<Item = &ServiceName> {
        self.addresses.with_endpoint_at(address).chain(self.externals.addresses.with_endpoint_at(address))
    }

    /// Returns the endpoints with this address and target port, and for each whether it has a sidecar.
    fn endpoints_at(&self, mut at: SocketAddr) -> impl Iterator<Item = (&ServiceName, ServiceEndpoint, bool)> {
        // An endpoint has only the primary address of its pod.
        if self.with_endpoint_at(at.ip()).next().is_none()
            && let Some(pod) = self.workload_at(at.ip())
        {
            at.set_ip(pod.address.ip());
        }
        self.with_endpoint_at(at.ip()).filter_map(move |name| {
            let state = self.service(name)?;
            let mut endpoints = state.endpoints.local.iter().enumerate();
            let (index, endpoint) = endpoints.find(|(_, endpoint)| endpoint.address.ip() == at.ip())?;
            let (port, _) = endpoint.targets.iter().find(|(_, target)| **target == at.port())?;
            Some((name, (Arc::clone(&state), index, *port), endpoint.has_sidecar()))
        })
    }
}

/// Returns true if the mesh adds something to a connection to the service. Otherwise its cluster IP leads to pods without a
/// sidecar, as it would without a mesh.
fn is_served_by_mesh(state: &ServiceState) -> bool {
    let ServiceState { service, endpoints, .. } = state;
    let needs_endpoints = || service.cluster_ips.is_empty() || !service.policy.is_as_kube_proxy();
    endpoints.local.iter().any(Endpoint::has_sidecar)
        || service.global && !endpoints.remote.is_empty()
        || !service.routes.is_empty()
        || !service.stream_routes.is_empty()
        || !endpoints.local.is_empty() && needs_endpoints()
}

fn may_be_http(state: &ServiceState, port: u16) -> bool {
    !matches!(port_protocol(&state.service, port), Some(Protocol::Tcp | Protocol::Tls))
}

/// Returns the destination of a connection to a service address.
pub(crate) fn service_destination(state: Arc<ServiceState>, scope: HostScope, port: u16) -> Destination {
    let has_port = port_protocol(&state.service, port).is_some();
    match scope {
        HostScope::ClusterSet if has_port => Destination::Service(state, scope),
        HostScope::ClusterSet => Destination::Unassigned,
        HostScope::Cluster if !has_port => Destination::Unknown,
        HostScope::Cluster if state.remote_only_ports.contains(&port) && !state.service.global => Destination::Unknown,
        HostScope::Cluster if is_served_by_mesh(&state) || state.service.target_of_added(port).is_some() => {
            Destination::Service(state, scope)
        }
        // Without pods the cluster IP leads nowhere. The client then gets a 503, which shows in the metrics of requests.
        HostScope::Cluster if state.endpoints.local.is_empty() && may_be_http(&state, port) => {
            Destination::Service(state, scope)
        }
        HostScope::Cluster => Destination::Passthrough,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use isthmus_mesh::{
        model::{Endpoint, EndpointState, Endpoints, Group, Reach, Resource, Service, TrafficPolicy},
        name::Locality,
        statement::{Port, Protocol},
    };

    use super::*;
    use crate::snapshot::Builder;

    const CLUSTER_IP: &str = "10.96.0.7";
    const POD: &str = "10.244.1.9";

    fn snapshot_with(global: bool, clusterset: bool, local: bool, remote: bool) -> Snapshot {
        snapshot_of(global, clusterset, local.then_some(Reach::Sidecar), remote)
    }

    fn snapshot_of(global: bool, clusterset: bool, local: Option<Reach>, remote: bool) -> Snapshot {
        let name = ServiceName::new("bookinfo", "details").unwrap();
        let service = Service {
            name: name.clone(),
            global,
            clusterset,
            address_index: Some(300),
            clusterset_ip: clusterset.then_some([242, 240, 1, 44].into()),
            cluster_ips: vec![CLUSTER_IP.parse().unwrap(), "fd96::7".parse().unwrap()],
            ports: vec![
                Port { name: "http".into(), port: 80, protocol: Protocol::Http },
                Port { name: "tcp".into(), port: 90, protocol: Protocol::Tcp },
            ],
            exported: None,
            routes: vec![],
            stream_routes: vec![],
            added_ports: vec![],
            grpc_web_ports: vec![],
            subsets: BTreeMap::new(),
            policy: TrafficPolicy::default(),
        };
        let endpoint = Endpoint {
            id: "details-1".parse().unwrap(),
            address: format!("{POD}:15006").parse().unwrap(),
            locality: Locality::default(),
            labels: BTreeMap::new(),
            identity: "spiffe://local.mesh.test/ns/bookinfo/sa/details".parse().unwrap(),
            weight: 1,
            state: EndpointState::Ready,
            targets: BTreeMap::from([(80, 8080)]),
            reach: Default::default(),
        };
        let (labels, identities) = Default::default();
        let group = Group { zone: "a".into(), labels, identities, usable: 1, total: 1, weight: 1 };
        let local = local.map(|reach| Endpoint { reach, ..endpoint }).into_iter().collect();
        let remote = remote.then(|| ("west".parse().unwrap(), vec![group])).into_iter().collect();
        let resources = [Resource::Service(service), Resource::Endpoints(Endpoints { service: name, local, remote })];
        let upserts = resources.map(crate::snapshot::tests::upsert).into();
        Builder::new(crate::snapshot::tests::common(), 1).apply(upserts, &[], true)
    }

    fn resolve(snapshot: &Snapshot, to: &str) -> String {
        match snapshot.resolve(to.parse().unwrap()) {
            Destination::Service(state, scope) => format!("{} {scope:?}", state.service.name),
            Destination::Workload(state, index, port) => format!("{} [{index}] {port}", state.service.name),
            Destination::Pod(service, pod) => pod.host(&service),
            Destination::Unassigned => "unassigned".into(),
            Destination::Unknown => "unknown".into(),
            Destination::Passthrough => "passthrough".into(),
        }
    }

    #[test]
    fn services_resolve_by_cluster_ip_and_by_clusterset_ip() {
        let snapshot = snapshot_with(false, true, true, false);
        assert_eq!(resolve(&snapshot, "10.96.0.7:80"), "bookinfo/details Cluster");
        assert_eq!(resolve(&snapshot, "[fd96::7]:80"), "bookinfo/details Cluster");
        assert_eq!(resolve(&snapshot, "242.240.1.44:80"), "bookinfo/details ClusterSet");
        assert_eq!(
            ["242.240.1.44", CLUSTER_IP].map(|to| snapshot.import_at(to.parse().unwrap()).is_some()),
            [true, false]
        );
        assert_eq!(resolve(&snapshot, "10.96.0.7:81"), "unknown");
        assert_eq!(resolve(&snapshot, "242.240.1.44:81"), "unassigned");
        assert_eq!(resolve(&snapshot, "242.240.1.45:80"), "unassigned");
        assert_eq!(resolve(&snapshot, "10.96.0.8:80"), "unknown");
        assert_eq!(resolve(&snapshot_with(false, false, true, false), "242.240.1.44:80"), "unassigned");
    }

    #[test]
    fn a_service_without_endpoints_that_have_sidecars_is_passed_through() {
        let destination =
            |global, remote| resolve(&snapshot_of(global, true, Some(Reach::Address), remote), "10.96.0.7:80");
        assert_eq!(destination(false, false), "passthrough");
        assert_eq!(destination(false, true), "passthrough");
        assert_eq!(destination(true, true), "bookinfo/details Cluster");
        assert_eq!(destination(true, false), "passthrough");
    }

    #[test]
    fn the_requests_for_a_service_without_pods_are_read() {
        for has_remote_pods in [false, true] {
            let snapshot = snapshot_with(false, true, false, has_remote_pods);
            assert_eq!(resolve(&snapshot, "10.96.0.7:80"), "bookinfo/details Cluster");
            assert_eq!(resolve(&snapshot, "10.96.0.7:90"), "passthrough");
        }
    }

    #[test]
    fn a_cluster_ip_stands_for_its_service_even_without_sidecars_and_a_pod_ip_does_not() {
        let port = |has_pod, to: &str| {
            let snapshot = snapshot_with(false, true, has_pod, false);
            snapshot.service_resolving_to(to.parse().unwrap()).map(|(_, scope, port)| (scope, port))
        };
        assert_eq!(port(false, "10.96.0.7:80"), Some((HostScope::Cluster, 80)));
        assert_eq!(port(true, "10.244.1.9:8080"), None);
    }

    #[test]
    fn the_last_pod_gets_requests_while_the_feed_lists_it_as_terminating() {
        let ready = snapshot_with(false, false, true, false).resources();
        let mut resources: Vec<_> = ready.values().map(|body| body.resource().unwrap()).collect();
        let Resource::Endpoints(endpoints) = &mut resources[0] else { panic!() };
        endpoints.local[0].state = EndpointState::Terminating;
        let name = endpoints.service.clone();
        let list = isthmus_mesh::model::TerminatingEndpoints::among(&name, endpoints.local.iter()).unwrap();
        resources.push(Resource::TerminatingEndpoints(list));
        let serves = |snapshot: Snapshot| {
            let state = snapshot.service(&name).unwrap();
            state.priorities(None).unwrap().for_scope(HostScope::Cluster).list.choose(0).is_some()
        };
        let mut builder = Builder::new(crate::snapshot::tests::common(), 1);
        assert!(serves(builder.apply(resources.into_iter().map(crate::snapshot::tests::upsert).collect(), &[], true)));
        assert!(!serves(builder.apply(vec![], &[format!("terminating/{name}")], true)));
    }

    #[test]
    fn a_workload_resolves_by_its_pod_ip_and_target_port() {
        let snapshot = snapshot_with(false, true, true, false);
        assert_eq!(resolve(&snapshot, "10.244.1.9:8080"), "bookinfo/details [0] 80");
        assert_eq!(resolve(&snapshot, "10.244.1.9:80"), "unknown");
        assert_eq!(resolve(&snapshot_with(false, true, false, false), "10.244.1.9:8080"), "unknown");
    }
}
