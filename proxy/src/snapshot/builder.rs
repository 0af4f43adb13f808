//! Builds snapshots from the updates of the feed. Control moves a ramp twice a second; such an update changes only the
//! services that it is about.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use isthmus_core::{
    model::{ALL_CALLERS, Endpoint, RemoteCluster, Resource, Sidecars},
    name::{ClusterName, Locality, ServiceName},
};
use isthmus_runtime::{
    config::Common,
    feed::{Body, Upsert},
};

use super::{
    Addressing, ServiceState, Snapshot,
    build::Context,
    entry::Entry,
    frontends::{self, FrontendIndex},
    inputs::{Inputs, Kind, Parsed, parse},
};

/// Builds snapshots.
pub(crate) struct Builder {
    snapshot: Snapshot,
    /// True if names or addresses have changed since the last snapshot.
    has_new_names: bool,
    /// The services that are hosts of ServiceEntries or ExternalNames.
    external: BTreeSet<ServiceName>,
    /// True if the way to call one of them has changed since the last snapshot.
    has_new_external: bool,
    /// The labels by which Sidecars and DestinationRules select the workload.
    labels: BTreeMap<String, String>,
    frontends: FrontendIndex,
}

/// What an update changes.
#[derive(Default)]
struct Changes {
    /// The new resources of each changed service.
    services: BTreeMap<ServiceName, (Inputs, Parsed)>,
    /// Clusters with another health or distance. They change every service that has endpoints there.
    clusters: BTreeSet<ClusterName>,
    /// True if the sidecar's own locality changed, on which all priorities depend.
    locality: bool,
    /// True if a Sidecar object changed.
    sidecars: bool,
    /// True if more changed than where requests go.
    generation: bool,
}

impl Snapshot {
    pub(crate) fn empty(common: Common, workers: usize) -> Self {
        let (mesh, services, addresses, others, synced, generation, names_version) = Default::default();
        let context = Arc::new(Context::new(common, workers));
        let (declared_ports, external_hosts, scope) = Default::default();
        Self {
            mesh,
            services,
            addresses,
            workloads: Default::default(),
            pod_addresses: Default::default(),
            frontends: Default::default(),
            declared_ports,
            external_hosts,
            routed_names: Arc::default(),
            scope,
            context,
            others,
            synced,
            generation,
            names_version,
        }
    }
}

impl Builder {
    pub(crate) fn new(common: Common, workers: usize) -> Self {
        Self {
            snapshot: Snapshot::empty(common, workers),
            has_new_names: false,
            external: BTreeSet::new(),
            has_new_external: false,
            labels: BTreeMap::new(),
            frontends: FrontendIndex::default(),
        }
    }

    /// Sets how clients name their destination.
    pub(crate) fn with_addressing(mut self, addressing: Addressing) -> Self {
        Arc::make_mut(&mut self.snapshot.context).addressing = addressing;
        self
    }

    /// Sets the labels by which Sidecar objects select the workload.
    pub(crate) fn selected_by(mut self, labels: &BTreeMap<String, String>) -> Self {
        Arc::make_mut(&mut self.snapshot.context).labels = Arc::new(labels.clone());
        Self { labels: labels.clone(), ..self }
    }

    /// Sets the namespace of the workload, whose routes and rules its requests follow.
    pub(crate) fn in_namespace(mut self, namespace: &str) -> Self {
        Arc::make_mut(&mut self.snapshot.context).namespace = namespace.into();
        self
    }

    /// Gives the hosts of ServiceEntries no automatic addresses.
    pub(crate) fn without_automatic_addresses(mut self) -> Self {
        Arc::make_mut(&mut self.snapshot.context).has_automatic_addresses = false;
        self
    }

    /// Sets how the workload finds itself among the endpoints of services.
    pub(crate) fn identified_by(mut self, is_own: impl Fn(&Endpoint) -> bool + Send + Sync + 'static) -> Self {
        Arc::make_mut(&mut self.snapshot.context).is_own = Arc::new(is_own);
        self
    }

    /// Applies an update of the feed and returns the new snapshot.
    pub(crate) fn apply(&mut self, upserts: Vec<Upsert>, removals: &[String], synced: bool) -> Snapshot {
        self.stage(upserts, removals, synced);
        if std::mem::take(&mut self.has_new_external) {
            self.snapshot.index_external(self.external.iter());
            self.snapshot.index_routed_names(self.external.iter());
        }
        if std::mem::take(&mut self.has_new_names) {
            self.snapshot.names_version += 1;
        }
        self.snapshot.clone()
    }

    /// Applies an update that a later snapshot will have. It costs nothing for the services that it is not about.
    pub(crate) fn stage(&mut self, upserts: Vec<Upsert>, removals: &[String], synced: bool) {
        let mut changes = Changes { generation: synced && !self.snapshot.synced, ..Changes::default() };
        let addressing = self.snapshot.context.addressing;
        for Upsert { key, resource, body, .. } in upserts.into_iter().filter(|upsert| is_used(&upsert.key, addressing))
        {
            match self.service_of(&key) {
                Some((kind, name)) => self.set(&mut changes, name, kind, Some((resource, body))),
                None => self.set_other(&mut changes, key, Some((resource, body))),
            }
        }
        for key in removals.iter().filter(|key| is_used(key, addressing)) {
            match self.service_of(key) {
                Some((kind, name)) => self.set(&mut changes, name, kind, None),
                None => self.set_other(&mut changes, key.as_str().into(), None),
            }
        }
        self.snapshot.synced |= synced;
        self.snapshot.generation += u64::from(changes.generation);
        self.rebuild(changes);
    }

    /// Drops the states of services that no request has used for long. Call it once a minute.
    pub(crate) fn release_unused(&self) {
        let is_kept = |name: &ServiceName| self.snapshot.entry(name).is_some_and(|entry| !entry.release_if_unused());
        self.snapshot.context.called.lock().retain(|name, _| is_kept(name));
    }

    /// Returns the service that a resource belongs to, with the kind of the resource. Routing for callers of other
    /// namespaces belongs to no service here.
    fn service_of(&self, key: &str) -> Option<(Kind, ServiceName)> {
        let (kind, name) = key.split_once('/')?;
        let (kind, name) = match kind {
            "service" => (Kind::Service, name),
            "endpoints" => (Kind::Endpoints, name),
            "unmeshed" => (Kind::Unmeshed, name),
            "terminating" => (Kind::Terminating, name),
            "external" => (Kind::External, name),
            "failover" => (Kind::Failover, name),
            "import" => (Kind::Import, name),
            "pods" => (Kind::Pods, name),
            "udp" => (Kind::UdpTargets, name),
            "cluster-proxy" => match name.split_once('/')? {
                ("endpoints", name) => (Kind::Unmeshed, name),
                ("listeners", name) => (Kind::Listeners, name),
                _ => return None,
            },
            "caller-routing" => match name.split_once('/')? {
                (ALL_CALLERS, name) => (Kind::GeneralRouting, name),
                (callers, name) if *callers == *self.snapshot.context.namespace => (Kind::CallerRouting, name),
                _ => return None,
            },
            _ => return None,
        };
        Some((kind, name.parse().ok()?))
    }

    /// Replaces or removes a resource of a service.
    fn set(&self, changes: &mut Changes, name: ServiceName, kind: Kind, new: Option<(Resource, Body)>) {
        let known =
            |name: &ServiceName| self.snapshot.entry(name).map(|entry| entry.inputs.clone()).unwrap_or_default();
        let (inputs, parsed) = changes.services.entry(name).or_insert_with_key(|name| (known(name), Parsed::default()));
        let body = new.as_ref().map(|(_, body)| body);
        changes.generation |= inputs.get(kind) != body && kind != Kind::Failover;
        inputs.set(kind, body.cloned());
        if let Some((resource, body)) = new.filter(|_| kind != Kind::Failover) {
            parsed.add(body, resource);
        }
    }

    /// Replaces or removes a resource that belongs to no service.
    fn set_other(&mut self, changes: &mut Changes, key: Arc<str>, new: Option<(Resource, Body)>) {
        if key.starts_with("workload/") {
            return self.snapshot.workloads.set(key, new);
        }
        let known = self.snapshot.others.get(&key);
        if known == new.as_ref().map(|(_, body)| body) {
            return;
        }
        let new_resource = new.as_ref().map(|(resource, _)| resource);
        match (key.split_once('/').map_or(&*key, |(kind, _)| kind), new_resource) {
            ("mesh", Some(Resource::Mesh(mesh))) => self.snapshot.mesh = Some(mesh.clone()),
            ("mesh", _) => self.snapshot.mesh = None,
            ("node", Some(Resource::Node(node))) => self.set_locality(changes, Some(node.locality.clone())),
            ("node", _) => self.set_locality(changes, None),
            ("sidecar", _) => changes.sidecars = true,
            ("cluster", cluster) => self.set_cluster(changes, &key, cluster),
            _ => {}
        }
        changes.generation |= !key.starts_with("cluster/") && !key.starts_with("node/");
        let others = Arc::make_mut(&mut self.snapshot.others);
        match new {
            Some((_, body)) => drop(others.insert(key, body)),
            None => drop(others.remove(&key)),
        }
    }

    fn set_locality(&mut self, changes: &mut Changes, locality: Option<Locality>) {
        let context = Arc::make_mut(&mut self.snapshot.context);
        context.locality = locality.unwrap_or_else(|| context.common.locality.clone());
        changes.locality = true;
    }

    fn set_cluster(&mut self, changes: &mut Changes, key: &str, new: Option<&Resource>) {
        let Some(name) = key.strip_prefix("cluster/").and_then(|name| name.parse::<ClusterName>().ok()) else { return };
        let clusters = &mut Arc::make_mut(&mut self.snapshot.context).clusters;
        // The fields that priorities depend on.
        let inputs = |cluster: &RemoteCluster| (cluster.health, cluster.rtt_us);
        let old = match new {
            Some(Resource::Cluster(cluster)) => clusters.insert(name.clone(), cluster.clone()),
            _ => clusters.remove(&name),
        };
        if old.as_ref().map(inputs) != clusters.get(&name).map(inputs) {
            changes.clusters.insert(name);
        }
    }

    fn rebuild(&mut self, changes: Changes) {
        let Changes { services, clusters, locality, sidecars, .. } = changes;
        if sidecars {
            self.update_scope();
        }
        if locality || !clusters.is_empty() {
            self.change_context(|state| locality || state.endpoints.remote.keys().any(|name| clusters.contains(name)));
        }
        for (name, (inputs, parsed)) in services {
            if self.snapshot.entry(&name).is_none_or(|old| old.inputs != inputs) {
                self.replace(name, inputs, parsed);
            }
        }
    }

    /// Gives a service new resources, or removes it if there are none.
    fn replace(&mut self, name: ServiceName, inputs: Inputs, parsed: Parsed) {
        let Snapshot { services, addresses, declared_ports, context, scope, .. } = &mut self.snapshot;
        let old = services.get(name.namespace(), name.name());
        let entry = Entry::new(&name, (inputs, parsed), old, context, scope);
        self.has_new_names |=
            old.map_or(entry.exists(), |old| old.summary != entry.summary || old.exists() != entry.exists());
        self.has_new_external |= old.and_then(|old| old.summary.external.as_ref()) != entry.summary.external.as_ref();
        addresses.replace(&name, old.map(|old| &old.summary), &entry.summary);
        declared_ports.replace(old.map_or(&[], |old| &old.summary.own_ports), &entry.summary.own_ports);
        let is_external = entry.inputs.get(Kind::External).is_some();
        let has_same_addresses = old.is_some_and(|old| {
            let is_same = |kind: &Kind| old.inputs.get(*kind) == entry.inputs.get(*kind);
            old.summary == entry.summary && [Kind::Pods, Kind::Listeners].iter().all(is_same)
        });
        if entry.inputs == Inputs::default() {
            services.remove(name.namespace(), name.name());
            context.called.lock().remove(&name);
        } else {
            services.insert(Arc::new(entry));
        }
        if !has_same_addresses {
            self.update_addresses(&name);
        }
        if is_external {
            self.external.insert(name);
        } else {
            self.external.remove(&name);
        }
    }

    /// Gives the pods of a service their addresses, and finds where the proxy listens for the service and its pods.
    fn update_addresses(&mut self, name: &ServiceName) {
        let Snapshot { services, context, pod_addresses, frontends: all, .. } = &mut self.snapshot;
        let entry = services.get(name.namespace(), name.name());
        let on_host = entry.filter(|entry| entry.exists() && context.addressing == Addressing::Listeners);
        let own_address = on_host.and_then(|entry| frontends::address_on_host(context, &entry.summary));
        let displaced = own_address.and_then(|address| pod_addresses.reserve(address));
        let pods = entry.and_then(|entry| entry.inputs.pods());
        pod_addresses.update(name, pods.as_ref(), context);
        let new = match (on_host, entry.and_then(|entry| entry.inputs.listeners())) {
            (Some(entry), _) => frontends::of_host(context, name, &entry.summary, pods.as_ref(), pod_addresses),
            (None, Some(listeners)) => frontends::of_cluster_proxy(context, listeners),
            (None, None) => BTreeMap::new(),
        };
        self.frontends.replace(all, name, new);
        if let Some(displaced) = displaced {
            self.update_addresses(&displaced);
        }
    }

    /// Finds the scope of the workload. It decides which ServiceEntry of a host counts.
    fn update_scope(&mut self) {
        let find = |key: &str| match parse(self.snapshot.others.get(key))? {
            Resource::Sidecars(sidecars) => Some(sidecars),
            _ => None,
        };
        let scope = Sidecars::scope_of(&self.snapshot.context.namespace, &self.labels, find);
        if scope == *self.snapshot.scope {
            return;
        }
        self.snapshot.scope = Arc::new(scope);
        for name in self.external.clone() {
            let inputs = self.snapshot.entry(&name).map(|entry| entry.inputs.clone());
            self.replace(name, inputs.unwrap_or_default(), Parsed::default());
        }
    }

    /// Builds the affected states anew, and takes over the others.
    fn change_context(&mut self, is_affected: impl Fn(&ServiceState) -> bool) {
        Arc::make_mut(&mut self.snapshot.context).version += 1;
        let Snapshot { services, context, scope, .. } = &mut self.snapshot;
        let mut affected = vec![];
        let called = context.called_names();
        for entry in called.iter().filter_map(|name| services.get(name.namespace(), name.name())) {
            match entry.built_state() {
                Some(state) if is_affected(&state) => affected.push(Arc::clone(entry)),
                _ => entry.keep_state(context),
            }
        }
        for old in affected {
            services.insert(Arc::new(Entry::new(
                &old.name,
                (old.inputs.clone(), Parsed::default()),
                Some(&old),
                context,
                scope,
            )));
        }
    }
}

/// Returns false for the resources that the cluster proxy must not follow. Of the endpoints without a sidecar it reaches
/// only those that control has checked, and a Sidecar object of the root namespace would hide imports from all its clients.
fn is_used(key: &str, addressing: Addressing) -> bool {
    addressing != Addressing::ClusterProxy
        || !["unmeshed/", "external/", "sidecar/"].iter().any(|kind| key.starts_with(kind))
}

#[cfg(test)]
mod tests;
