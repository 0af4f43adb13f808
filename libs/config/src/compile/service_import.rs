//! A service as this cluster imports it: the content of its ServiceImport and EndpointSlices, and of its DNS records.

use std::{collections::BTreeMap, net::IpAddr, sync::Arc};

use isthmus_mesh::{
    mcs::{PortProtocol, ServicePort, ServiceProperties, merge::Conflict},
    model::Pod,
    name::{ClusterName, ServiceName},
    persistent_map::PersistentMap,
};
use serde::{Deserialize, Serialize};

/// All imports. One that did not change since the previous compilation is the same allocation.
pub type Imports = PersistentMap<ServiceName, Arc<ServiceImport>>;

/// The merged exports of a service, the export of the local cluster included.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceImport {
    /// The properties. The ports include those that the mesh does not carry.
    pub properties: ServiceProperties,
    /// The addresses that sidecars know, one for each IP family in the order of the families. Empty if it is headless.
    pub clusterset_ips: Vec<IpAddr>,
    /// The cluster IPs of the cluster proxy's Service for it. Empty until that Service exists.
    pub proxy_ips: Vec<IpAddr>,
    /// The exporting clusters.
    pub clusters: BTreeMap<ClusterName, ExportingCluster>,
    /// Its ready pods in the order of their names, if it is headless.
    pub pods: Vec<Pod>,
    /// The differences between the exports.
    pub conflicts: Vec<Conflict>,
}

/// A cluster that exports a service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExportingCluster {
    /// The ports of the import that lead to it.
    pub ports: Vec<ServicePort>,
    /// True if it has an endpoint that accepts connections.
    pub is_ready: bool,
}

impl ServiceImport {
    /// Returns the ports that the mesh carries.
    pub fn carried_ports(&self) -> impl Iterator<Item = &ServicePort> {
        self.properties.ports.iter().filter(|port| port.protocol != PortProtocol::Sctp)
    }

    /// Returns true if the cluster proxy, where it runs, needs a Service for the import as a whole.
    #[must_use]
    pub fn needs_proxy_service(&self) -> bool {
        !self.properties.headless && self.carried_ports().next().is_some()
    }

    /// Returns true if the cluster proxy, where it runs, needs a Service for a pod. The address of a local pod works
    /// without it. A pod without a hostname keeps its own address, as the API demands for the name of the service.
    #[must_use]
    pub fn pod_needs_proxy_service(&self, pod: &Pod, local_cluster: &ClusterName) -> bool {
        pod.has_hostname && pod.name.cluster != *local_cluster && self.carried_ports().next().is_some()
    }

    /// Returns `spec.ips`, with which the cluster's DNS answers too. With a cluster proxy it is empty until the proxy's
    /// Service exists, because clients would keep an address that only sidecars can route.
    #[must_use]
    pub fn ips(&self, has_cluster_proxy: bool) -> &[IpAddr] {
        if has_cluster_proxy && self.needs_proxy_service() { &self.proxy_ips } else { &self.clusterset_ips }
    }

    /// Returns the addresses of a pod in the EndpointSlices and in the cluster's DNS. With a cluster proxy there are none
    /// until the proxy's Service exists, because the pod's own address may be that of another pod here.
    #[must_use]
    pub fn pod_ips<'a>(&self, pod: &'a Pod, local_cluster: &ClusterName, has_cluster_proxy: bool) -> &'a [IpAddr] {
        if has_cluster_proxy && self.pod_needs_proxy_service(pod, local_cluster) {
            &pod.proxy_ips
        } else {
            &pod.addresses
        }
    }
}
