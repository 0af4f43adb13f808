//! The names for pods without a sidecar. They resolve to what the ServiceImports and their EndpointSlices say.

use std::net::IpAddr;

use isthmus_config::compile::{Imports, Resources, ServiceImport};
use isthmus_mesh::{
    clusterset_ip,
    family::Families,
    mcs::{PodName, ServicePort},
    model::{Pod, Resource},
    name::{ClusterName, HostScope, ServiceName},
};
use isthmus_runtime::dns::{Host, PodHost, PodLookup, Port, Services, Target};

pub(super) struct ImportedServices {
    pub(super) imports: Imports,
    pub(super) local_cluster: ClusterName,
    pub(super) has_cluster_proxy: bool,
    /// `None`: no pod is in the mesh.
    pub(super) families: Option<Families>,
}

/// Returns the families of the cluster's pod network, which any pod of the mesh shows.
pub(super) fn families_of_pods(resources: &Resources) -> Option<Families> {
    let (_, resource) = resources.with_prefix("workload/").next()?;
    let Resource::Workload(pod) = resource.as_ref() else { return None };
    Some(Families::of(pod.address.ip(), pod.second_address))
}

/// Returns the addresses for the pods of this cluster. Only with a single stack can an import have a family that they lack.
fn in_families(addresses: &[IpAddr], families: Option<Families>) -> Vec<IpAddr> {
    let Some(families) = families.filter(|families| !families.is_dual_stack()) else { return addresses.to_vec() };
    match addresses.iter().copied().find(|address| clusterset_ip::is_virtual(*address)).map(clusterset_ip::to_ipv4) {
        Some(IpAddr::V4(address)) => clusterset_ip::in_families(address, families.of_virtual_address(false)),
        _ => families.select(addresses.to_vec()),
    }
}

impl ImportedServices {
    fn pod_host(&self, import: &ServiceImport, pod: &Pod) -> PodHost {
        let addresses = in_families(import.pod_ips(pod, &self.local_cluster, self.has_cluster_proxy), self.families);
        PodHost { name: pod.name.clone(), addresses }
    }
}

fn pod_ports(import: &ServiceImport) -> Vec<Port> {
    let exporters = |port: &ServicePort| {
        let clusters = import.clusters.iter().filter(|(_, cluster)| cluster.ports.contains(port));
        clusters.map(|(name, _)| name.clone()).collect()
    };
    import.carried_ports().map(|port| Port::of_pod(port, Some(exporters(port)))).collect()
}

impl Services for ImportedServices {
    fn host(&self, service: &ServiceName, scope: HostScope) -> Option<Host> {
        let import = self.imports.get(service).filter(|_| scope == HostScope::ClusterSet)?;
        if !import.properties.headless {
            let target = Target::Addresses(in_families(import.ips(self.has_cluster_proxy), self.families));
            return Some(Host { target, ports: import.carried_ports().map(Port::of_service).collect() });
        }
        let mut pods: Vec<_> = import.pods.iter().map(|pod| self.pod_host(import, pod)).collect();
        // Most clients take the first address.
        fastrand::shuffle(&mut pods);
        pods.sort_by_key(|pod| pod.name.cluster != self.local_cluster);
        Some(Host { target: Target::Pods(pods), ports: pod_ports(import) })
    }

    fn has_namespace(&self, namespace: &str, scope: HostScope) -> bool {
        // No name of a service sorts before "0".
        let Ok(first) = ServiceName::new(namespace, "0") else { return false };
        let next = self.imports.slots_from(&first).next();
        scope == HostScope::ClusterSet && next.is_some_and(|(name, _)| name.namespace() == namespace)
    }

    fn pod(&self, service: &ServiceName, name: &PodName) -> PodLookup {
        let found = || {
            let import = self.imports.get(service)?;
            let pod = import.pods.get(import.pods.binary_search_by(|pod| pod.name.cmp(name)).ok()?)?;
            Some(PodLookup::Found(self.pod_host(import, pod), pod_ports(import)))
        };
        found().unwrap_or(PodLookup::Missing)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_with_one_family_gets_its_own_form_of_every_import() {
        let [ipv4, ipv6, virtual_ipv4, virtual_ipv6] =
            ["10.0.0.1", "fd00::1", "242.0.0.1", "fd49:7374:686d::f200:1"].map(|text| text.parse::<IpAddr>().unwrap());
        assert_eq!(in_families(&[virtual_ipv4], Some(Families::of(ipv6, None))), [virtual_ipv6]);
        assert_eq!(in_families(&[virtual_ipv6], Some(Families::of(ipv4, None))), [virtual_ipv4]);
        assert_eq!(in_families(&[virtual_ipv6], Some(Families::of(ipv4, [ipv6]))), [virtual_ipv6]);
        assert_eq!(in_families(&[ipv4, ipv6], Some(Families::of(ipv6, None))), [ipv6]);
    }
}
