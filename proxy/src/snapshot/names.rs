//! What the names of services and pods resolve to for the application of a sidecar.

use std::net::IpAddr;

use isthmus_mesh::{
    clusterset_ip,
    mcs::{PodName, PortProtocol},
    model::{ClusterHealth, Import, Pod},
    name::{HostScope, ServiceName},
};
use isthmus_runtime::dns::{Host, PodHost, PodLookup, Port, Target};

use super::{Addressing, Snapshot, Summary, frontends::loopback_address};

impl Snapshot {
    /// Returns true if the sidecar answers for a service in this scope.
    pub(crate) fn has_name(&self, service: &Summary, scope: HostScope) -> bool {
        match scope {
            HostScope::ClusterSet => service.clusterset,
            // In a pod, the cluster's own DNS has these names.
            HostScope::Cluster => service.has_cluster_host && self.context.addressing == Addressing::Listeners,
        }
    }

    /// Returns the host that `db`, `db.shop` or `db.shop.svc` stands for on a machine, whose resolver has no search domain
    /// of the mesh. A Service of this cluster comes before an import.
    pub(crate) fn complete_short_name(&self, host: &str) -> Option<String> {
        if self.context.addressing != Addressing::Listeners {
            return None;
        }
        let name = ServiceName::from_short_host(host, &self.context.namespace)?;
        let service = self.summary(&name)?;
        if service.has_cluster_host {
            Some(name.cluster_host())
        } else {
            service.clusterset.then(|| name.clusterset_host())
        }
    }

    /// Returns what the name of a service resolves to.
    pub(crate) fn resolve_service(&self, name: &ServiceName, scope: HostScope) -> Option<Host> {
        let service = self.summary(name).filter(|service| self.has_name(service, scope))?;
        let Some(import) = service.import.as_deref().filter(|_| scope == HostScope::ClusterSet) else {
            let ports = service.ports.iter().map(|(name, number)| Port::tcp(name, *number)).collect();
            return Some(Host { target: Target::Addresses(self.service_addresses(name, service, None)), ports });
        };
        Some(match self.listed_pods(name, import) {
            Some(pods) => Host { target: Target::Pods(pods), ports: pod_ports(import) },
            None => {
                let target = Target::Addresses(self.service_addresses(name, service, Some(import)));
                Host { target, ports: import.ports.iter().map(|one| Port::of_service(&one.port)).collect() }
            }
        })
    }

    /// Returns what the name of a pod resolves to.
    pub(crate) fn resolve_pod(&self, service: &ServiceName, name: &PodName) -> PodLookup {
        if self.lacks_pods(service) {
            return PodLookup::Unknown;
        }
        let found = || {
            let import = self.summary(service)?.import.as_deref()?;
            let state = self.service(service)?;
            let pod = state.pods.as_ref()?.all.get(name)?;
            // A server binds to the address of its own name, and members of a database recognise themselves by it.
            let addresses = if self.is_own(pod) { pod.addresses.clone() } else { self.pod_ips(import, pod) };
            Some(PodLookup::Found(PodHost { name: name.clone(), addresses }, pod_ports(import)))
        };
        found().unwrap_or(PodLookup::Missing)
    }

    /// Returns the address that leads to a pod from every workload. Members that exchange addresses announce it.
    pub(crate) fn resolve_virtual_pod(&self, service: &ServiceName, name: &PodName) -> PodLookup {
        let mut lookup = self.resolve_pod(service, name);
        if let PodLookup::Found(pod, _) = &mut lookup {
            let address = if self.has_pods_on_loopback() {
                clusterset_ip::pod_candidates(service, name).next().map(IpAddr::V4)
            } else {
                self.pod_addresses.of(service, name)
            };
            pod.addresses = address.map(|address| self.in_families(address, None)).unwrap_or_default();
        }
        lookup
    }

    /// Returns the host that an ExternalName Service stands for.
    pub(crate) fn external_name(&self, service: &ServiceName) -> Option<String> {
        self.external(service)?.alias_of.clone()
    }

    /// Returns the address that the sidecar of a host gives out for a service that had no loopback address.
    pub(crate) fn virtual_address(&self, name: &ServiceName) -> Option<IpAddr> {
        self.virtual_addresses.of(name)
    }

    /// Returns the address that the sidecar of a host gives out for a service.
    pub(crate) fn address_on_host(&self, name: &ServiceName) -> Option<IpAddr> {
        self.virtual_address(name).or_else(|| loopback_address(&self.context, self.summary(name)?))
    }

    fn service_addresses(&self, name: &ServiceName, service: &Summary, import: Option<&Import>) -> Vec<IpAddr> {
        if self.context.addressing == Addressing::Listeners {
            return Vec::from_iter(self.address_on_host(name));
        }
        match import {
            // Datagrams are not captured, so they need the address of the cluster proxy. Connections to that address are.
            Some(import) if has_udp(import) && !import.proxy_ips.is_empty() => import.proxy_ips.clone(),
            _ => service.clusterset_ip.map(|address| self.in_families(address.into(), import)).unwrap_or_default(),
        }
    }

    /// Returns the forms of a virtual address that the workload has a route to.
    pub(super) fn in_families(&self, address: IpAddr, import: Option<&Import>) -> Vec<IpAddr> {
        let has_ipv6 = import.is_some_and(|import| import.has_ipv6);
        match address {
            IpAddr::V4(ipv4) if self.context.addressing == Addressing::Captured => {
                clusterset_ip::in_families(ipv4, self.families().of_virtual_address(has_ipv6))
            }
            _ => vec![address],
        }
    }

    /// Returns the pods that the name of a service resolves to, the local pods first. `None`: it resolves to the address
    /// of the service, which balances and fails over.
    fn listed_pods(&self, name: &ServiceName, import: &Import) -> Option<Vec<PodHost>> {
        let state = import.headless.then(|| self.service(name)).flatten()?;
        // Calls to the address of a pod would pass the routes by.
        let has_routes = !state.service.routes.is_empty() || !state.service.stream_routes.is_empty();
        let pods = state.pods.as_ref().filter(|_| !has_routes)?;
        let mut listed: Vec<_> =
            pods.all.pods.iter().filter(|pod| pods.allows(&pod.name.cluster, &self.context)).collect();
        // The pods of a lost cluster were ready when it was last heard, and would fail whoever picks them.
        if listed.iter().any(|pod| self.is_reachable(pod)) {
            listed.retain(|pod| self.is_reachable(pod));
        }
        // Most clients take the first address.
        fastrand::shuffle(&mut listed);
        listed.sort_by_key(|pod| pod.name.cluster != self.context.common.cluster);
        // Only the sidecar's address maps the port of the Service to that of the pod.
        let has_same_ports = import.ports.iter().all(|one| one.port.target_port.is_none());
        let host = |pod: &Pod| {
            let addresses =
                if self.is_own(pod) && has_same_ports { pod.addresses.clone() } else { self.pod_ips(import, pod) };
            PodHost { name: pod.name.clone(), addresses }
        };
        Some(listed.into_iter().map(host).collect())
    }

    /// Returns the addresses at which the application reaches another pod.
    pub(super) fn pod_ips(&self, import: &Import, pod: &Pod) -> Vec<IpAddr> {
        if self.context.addressing == Addressing::Captured && has_udp(import) {
            // Datagrams are not captured, so they need an address that the cluster routes.
            if pod.name.cluster == self.context.common.cluster {
                return pod.addresses.clone();
            }
            if !pod.proxy_ips.is_empty() {
                return pod.proxy_ips.clone();
            }
        }
        let address = self.pod_addresses.of(&import.service, &pod.name);
        address.map(|address| self.in_families(address, Some(import))).unwrap_or_default()
    }

    fn is_own(&self, pod: &Pod) -> bool {
        pod.name.cluster == self.context.common.cluster && pod.id.as_str() == self.context.common.name
    }

    pub(crate) fn is_reachable(&self, pod: &Pod) -> bool {
        let health = self.context.clusters.get(&pod.name.cluster).map(|cluster| cluster.health);
        !matches!(health, Some(ClusterHealth::Down | ClusterHealth::PathDown))
    }
}

fn pod_ports(import: &Import) -> Vec<Port> {
    import.ports.iter().map(|one| Port::of_pod(&one.port, one.clusters.clone())).collect()
}

fn has_udp(import: &Import) -> bool {
    import.ports_of(PortProtocol::Udp).next().is_some()
}
