//! Finds the service or pod behind an address that the sidecar's DNS gives out.

use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
};

use isthmus_mesh::{
    clusterset_ip,
    mcs::{PodName, PortProtocol},
    name::{HostScope, ServiceName},
};

use super::{Addressing, Snapshot};

impl Snapshot {
    /// Returns the host name of an address, for a reverse lookup.
    pub(crate) fn host_at(&self, address: IpAddr) -> Option<String> {
        if let Some((service, pod)) = self.pod_with_address(address) {
            return Some(pod.host(service));
        }
        if !self.listens_for_pods() {
            // The cluster's own DNS has the names of cluster IPs.
            let (name, scope) = self.service_at(clusterset_ip::to_ipv4(address))?;
            return (scope == HostScope::ClusterSet).then(|| name.clusterset_host());
        }
        let mut services = self.summaries().filter(|(_, service)| service.external.is_none());
        let (name, service) = services.find(|(name, _)| self.address_on_host(name) == Some(address))?;
        Some(if service.clusterset { name.clusterset_host() } else { name.cluster_host() })
    }

    /// Returns true if pods have loopback addresses besides their virtual addresses.
    pub(super) fn has_pods_on_loopback(&self) -> bool {
        self.context.addressing == Addressing::Listeners && self.context.has_service_listeners
    }

    /// Returns the pod at an address, among the imports whose pods have been fetched.
    pub(crate) fn pod_with_address(&self, address: IpAddr) -> Option<&(ServiceName, PodName)> {
        let address = clusterset_ip::to_ipv4(address);
        if self.has_pods_on_loopback() && clusterset_ip::is_of_pod(address) {
            return self.pod_addresses.preferring(address);
        }
        self.pod_addresses.owner(address)
    }

    /// Returns the addresses and ports that lead to the pods of a service that are down, or that have left the service.
    pub(crate) fn dead_addresses(
        &self,
        service: &ServiceName,
        ports: &BTreeSet<u16>,
        down: &BTreeSet<(PodName, u16)>,
    ) -> BTreeSet<SocketAddr> {
        let mut dead = BTreeSet::new();
        let state = self.service(service);
        let pods = state.as_ref().and_then(|state| state.pods.as_ref());
        let import = self.summary(service).and_then(|summary| summary.import.as_deref());
        let Some((pods, import)) = pods.zip(import) else { return dead };
        for (name, address) in self.pod_addresses.of_service(service) {
            let pod = pods.all.get(name);
            for port in ports.iter().filter(|port| pod.is_none() || down.contains(&(name.clone(), **port))) {
                if self.unlisted_port(SocketAddr::new(*address, *port)).is_some() {
                    continue;
                }
                let mut addresses = self.in_families(*address, Some(import));
                // The real address of a pod may also belong to a service that no policy rules out.
                let allowed = pod.filter(|_| pods.allows(&name.cluster, &self.context));
                addresses.extend(allowed.into_iter().flat_map(|pod| self.pod_ips(import, pod)));
                dead.extend(addresses.into_iter().map(|address| SocketAddr::new(address, *port)));
            }
        }
        dead
    }

    /// Returns the real address for a port of a local pod that its Service does not list. As under its name in
    /// `cluster.local`, such a pod is reachable at every port. Other clusters reach only the ports that are exported.
    pub(crate) fn unlisted_port(&self, to: SocketAddr) -> Option<SocketAddr> {
        let (service, name) = self.pod_with_address(to.ip())?;
        let listed = self.summary(service)?.import.as_ref()?.port_at_pod(PortProtocol::Tcp, to.port());
        if name.cluster != self.context.common.cluster || listed.is_some_and(|port| port.leads_to(&name.cluster)) {
            return None;
        }
        let state = self.service(service)?;
        let pods = state.pods.as_ref().filter(|pods| pods.allows(&name.cluster, &self.context))?;
        Some(SocketAddr::new(*pods.all.get(name)?.addresses.first()?, to.port()))
    }
}
