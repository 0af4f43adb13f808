//! What all workloads of a process know alike: the resources as control encoded them, and the addresses of services.
//! Control moves a ramp twice a second; such an update changes only the services that it is about.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use isthmus_mesh::{
    model::{
        ALL_CALLERS, Drained, Fences, Mesh, RemoteCluster, Resource,
        internal::{InboundPools, NamespacePools},
        istio,
    },
    name::{ClusterName, Locality, ServiceName},
    persistent_map::PersistentMap,
};
use isthmus_runtime::feed::{Body, Upsert, internal::FurtherResources};

use super::{
    Addressing,
    addresses::AddressIndex,
    entry::Entry,
    externals::Viewpoints,
    inputs::{Inputs, Kind, Parsed},
    istio::IstioPeers,
    pod_addresses::{PodAddresses, Range},
    services::Services,
    wholes::Wholes,
    workloads::Workloads,
};

/// One version of the catalog. Clones share almost everything.
#[derive(Clone, Default)]
pub(crate) struct Catalog {
    /// Counts the calls of [`CatalogBuilder::publish`].
    pub(super) version: u64,
    pub(super) mesh: Option<Mesh>,
    pub(super) services: Services,
    /// Those of Services. Each viewpoint has those of external hosts.
    pub(super) addresses: AddressIndex,
    /// The services that are hosts of ServiceEntries or ExternalNames.
    pub(super) external: PersistentMap<ServiceName, ()>,
    pub(super) viewpoints: Viewpoints,
    pub(super) workloads: Workloads,
    pub(super) wholes: Wholes,
    pub(super) istio: IstioPeers,
    /// Empty without traffic capture, where each workload has addresses of its own.
    pub(super) pod_addresses: PodAddresses,
    pub(super) clusters: Arc<BTreeMap<ClusterName, RemoteCluster>>,
    /// The locality of this node, if control knows it.
    pub(super) locality: Option<Locality>,
    /// The resources that belong to no service, by key.
    pub(super) others: PersistentMap<Arc<str>, Body>,
    pub(super) further: FurtherResources,
    /// The pools among them, which each new connection to the application looks at.
    pub(super) inbound_pools: Arc<BTreeMap<String, InboundPools>>,
    pub(super) synced: bool,
    pub(super) generation: u64,
}

/// What differs from the previous version.
#[derive(Default)]
pub(crate) struct Changes {
    pub(super) services: BTreeSet<ServiceName>,
    /// Clusters with another health or distance. They change every service that has endpoints there.
    pub(super) clusters: BTreeSet<ClusterName>,
    /// True if a Sidecar object changed.
    pub(super) sidecars: bool,
    /// True if names or addresses of Services changed.
    pub(super) names: bool,
}

/// Builds the versions of the catalog from the updates of the feed.
#[derive(Default)]
pub(crate) struct CatalogBuilder {
    catalog: Catalog,
    changes: Changes,
    pub(super) addressing: Addressing,
    /// The namespace of all workloads. `None`: they may be of any.
    pub(super) namespace: Option<Arc<str>>,
}

/// One update while it is applied.
#[derive(Default)]
struct Staged {
    /// The new resources of each changed service.
    services: BTreeMap<ServiceName, (Inputs, Parsed)>,
    /// True if more changed than where requests go.
    is_new_generation: bool,
}

impl CatalogBuilder {
    /// Creates the builder for the pods of a node.
    pub(crate) fn of_node() -> Self {
        Self { addressing: Addressing::Captured, ..Self::default() }
    }

    /// Applies an update that the next version will have. It costs nothing for the services that it is not about.
    pub(crate) fn stage(&mut self, upserts: Vec<Upsert>, removals: &[String], synced: bool) {
        let mut staged = Staged { is_new_generation: synced && !self.catalog.synced, ..Staged::default() };
        for Upsert { key, resource, body, .. } in upserts {
            self.set(&mut staged, key, Some((resource, body)));
        }
        for key in removals {
            self.set(&mut staged, key.as_str().into(), None);
        }
        self.catalog.synced |= synced;
        self.catalog.generation += u64::from(staged.is_new_generation);
        for (name, (inputs, parsed)) in staged.services {
            if self.entry(&name).is_none_or(|old| old.inputs != inputs) {
                self.replace(name, inputs, parsed);
            }
        }
    }

    /// Replaces the resources of further kinds in the next version.
    pub(crate) fn stage_further(&mut self, further: &FurtherResources) {
        if self.catalog.further == *further {
            return;
        }
        self.catalog.further = further.clone();
        let of_mesh = further.get::<NamespacePools>(None);
        let of_namespace = self.namespace.as_deref().and_then(|namespace| further.get(Some(namespace)));
        let pools: BTreeMap<_, _> = of_mesh.into_iter().chain(of_namespace).flat_map(|pools| pools.by_origin).collect();
        if pools != *self.catalog.inbound_pools {
            self.catalog.inbound_pools = Arc::new(pools);
            // It makes open connections look at their ports again.
            self.catalog.generation += 1;
        }
    }

    /// Returns the next version. Every view must follow each version.
    pub(crate) fn publish(&mut self) -> (Catalog, Changes) {
        self.catalog.version += 1;
        (self.catalog.clone(), std::mem::take(&mut self.changes))
    }

    fn entry(&self, name: &ServiceName) -> Option<&Arc<Entry>> {
        self.catalog.services.get(name.namespace(), name.name())
    }

    /// Replaces or removes a resource.
    fn set(&mut self, staged: &mut Staged, key: Arc<str>, new: Option<(Resource, Body)>) {
        if !is_used(&key, self.addressing) {
            return;
        }
        let Some((kind, name)) = self.service_of(&key) else { return self.set_other(staged, key, new) };
        let known = |name: &ServiceName| self.entry(name).map(|entry| entry.inputs.clone()).unwrap_or_default();
        let (inputs, parsed) = staged.services.entry(name).or_insert_with_key(|name| (known(name), Parsed::default()));
        let has_changed = inputs.set(kind, &key, new.as_ref().map(|(_, body)| body.clone()));
        let is_decision = matches!(kind, Kind::Failover | Kind::SpillRules | Kind::ConnectionRules);
        staged.is_new_generation |= has_changed && !is_decision;
        if let Some((resource, body)) = new.filter(|_| !is_decision) {
            parsed.add(body, resource);
        }
    }

    /// Returns the service that a resource belongs to, with the kind of the resource. Routing for callers of a namespace
    /// without a workload belongs to no service here.
    fn service_of(&self, key: &str) -> Option<(Kind, ServiceName)> {
        let (kind, name) = key.split_once('/')?;
        let (kind, name) = match kind {
            "service" => (Kind::Service, name),
            "endpoints" => (Kind::Endpoints, name),
            "unmeshed" => (Kind::Unmeshed, name),
            "terminating" => (Kind::Terminating, name),
            // The cluster proxy serves no such host, but has to know which of them need TLS.
            "external" if self.addressing == Addressing::ClusterProxy => return None,
            "external" => (Kind::External, name),
            "failover" => (Kind::Failover, name),
            "spill" => (Kind::SpillRules, name),
            "connections" => (Kind::ConnectionRules, name),
            "import" => (Kind::Import, name),
            "pods" => (Kind::Pods, name),
            "split" => (Kind::Splits, name),
            "udp" => (Kind::UdpTargets, name),
            "cluster-proxy" => match name.split_once('/')? {
                ("endpoints", name) => (Kind::Unmeshed, name),
                ("listeners", name) => (Kind::Listeners, name),
                _ => return None,
            },
            "caller-routing" => match name.split_once('/')? {
                (ALL_CALLERS, name) => (Kind::GeneralRouting, name),
                (callers, name) if self.namespace.as_deref().is_none_or(|own| own == callers) => {
                    (Kind::CallerRouting, name)
                }
                _ => return None,
            },
            _ => return None,
        };
        Some((kind, name.parse().ok()?))
    }

    /// Replaces or removes a resource that belongs to no service.
    fn set_other(&mut self, staged: &mut Staged, key: Arc<str>, new: Option<(Resource, Body)>) {
        if key.starts_with("workload/") {
            return self.catalog.workloads.set(key, new);
        }
        if key.starts_with(istio::KEY_PREFIX) && &*key != istio::Settings::KEY {
            return self.catalog.istio.set(key, new);
        }
        let known = self.catalog.others.get(&key);
        if known == new.as_ref().map(|(_, body)| body) {
            return;
        }
        let new_resource = new.as_ref().map(|(resource, _)| resource);
        match (key.split_once('/').map_or(&*key, |(kind, _)| kind), new_resource) {
            ("mesh", Some(Resource::Mesh(mesh))) => self.catalog.mesh = Some(mesh.clone()),
            ("mesh", _) => self.catalog.mesh = None,
            ("node", Some(Resource::Node(node))) => self.catalog.locality = Some(node.locality.clone()),
            ("node", _) => self.catalog.locality = None,
            ("sidecar", _) => self.changes.sidecars = true,
            ("cluster", cluster) => self.set_cluster(&key, cluster),
            _ => {}
        }
        staged.is_new_generation |=
            !key.starts_with("cluster/") && !key.starts_with("node/") && ![Drained::KEY, Fences::KEY].contains(&&*key);
        let others = &mut self.catalog.others;
        match new {
            Some((_, body)) => drop(others.insert(key, body)),
            None => drop(others.remove(&key)),
        }
    }

    fn set_cluster(&mut self, key: &str, new: Option<&Resource>) {
        let Some(name) = key.strip_prefix("cluster/").and_then(|name| name.parse::<ClusterName>().ok()) else { return };
        let clusters = Arc::make_mut(&mut self.catalog.clusters);
        // The fields that priorities depend on.
        let inputs = |cluster: &RemoteCluster| (cluster.health, cluster.rtt_us);
        let old = match new {
            Some(Resource::Cluster(cluster)) => clusters.insert(name.clone(), cluster.clone()),
            _ => clusters.remove(&name),
        };
        if old.as_ref().map(inputs) != clusters.get(&name).map(inputs) {
            self.changes.clusters.insert(name);
        }
    }

    /// Gives a service new resources, or removes it if there are none.
    fn replace(&mut self, name: ServiceName, inputs: Inputs, parsed: Parsed) {
        let Catalog { services, addresses, external, pod_addresses, wholes, .. } = &mut self.catalog;
        let old = services.get(name.namespace(), name.name()).map(Arc::as_ref);
        let entry = Entry::new(name.clone(), inputs, parsed, old);
        self.changes.names |=
            old.map_or(entry.exists(), |old| old.summary != entry.summary || old.exists() != entry.exists());
        addresses.replace(&name, old.map(|old| &old.summary), &entry.summary);
        wholes.replace(&name, old.map(|old| &old.inputs), &entry.inputs);
        let has_new_pods = old.and_then(|old| old.inputs.get(Kind::Pods)) != entry.inputs.get(Kind::Pods);
        if has_new_pods && self.addressing == Addressing::Captured {
            pod_addresses.update(&name, entry.inputs.pods().as_ref(), Range::Virtual);
        }
        if entry.inputs.is_external() {
            external.insert(name.clone(), ());
        } else {
            external.remove(&name);
        }
        if entry.inputs == Inputs::default() {
            services.remove(name.namespace(), name.name());
        } else {
            services.insert(Arc::new(entry));
        }
        self.changes.services.insert(name);
    }
}

/// Returns false for the resources that the cluster proxy must not follow. Of the endpoints without a sidecar it reaches
/// only those that control has checked, and a Sidecar object of the root namespace would hide imports from all its clients.
fn is_used(key: &str, addressing: Addressing) -> bool {
    addressing != Addressing::ClusterProxy || !["unmeshed/", "sidecar/"].iter().any(|kind| key.starts_with(kind))
}
