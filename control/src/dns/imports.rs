//! The names for pods without a sidecar. They resolve to what the ServiceImports and their EndpointSlices say.

use isthmus_config::compile::{Imports, ServiceImport};
use isthmus_mesh::{
    mcs::{PodName, ServicePort},
    model::Pod,
    name::{ClusterName, HostScope, ServiceName},
};
use isthmus_runtime::dns::{Host, PodHost, PodLookup, Port, Services, Target};

pub(super) struct ImportedServices {
    pub(super) imports: Imports,
    pub(super) local_cluster: ClusterName,
    pub(super) has_cluster_proxy: bool,
}

impl ImportedServices {
    fn pod_host(&self, import: &ServiceImport, pod: &Pod) -> PodHost {
        let addresses = import.pod_ips(pod, &self.local_cluster, self.has_cluster_proxy).to_vec();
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
            let target = Target::Addresses(import.ips(self.has_cluster_proxy).to_vec());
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
        let next = self.imports.range(first..).next();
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
