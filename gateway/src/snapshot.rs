//! The configuration of a gateway: the resources of the feed that it needs, as one immutable snapshot that readers get
//! without waiting.

mod udp_endpoints;

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::Arc,
};

use arc_swap::ArcSwap;
use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use isthmus_mesh::{
    model::{
        Endpoint, Endpoints, RemoteCluster, Resource, Service, Splits, UdpTargets, Workload,
        cluster_proxy::{Replicas, ServedEndpoints},
    },
    name::{ClusterName, ServiceName, TrustDomain},
    persistent_map::PersistentMap,
    statement::Consumers,
};
use isthmus_runtime::feed::Update;
use parking_lot::Mutex;
use tokio::sync::watch;

pub use self::udp_endpoints::UdpEndpoints;

/// The configuration in force.
#[derive(Clone, Debug, Default)]
pub struct Snapshot {
    /// The zone of the gateway's node.
    pub node_zone: Option<Arc<str>>,
    /// The remote clusters.
    pub clusters: BTreeMap<ClusterName, Arc<RemoteCluster>>,
    /// The services. `exported` names the clusters that may use a service. Of a service that is not exported only the port
    /// numbers count, and those with the same numbers may share one value.
    pub services: PersistentMap<ServiceName, Arc<Service>>,
    /// The endpoints of each service in this cluster.
    pub endpoints: PersistentMap<ServiceName, Arc<Endpoints>>,
    /// The endpoints without a sidecar of each exported service, if the cluster has a cluster proxy.
    pub served_endpoints: PersistentMap<ServiceName, Arc<ServedEndpoints>>,
    /// The pods with a proxy, by their keys in the feed.
    pub workloads: PersistentMap<Arc<str>, Arc<Workload>>,
    /// The usable replicas of the cluster proxy.
    pub proxy_replicas: Arc<[SocketAddr]>,
    /// The UDP ports of each exported service that has any.
    pub udp_targets: PersistentMap<ServiceName, Arc<UdpTargets>>,
    /// The splits of each service whose route a rollout manages.
    pub splits: PersistentMap<ServiceName, Arc<Splits>>,
    /// The clusters that must not give transit to connections to a service.
    pub transit_exclusions: PersistentMap<ServiceName, Arc<BTreeSet<ClusterName>>>,
}

impl Snapshot {
    /// Returns the remote cluster that has this trust domain.
    #[must_use]
    pub fn cluster_of(&self, domain: &TrustDomain) -> Option<&Arc<RemoteCluster>> {
        self.clusters.values().find(|cluster| cluster.trust_domain == *domain)
    }

    /// Returns true if a cluster may use a service.
    #[must_use]
    pub fn exports(&self, service: &ServiceName, to: &ClusterName) -> bool {
        self.consumers(service).is_some_and(|consumers| consumers.include(to))
    }

    /// Returns true if the constraints of a service let its connections pass through the cluster `via`.
    #[must_use]
    pub fn allows_transit(&self, service: &ServiceName, via: &ClusterName) -> bool {
        // A sidecar may learn of a service first. Its exclusions arrive here together with it.
        self.services.get(service).is_some()
            && self.transit_exclusions.get(service).is_none_or(|excluded| !excluded.contains(via))
    }

    /// Returns true unless the constraints of a service rule out this cluster as its destination.
    pub(crate) fn allows_destination(&self, service: &ServiceName, cluster: &ClusterName) -> bool {
        self.transit_exclusions.get(service).is_none_or(|excluded| !excluded.contains(cluster))
    }

    /// Returns the endpoints of a service in this cluster, with and without a sidecar.
    pub fn local_endpoints<'a>(&'a self, service: &ServiceName) -> impl Iterator<Item = &'a Endpoint> + use<'a> {
        let with_sidecar = self.endpoints.get(service).into_iter().flat_map(|all| &all.local);
        with_sidecar.chain(self.served_endpoints.get(service).into_iter().flat_map(|served| &served.endpoints))
    }

    /// Returns the application's port for a port of a service, if the endpoint accepts mutual TLS there.
    pub(crate) fn port_with_mtls(&self, endpoint: &Endpoint, port: u16) -> Option<u16> {
        let workload = self.workloads.get(Workload::key(endpoint.identity.namespace(), &endpoint.id).as_str())?;
        endpoint
            .targets
            .get(&port)
            .copied()
            .filter(|target| endpoint.has_sidecar() && workload.accepts_mtls_at(*target))
    }

    fn udp_endpoints(&self, service: &ServiceName) -> UdpEndpoints {
        UdpEndpoints::new(self.local_endpoints(service), self.udp_targets.get(service).cloned())
    }

    fn has_same_udp_endpoints(&self, other: &Self, service: &ServiceName) -> bool {
        fn is_same<T>(one: Option<&Arc<T>>, other: Option<&Arc<T>>) -> bool {
            one.map(Arc::as_ptr) == other.map(Arc::as_ptr)
        }
        is_same(self.endpoints.get(service), other.endpoints.get(service))
            && is_same(self.served_endpoints.get(service), other.served_endpoints.get(service))
            && is_same(self.udp_targets.get(service), other.udp_targets.get(service))
    }

    fn has_same_gateways(&self, other: &Self) -> bool {
        let mut pairs = self.clusters.values().zip(other.clusters.values());
        self.clusters.keys().eq(other.clusters.keys())
            && pairs.all(|(one, other)| one.trust_domain == other.trust_domain && one.gateways == other.gateways)
    }

    fn consumers(&self, service: &ServiceName) -> Option<&Consumers> {
        self.services.get(service)?.exported.as_ref()
    }
}

/// Holds the current snapshot. Clones share it.
#[derive(Clone, Debug)]
pub struct SnapshotStore(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    current: ArcSwap<Snapshot>,
    changes: watch::Sender<u64>,
    cluster_changes: watch::Sender<()>,
    /// Exports or exclusions from transit changed. Open streams wait for this, so it is left alone when only endpoints do.
    permission_changes: watch::Sender<()>,
    heartbeat: watch::Sender<Bytes>,
    /// The services that have open UDP flows.
    udp_watchers: Mutex<BTreeMap<ServiceName, watch::Sender<UdpEndpoints>>>,
}

impl Default for SnapshotStore {
    fn default() -> Self {
        let current = ArcSwap::from_pointee(Snapshot::default());
        let changes = watch::Sender::new(0);
        Self(Arc::new(Inner {
            current,
            changes,
            cluster_changes: watch::Sender::default(),
            permission_changes: watch::Sender::default(),
            heartbeat: watch::Sender::default(),
            udp_watchers: Mutex::default(),
        }))
    }
}

impl SnapshotStore {
    /// Returns the current snapshot.
    #[must_use]
    pub fn current(&self) -> Arc<Snapshot> {
        self.0.current.load_full()
    }

    /// Returns a receiver that wakes at each change of the snapshot.
    #[must_use]
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.0.changes.subscribe()
    }

    /// Returns a receiver that wakes when a cluster comes or goes, or changes its addresses or its trust domain.
    pub(crate) fn cluster_changes(&self) -> watch::Receiver<()> {
        self.0.cluster_changes.subscribe()
    }

    /// Ends when a service is not exported to a cluster.
    pub async fn export_withdrawn(&self, service: &ServiceName, from: &ClusterName) {
        let mut changes = self.0.permission_changes.subscribe();
        while self.current().exports(service, from) && changes.changed().await.is_ok() {}
    }

    /// Ends when the constraints of a service rule out the cluster that serves it.
    pub async fn destination_forbidden(&self, service: &ServiceName, cluster: &ClusterName) {
        let mut changes = self.0.permission_changes.subscribe();
        while self.current().allows_destination(service, cluster) && changes.changed().await.is_ok() {}
    }

    /// Ends when connections to a service must not pass through the cluster `via`.
    pub async fn transit_forbidden(&self, service: &ServiceName, via: &ClusterName) {
        let mut changes = self.0.permission_changes.subscribe();
        while self.current().allows_transit(service, via) && changes.changed().await.is_ok() {}
    }

    /// Returns a receiver that wakes when the endpoints or the UDP ports of one service change.
    #[must_use]
    pub fn watch_udp_endpoints(&self, service: &ServiceName) -> watch::Receiver<UdpEndpoints> {
        let mut watchers = self.0.udp_watchers.lock();
        let watcher = watchers.entry(service.clone());
        watcher.or_insert_with(|| watch::Sender::new(self.current().udp_endpoints(service))).subscribe()
    }

    /// Returns a receiver of the local cluster's heartbeat, as `SignedStatement` bytes. It is empty until the first one
    /// arrives.
    #[must_use]
    pub fn heartbeat(&self) -> watch::Receiver<Bytes> {
        self.0.heartbeat.subscribe()
    }

    /// Applies an update of the feed, and acknowledges it.
    pub fn apply_update(&self, update: Update) {
        let upserts = update.upserts.into_iter().map(|upsert| upsert.resource);
        update.ack.refuse(self.apply(upserts, &update.removals));
    }

    /// Adds, replaces and removes resources. Returns the keys that were refused, with the reason. There must be one
    /// writer only.
    pub fn apply(&self, upserts: impl IntoIterator<Item = Resource>, removals: &[String]) -> Vec<(String, String)> {
        // Most updates are heartbeats and failover decisions, for which nothing is copied.
        let current = self.current();
        let mut next = Cow::Borrowed(&*current);
        let mut changed = false;
        let mut refused = Vec::new();
        let mut unexported = BTreeMap::<Vec<u16>, Arc<Service>>::new();
        for resource in upserts {
            match resource {
                Resource::Cluster(cluster) => {
                    drop(next.to_mut().clusters.insert(cluster.name.clone(), Arc::new(cluster)))
                }
                // These are nearly all services of a large mesh, and most of them have the same few ports.
                Resource::Service(service) if service.exported.is_none() => {
                    let name = service.name.clone();
                    let ports = service.all_ports().map(|port| port.port).collect();
                    let shared = unexported.entry(ports).or_insert_with(|| Arc::new(service));
                    next.to_mut().services.insert(name, Arc::clone(shared));
                }
                Resource::Service(service) => {
                    drop(next.to_mut().services.insert(service.name.clone(), Arc::new(service)))
                }
                Resource::Endpoints(mut all) => {
                    // Those of other clusters are most of a large mesh, and a gateway connects to none of them.
                    all.remote.clear();
                    if next.endpoints.get(&all.service).map_or(all.local.is_empty(), |known| **known == all) {
                        continue;
                    }
                    next.to_mut().endpoints.insert(all.service.clone(), Arc::new(all));
                }
                Resource::ClusterProxyEndpoints(served) => {
                    drop(next.to_mut().served_endpoints.insert(served.service.clone(), Arc::new(served)))
                }
                Resource::Workload(workload) => {
                    let key = Workload::key(workload.identity.namespace(), &workload.id);
                    next.to_mut().workloads.insert(key.into(), Arc::from(workload));
                }
                Resource::ClusterProxyReplicas(replicas) => next.to_mut().proxy_replicas = replicas.addresses.into(),
                Resource::UdpTargets(targets) => {
                    drop(next.to_mut().udp_targets.insert(targets.service.clone(), Arc::new(targets)))
                }
                Resource::Splits(splits) => drop(next.to_mut().splits.insert(splits.service.clone(), Arc::new(splits))),
                Resource::TransitExclusion(exclusion) => {
                    drop(next.to_mut().transit_exclusions.insert(exclusion.service, Arc::new(exclusion.clusters)))
                }
                Resource::Node(node) if !node.locality.zone.is_empty() => {
                    next.to_mut().node_zone = Some(node.locality.zone.into());
                }
                Resource::Heartbeat { ref statement } => {
                    match STANDARD.decode(statement) {
                        Ok(bytes) => drop(self.0.heartbeat.send_replace(bytes.into())),
                        Err(error) => refused.push((resource.key(), format!("not base64: {error}"))),
                    }
                    continue;
                }
                _ => continue,
            }
            changed = true;
        }
        for key in removals {
            changed |= remove(next.to_mut(), key);
        }
        if changed {
            self.replace(&current, &Arc::new(next.into_owned()));
        }
        refused
    }

    fn replace(&self, old: &Snapshot, new: &Arc<Snapshot>) {
        // A flow subscribes under this lock, so it never selects an endpoint that its receiver does not know yet.
        let mut watchers = self.0.udp_watchers.lock();
        self.0.current.store(Arc::clone(new));
        watchers.retain(|_, watcher| !watcher.is_closed());
        for (service, watcher) in watchers.iter().filter(|(service, _)| !new.has_same_udp_endpoints(old, service)) {
            watcher.send_replace(new.udp_endpoints(service));
        }
        drop(watchers);
        self.0.changes.send_modify(|count| *count += 1);
        if !new.has_same_gateways(old) {
            self.0.cluster_changes.send_replace(());
        }
        let mut changed = new.services.changes_since(&old.services, Arc::ptr_eq);
        let mut exclusions = new.transit_exclusions.changes_since(&old.transit_exclusions, Arc::ptr_eq);
        if changed.any(|(name, _)| old.consumers(name) != new.consumers(name)) || exclusions.next().is_some() {
            self.0.permission_changes.send_replace(());
        }
    }
}

fn remove(snapshot: &mut Snapshot, key: &str) -> bool {
    if key == Replicas::KEY {
        return !std::mem::take(&mut snapshot.proxy_replicas).is_empty();
    }
    if let Some(name) = key.strip_prefix(ServedEndpoints::KEY_PREFIX) {
        return name.parse().is_ok_and(|name: ServiceName| snapshot.served_endpoints.remove(&name).is_some());
    }
    let Some((kind, name)) = key.split_once('/') else { return false };
    match kind {
        "cluster" => name.parse().is_ok_and(|name: ClusterName| snapshot.clusters.remove(&name).is_some()),
        "service" => name.parse().is_ok_and(|name: ServiceName| snapshot.services.remove(&name).is_some()),
        "endpoints" => name.parse().is_ok_and(|name: ServiceName| snapshot.endpoints.remove(&name).is_some()),
        "transit" => name.parse().is_ok_and(|name: ServiceName| snapshot.transit_exclusions.remove(&name).is_some()),
        "split" => name.parse().is_ok_and(|name: ServiceName| snapshot.splits.remove(&name).is_some()),
        "workload" => snapshot.workloads.remove(key).is_some(),
        "udp" => name.parse().is_ok_and(|name: ServiceName| snapshot.udp_targets.remove(&name).is_some()),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use isthmus_mesh::{model::ClusterHealth, statement::GatewayAddresses};

    use super::*;

    fn west() -> RemoteCluster {
        RemoteCluster {
            name: "west".parse().unwrap(),
            region: "west".into(),
            trust_domain: "west.mesh.test".parse().unwrap(),
            gateways: GatewayAddresses::udp_and_tcp(vec!["127.2.3.1:15443".into()]),
            share: 1.0,
            health: ClusterHealth::Healthy,
            rtt_us: 0,
        }
    }

    fn service(name: &str, port: u16, exported: Option<Consumers>) -> Resource {
        let service = serde_json::json!({
            "kind": "service", "name": name, "global": false, "clusterset": true, "address_index": null,
            "ports": [{"port": port}], "exported": exported, "routes": [], "subsets": {},
            "policy": isthmus_mesh::model::TrafficPolicy::default(),
        });
        serde_json::from_value(service).unwrap()
    }

    #[test]
    fn services_that_are_not_exported_share_their_memory_and_keep_their_ports() {
        let table = SnapshotStore::default();
        let services =
            [("a/one", 80, None), ("a/two", 80, None), ("a/db", 5432, None), ("a/web", 80, Some(Consumers::All))];
        table.apply(services.map(|(name, port, exported)| service(name, port, exported)), &[]);
        let [one, two, db, web] = ["a/one", "a/two", "a/db", "a/web"].map(|name| name.parse::<ServiceName>().unwrap());
        let snapshot = table.current();
        assert!(Arc::ptr_eq(&snapshot.services[&one], &snapshot.services[&two]));
        assert_eq!(snapshot.services[&db].ports[0].port, 5432);
        assert!(snapshot.exports(&web, &west().name) && !snapshot.exports(&two, &west().name));
        table.apply([], &["service/a/one".into()]);
        let snapshot = table.current();
        assert!(snapshot.allows_transit(&two, &west().name) && !snapshot.allows_transit(&one, &west().name));
    }

    #[test]
    fn resources_are_added_and_removed_by_key_and_a_heartbeat_changes_no_snapshot() {
        let table = SnapshotStore::default();
        let mut changes = table.changes();
        assert!(table.apply([Resource::Cluster(west())], &[]).is_empty());
        assert!(changes.has_changed().unwrap());
        changes.mark_unchanged();
        let domain = "west.mesh.test".parse().unwrap();
        assert_eq!(table.current().cluster_of(&domain).unwrap().name.as_str(), "west");
        assert!(table.apply([Resource::Heartbeat { statement: "AQI=".into() }], &[]).is_empty());
        assert_eq!(&table.heartbeat().borrow()[..], [1, 2]);
        assert_eq!(table.apply([Resource::Heartbeat { statement: "?".into() }], &[]).len(), 1);
        assert!(!changes.has_changed().unwrap());
        table.apply([], &["cluster/west".into(), "nonsense".into()]);
        assert!(table.current().clusters.is_empty());
    }
}
