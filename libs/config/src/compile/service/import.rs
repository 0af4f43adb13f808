//! Merges the exports of a service from all clusters, and derives what proxies, DNS and the API server get of it.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, btree_map::Entry},
    net::{IpAddr, Ipv4Addr},
};

use isthmus_mesh::{
    clusterset_ip,
    mcs::{
        ExportDetails, ExportedPod, IpFamily, MAX_PODS, PodName, PortProtocol, ServicePort,
        merge::{ClusterExport, Conflict, Merged, merge},
    },
    model::{Endpoints, Import, ImportPort, Pod, Pods, Resource, cluster_proxy::Listeners},
    name::{ClusterName, ServiceName},
    statement::{Consumers, Export, Port, Protocol},
};

use super::{export::LocalExport, export_limits};
use crate::{
    compile::{
        ExportingCluster, ServiceImport,
        inputs::{located::Located, remote::Exported},
    },
    resource::{Body, proxy_service::ProxyService},
};

/// The exports of a service that this cluster imports.
#[derive(Clone, Copy)]
pub(crate) struct Exports<'a> {
    pub(crate) local_cluster: &'a ClusterName,
    pub(crate) local: Option<&'a LocalExport>,
    pub(crate) remote: &'a [Exported<'a>],
}

impl Exports<'_> {
    /// Merges them. `None`: there are none.
    pub(crate) fn merge(&self) -> Option<Merged> {
        let remote: Vec<_> = self.remote.iter().map(|exported| details_of(exported.export)).collect();
        let remote = self.remote.iter().zip(&remote).map(|(exported, details)| ClusterExport {
            cluster: exported.cluster,
            details,
            is_complete: exported.export.details.is_some(),
        });
        let cluster = self.local_cluster;
        let local = self.local.map(|local| ClusterExport { cluster, details: &local.details, is_complete: true });
        let exports: Vec<_> = remote.chain(local).collect();
        (!exports.is_empty()).then(|| merge(&exports))
    }

    /// Returns the TCP ports of an import that other clusters export, each as the oldest of their exports declares it.
    pub(crate) fn tcp_ports(&self, merged: &Merged) -> Vec<Port> {
        let mut exports: Vec<_> = self.remote.iter().collect();
        // This is the order of `merge`: an export without details comes first.
        exports.sort_by_key(|one| (one.export.details.as_ref().map(|details| details.created_ms), one.cluster));
        let mut published = HashMap::new();
        for port in exports.iter().flat_map(|exported| &exported.export.ports) {
            published.entry(port.port).or_insert(port);
        }
        let tcp = merged.properties.ports.iter().filter(|port| port.protocol == PortProtocol::Tcp);
        tcp.filter_map(|port| published.get(&port.port).copied().cloned()).collect()
    }

    /// Returns the ready pods of all clusters.
    fn pods(&self) -> BTreeMap<PodName, ExportedPod> {
        let local = self.local.into_iter().flat_map(|local| local.pods.values());
        let local = local.map(|pod| (self.local_cluster, pod.clone()));
        let remote = self.remote.iter().filter(|exported| !exported.remote.stale).flat_map(|exported| {
            let pods = exported.summaries().flat_map(|summary| &summary.pods).take(MAX_PODS);
            pods.filter_map(export_limits::remote_pod).map(|pod| (exported.cluster, pod))
        });
        let mut all: Vec<_> = local.chain(remote).collect();
        all.sort_by(|(_, one), (_, other)| one.id.cmp(&other.id));
        let mut pods = BTreeMap::new();
        for (cluster, pod) in all {
            let Some(hostname) = pod.label() else { continue };
            match pods.entry(PodName { cluster: cluster.clone(), hostname }) {
                Entry::Vacant(entry) => drop(entry.insert(pod)),
                // EndpointSlices list a dual-stack endpoint once for each family, so one name may come twice.
                Entry::Occupied(mut entry) => add_families(&mut entry.get_mut().addresses, &pod.addresses),
            }
        }
        pods
    }

    fn clusters(&self, merged: &Merged, endpoints: &Endpoints) -> BTreeMap<ClusterName, ExportingCluster> {
        let has_usable_group = |cluster| endpoints.remote.get(cluster).into_iter().flatten().any(|it| it.usable > 0);
        let remote = self.remote.iter().map(|exported| (exported.cluster, has_usable_group(exported.cluster)));
        let has_usable_endpoint = endpoints.local.iter().any(|endpoint| endpoint.state.is_usable());
        let local = self.local.map(|_| (self.local_cluster, has_usable_endpoint));
        let exporting = |(cluster, is_ready): (&ClusterName, bool)| {
            let ports = merged.properties.ports.iter().zip(&merged.port_clusters);
            let ports = ports.filter(|(_, clusters)| clusters.contains(cluster)).map(|(port, _)| port.clone());
            let mut exporting = ExportingCluster { ports: Vec::with_capacity(merged.port_clusters.len()), is_ready };
            exporting.ports.extend(ports);
            (cluster.clone(), exporting)
        };
        remote.chain(local).map(exporting).collect()
    }

    /// Builds the import. `endpoints` has all local endpoints, and `objects` may have Services of the cluster proxy.
    pub(crate) fn import(
        &self,
        merged: &Merged,
        endpoints: &Endpoints,
        clusterset_ip: Option<Ipv4Addr>,
        objects: &[Located],
    ) -> ServiceImport {
        let properties = merged.properties.clone();
        let proxy_services: HashMap<_, _> = proxy_services(objects).map(|one| (one.pod.as_ref(), one)).collect();
        let proxy_ips = |pod: Option<&PodName>| {
            proxy_services
                .get(&pod)
                .map(|one| of_families(one.addresses(), &properties.ip_families))
                .unwrap_or_default()
        };
        let pod = |(name, pod): (PodName, ExportedPod)| Pod {
            proxy_ips: proxy_ips(Some(&name)),
            has_hostname: pod.hostname.is_some(),
            unready: pod.unready,
            id: pod.id,
            addresses: pod.addresses,
            name,
        };
        let in_families = |address| clusterset_ip::in_families(address, &properties.ip_families);
        let clusters = self.clusters(merged, endpoints);
        let conflicts = merged.conflicts.clone();
        if properties.headless {
            let pods = self.pods().into_iter().map(pod).collect();
            return ServiceImport { clusterset_ips: vec![], proxy_ips: vec![], pods, clusters, conflicts, properties };
        }
        ServiceImport {
            clusterset_ips: clusterset_ip.map(in_families).unwrap_or_default(),
            proxy_ips: proxy_ips(None),
            pods: vec![],
            clusters,
            conflicts,
            properties,
        }
    }
}

/// Adds the addresses of the families that `addresses` lacks.
fn add_families(addresses: &mut Vec<IpAddr>, others: &[IpAddr]) {
    for other in others {
        if addresses.iter().all(|address| IpFamily::of(*address) != IpFamily::of(*other)) {
            addresses.push(*other);
        }
    }
}

/// Returns the details of another cluster's export within the limits, or what an earlier release says in their place.
fn details_of(export: &Export) -> ExportDetails {
    let merged = |published: &ExportDetails| ExportDetails {
        created_ms: published.created_ms,
        properties: published.properties.clone(),
        ..ExportDetails::default()
    };
    let mut details = export.details.as_deref().map(merged).unwrap_or_default();
    // Gateways, sidecars and earlier releases go by `Export::ports`, so that list decides which TCP ports exist.
    let mut undescribed: BTreeSet<_> = export.ports.iter().map(|port| port.port).collect();
    let ports = &mut details.properties.ports;
    ports.retain(|port| port.protocol != PortProtocol::Tcp || undescribed.remove(&port.port));
    ports.extend(export.ports.iter().filter(|port| undescribed.remove(&port.port)).map(service_port));
    // The exporter has reported what is left out.
    export_limits::enforce(&mut details.properties);
    details
}

fn service_port(port: &Port) -> ServicePort {
    let app_protocol = match port.protocol {
        Protocol::Http => Some("http"),
        Protocol::Http2 | Protocol::Grpc => Some("kubernetes.io/h2c"),
        Protocol::Tcp | Protocol::Tls | Protocol::Detect => None,
    };
    let app_protocol = app_protocol.map(String::from);
    ServicePort { name: port.name.clone(), port: port.port, app_protocol, ..ServicePort::default() }
}

/// Returns the addresses of the import's families, in their order. If the cluster has none of those families, its own
/// addresses serve as well, because the proxy connects to endpoints of any family.
fn of_families(addresses: Vec<IpAddr>, families: &[IpFamily]) -> Vec<IpAddr> {
    let of_family = |family: &IpFamily| addresses.iter().find(|address| IpFamily::of(**address) == *family).copied();
    let selected: Vec<_> = families.iter().filter_map(of_family).collect();
    if selected.is_empty() { addresses } else { selected }
}

fn proxy_services(objects: &[Located]) -> impl Iterator<Item = &ProxyService> {
    objects.iter().filter_map(|located| match &located.object.body {
        Body::ProxyService(service) => Some(&**service),
        _ => None,
    })
}

/// Returns the conflicts that the local export has in any cluster. `all` has the exports of the other clusters, also
/// those that this cluster does not import: a third cluster may import both.
/// `merged` is the result of the `imported` exports.
pub(crate) fn conflicts_of(imported: Exports<'_>, merged: &Merged, mut all: Vec<Exported<'_>>) -> Vec<Conflict> {
    let Exports { local_cluster, local: Some(local), remote } = imported else { return vec![] };
    all.retain(|other| match (&local.consumers, &other.export.consumers) {
        (Consumers::Clusters(own), theirs) => {
            // An exporter imports its own export.
            theirs.include(local_cluster) || own.iter().any(|one| one == other.cluster || theirs.include(one))
        }
        (Consumers::All, _) => true,
    });
    if all.iter().map(|one| one.cluster).eq(remote.iter().map(|one| one.cluster)) {
        return merged.conflicts.clone();
    }
    let exports = Exports { local_cluster, local: Some(local), remote: &all };
    exports.merge().map(|merged| merged.conflicts).unwrap_or_default()
}

/// Returns the resources of an import for the feed. `local_ports` has the TCP ports of the local Service, if there is one.
pub(crate) fn resources(
    name: &ServiceName,
    import: &ServiceImport,
    merged: &Merged,
    local_ports: Option<&[Port]>,
    objects: &[Located],
) -> Vec<Resource> {
    let mut resources =
        Vec::from_iter(for_proxies(name, import, merged, local_ports).map(Box::new).map(Resource::Import));
    if import.properties.headless {
        resources.push(Resource::Pods(Pods { service: name.clone(), pods: import.pods.clone() }));
    }
    let listeners: Vec<_> = proxy_services(objects).flat_map(ProxyService::listeners).collect();
    if !listeners.is_empty() {
        resources.push(Resource::ClusterProxyListeners(Listeners { service: name.clone(), listeners }));
    }
    resources
}

/// Returns `None` if the service says it all. Every sidecar gets this resource, so it exists only where it is needed.
fn for_proxies(
    name: &ServiceName,
    import: &ServiceImport,
    merged: &Merged,
    local_ports: Option<&[Port]>,
) -> Option<Import> {
    let all = import.properties.ports.iter().zip(&merged.port_clusters);
    let carried = all.filter(|(port, _)| port.protocol != PortProtocol::Sctp).map(|(port, clusters)| ImportPort {
        port: ServicePort { app_protocol: None, ..port.clone() },
        clusters: (clusters.len() < import.clusters.len()).then(|| clusters.clone()),
    });
    let ports: Vec<_> = carried.collect();
    let tcp = ports.iter().filter(|one| one.port.protocol == PortProtocol::Tcp);
    let imported: BTreeSet<_> = tcp.map(|one| one.port.port).collect();
    let local = local_ports.map_or_else(|| imported.clone(), |ports| ports.iter().map(|port| port.port).collect());
    let has_ipv6 = import.properties.ip_families.contains(&IpFamily::V6);
    let is_needed = import.properties.headless
        || has_ipv6
        || !import.proxy_ips.is_empty()
        || local != imported
        || ports.iter().any(|one| one.clusters.is_some() || one.port.protocol == PortProtocol::Udp);
    is_needed.then(|| Import {
        service: name.clone(),
        headless: import.properties.headless,
        has_ipv6,
        proxy_ips: import.proxy_ips.clone(),
        ports,
        remote_only_ports: &imported - &local,
    })
}
