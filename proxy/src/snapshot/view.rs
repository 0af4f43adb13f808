//! Makes the snapshots of one workload from the versions of the catalog. A version costs a view only what it has changed.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use isthmus_mesh::{
    model::{Endpoint, Resource, SidecarScope, Sidecars, port_protocol},
    name::ServiceName,
    request::priority::locality::NODE_LABEL,
    statement::Protocol,
};
use isthmus_runtime::config::Common;
use parking_lot::Mutex;

use super::{
    Addressing, Catalog, Changes, ServiceState, Snapshot,
    entry::Entry,
    externals::Seen,
    frontends::{self, FrontendIndex},
    inputs::{Kind, Parsed, parse},
    pod_addresses::Range,
    viewpoint::Viewpoint,
};
use crate::config::{Settings, labels::Labels};

/// The configuration of one workload.
pub(crate) struct View {
    /// The last snapshot.
    pub(super) snapshot: Snapshot,
    pub(super) viewpoint: Viewpoint,
    labels: Labels,
    node: String,
    /// How often the labels have changed. Each change begins a generation, as a changed Sidecar object does.
    label_changes: u64,
    /// `None` before the first version.
    seen: Option<Arc<Mutex<Seen>>>,
    /// The addresses that the workload has as an endpoint.
    own_addresses: Vec<IpAddr>,
    /// Returns true for the endpoints at those addresses that are this workload.
    is_own: Box<dyn Fn(&Endpoint) -> bool + Send + Sync>,
    /// The target ports, with their protocols, of each service that has this workload as an endpoint.
    own_ports: BTreeMap<ServiceName, Vec<(u16, Protocol)>>,
    frontends: FrontendIndex,
}

impl View {
    /// Creates the view of a workload that is no endpoint, and is in no namespace.
    pub(super) fn new(common: Common, workers: usize) -> Self {
        Self {
            snapshot: Snapshot::empty(common, workers),
            viewpoint: Viewpoint { has_automatic_addresses: true, ..Viewpoint::default() },
            labels: Labels::default(),
            node: String::new(),
            label_changes: 0,
            seen: None,
            own_addresses: vec![],
            is_own: Box::new(|_| false),
            own_ports: BTreeMap::new(),
            frontends: FrontendIndex::default(),
        }
    }

    /// Creates the view of the workload with this configuration.
    pub(crate) fn of(config: &Settings, labels: &Labels) -> Self {
        let mut view = Self::new(config.common.clone(), config.workers);
        view.labels = labels.clone();
        view.node.clone_from(&config.node);
        view.set_labels(labels.for_enforcement());
        view.set_namespace(&config.namespace);
        view.viewpoint.has_automatic_addresses = config.automatic_addresses != Some(false);
        let context = Arc::make_mut(&mut view.snapshot.context);
        context.addressing = Addressing::of(config);
        context.has_service_listeners = config.service_listeners != Some(false);
        view.own_addresses = vec![config.common.address, config.application];
        let config = config.clone();
        view.is_own = Box::new(move |endpoint| config.is_this_workload(endpoint));
        view
    }

    pub(super) fn set_namespace(&mut self, namespace: &str) {
        self.viewpoint.namespace = namespace.into();
        Arc::make_mut(&mut self.snapshot.context).namespace = namespace.into();
    }

    fn set_labels(&mut self, pod_labels: Arc<BTreeMap<String, String>>) {
        let mut labels = BTreeMap::clone(&pod_labels);
        labels.entry(NODE_LABEL.into()).or_insert_with(|| self.node.clone());
        let context = Arc::make_mut(&mut self.snapshot.context);
        context.labels = Arc::new(labels);
        context.pod_labels = pod_labels;
    }

    /// Returns the snapshot for the next version of the catalog. A view with traffic capture may begin with any version,
    /// and needs no changes then. After a change of labels, it may follow the same version again without changes.
    pub(crate) fn follow(&mut self, catalog: &Catalog, changes: &Changes) -> Snapshot {
        let old = self.snapshot.clone();
        let has_new_labels = self.follow_labels();
        self.adopt(catalog);
        let has_new_viewpoint = self.follow_viewpoint(catalog, changes.sidecars || has_new_labels);
        self.follow_externals(catalog, changes);
        let has_new_dns = !Arc::ptr_eq(&old.externals.dns_addresses, &self.snapshot.externals.dns_addresses);
        self.snapshot.names_version += u64::from(changes.names || has_new_dns);
        self.follow_context(catalog, changes, has_new_labels);
        for name in &changes.services {
            self.follow_service(name, &old);
        }
        if has_new_viewpoint {
            let own = self.own_addresses.iter().flat_map(|address| self.snapshot.with_endpoint_at(*address));
            let names: BTreeSet<_> = own.chain(self.snapshot.externals.names()).cloned().collect();
            for name in names.difference(&changes.services) {
                self.follow_service(name, &old);
            }
        }
        self.snapshot.clone()
    }

    /// Drops the states of services that no request has used for long. Call it once a minute.
    pub(crate) fn release_unused(&self) {
        let context = &self.snapshot.context;
        let is_kept =
            |name: &ServiceName| self.snapshot.entry(name).is_some_and(|entry| !entry.release_if_unused(context));
        context.called.lock().retain(|name, _| is_kept(name));
    }

    /// Returns true if the workload has other labels than in the last snapshot.
    fn follow_labels(&mut self) -> bool {
        let labels = self.labels.for_enforcement();
        if labels == self.snapshot.context.pod_labels {
            return false;
        }
        self.set_labels(labels);
        self.label_changes += 1;
        true
    }

    /// Takes over what is the same for all workloads.
    fn adopt(&mut self, catalog: &Catalog) {
        let snapshot = &mut self.snapshot;
        snapshot.mesh.clone_from(&catalog.mesh);
        snapshot.services = catalog.services.clone();
        snapshot.addresses = catalog.addresses.clone();
        snapshot.workloads = catalog.workloads.clone();
        snapshot.wholes = catalog.wholes.clone();
        snapshot.istio = catalog.istio.clone();
        snapshot.others = catalog.others.clone();
        snapshot.further = catalog.further.clone();
        snapshot.inbound_pools = Arc::clone(&catalog.inbound_pools);
        snapshot.synced = catalog.synced;
        snapshot.generation = catalog.generation + self.label_changes;
        if snapshot.context.addressing == Addressing::Captured {
            snapshot.pod_addresses = catalog.pod_addresses.clone();
        }
    }

    /// Finds the scope of the workload, which decides which ServiceEntry of a host counts. Returns true if it is new.
    fn follow_viewpoint(&mut self, catalog: &Catalog, may_differ: bool) -> bool {
        if self.seen.is_some() && !may_differ {
            return false;
        }
        let scope = self.scope_in(catalog);
        if self.seen.is_some() && scope == *self.viewpoint.scope {
            return false;
        }
        self.viewpoint.scope = Arc::new(scope);
        self.snapshot.scope = Arc::clone(&self.viewpoint.scope);
        self.seen = Some(catalog.viewpoints.join(&self.viewpoint));
        true
    }

    fn scope_in(&self, catalog: &Catalog) -> SidecarScope {
        let find = |key: &str| match parse(catalog.others.get(key))? {
            Resource::Sidecars(sidecars) => Some(sidecars),
            _ => None,
        };
        Sidecars::scope_of(&self.viewpoint.namespace, &self.snapshot.context.labels, find)
    }

    fn follow_externals(&mut self, catalog: &Catalog, changes: &Changes) {
        let Some(seen) = &self.seen else { return };
        let seen = &mut *seen.lock();
        let has_new_host = match seen.version.replace(catalog.version) {
            Some(version) if version == catalog.version => false,
            Some(_) => seen.externals.update(changes.services.iter(), &catalog.services, &self.viewpoint),
            None => {
                // A host keeps its automatic address when the workload gets another scope.
                seen.hosts = Arc::clone(&self.snapshot.external_hosts);
                seen.externals.update(catalog.external.keys(), &catalog.services, &self.viewpoint);
                true
            }
        };
        let snapshot = &mut self.snapshot;
        snapshot.externals = seen.externals.clone();
        snapshot.external_hosts = Arc::clone(&seen.hosts);
        snapshot.routed_names = Arc::clone(&seen.routed_names);
        if has_new_host {
            snapshot.index_external(catalog.external.keys());
            snapshot.index_routed_names(catalog.external.keys());
            seen.hosts = Arc::clone(&snapshot.external_hosts);
            seen.routed_names = Arc::clone(&snapshot.routed_names);
        }
    }

    /// Follows the clusters, the locality and the labels. Builds the affected states anew, and takes over the others.
    fn follow_context(&mut self, catalog: &Catalog, changes: &Changes, has_new_labels: bool) {
        let old = &self.snapshot.context;
        let locality = catalog.locality.as_ref().unwrap_or(&old.common.locality).clone();
        let affects_all = has_new_labels || locality != old.locality;
        if !affects_all && Arc::ptr_eq(&old.clusters, &catalog.clusters) {
            return;
        }
        let context = Arc::make_mut(&mut self.snapshot.context);
        context.clusters = Arc::clone(&catalog.clusters);
        context.locality = locality;
        if !affects_all && changes.clusters.is_empty() {
            return;
        }
        context.version += 1;
        let is_affected = |state: &ServiceState| {
            affects_all || state.endpoints.remote.keys().any(|name| changes.clusters.contains(name))
        };
        let context = &self.snapshot.context;
        for entry in context.called_names().iter().filter_map(|name| self.snapshot.entry(name)) {
            match entry.built_state(context) {
                Some(state) if is_affected(&state) => entry.take_over(entry, context),
                _ => entry.keep_state(context),
            }
        }
    }

    /// Follows a service whose entry may differ from that in the last snapshot.
    fn follow_service(&mut self, name: &ServiceName, last: &Snapshot) {
        let old = last.entry(name);
        let new = self.snapshot.entry(name).cloned();
        let is_same = match (old, &new) {
            (Some(old), Some(new)) => {
                new.take_over(old, &self.snapshot.context);
                // Other workloads may still see the host as this one did.
                if !Arc::ptr_eq(&last.scope, &self.snapshot.scope) && !Arc::ptr_eq(old, new) {
                    old.release(&self.snapshot.context);
                }
                let has_same = |kind: &Kind| old.inputs.get(*kind) == new.inputs.get(*kind);
                old.inputs.has_same_service(&new.inputs)
                    && old.summary == new.summary
                    && [Kind::Pods, Kind::Listeners].iter().all(has_same)
            }
            (_, None) => {
                self.snapshot.context.called.lock().remove(name);
                false
            }
            (None, Some(_)) => false,
        };
        if is_same {
            return;
        }
        self.follow_own_ports(name, new.as_deref());
        if self.snapshot.context.addressing != Addressing::Captured {
            self.follow_addresses(name);
        }
    }

    fn follow_own_ports(&mut self, name: &ServiceName, entry: Option<&Entry>) {
        let old = self.own_ports.remove(name).unwrap_or_default();
        let new = entry.and_then(|entry| self.ports_in(entry)).unwrap_or_default();
        self.snapshot.declared_ports.replace(&old, &new);
        if !new.is_empty() {
            self.own_ports.insert(name.clone(), new);
        }
    }

    /// Returns the target ports of a service at this workload. Only a service with an endpoint at its address is parsed.
    fn ports_in(&self, entry: &Entry) -> Option<Vec<(u16, Protocol)>> {
        self.own_addresses.iter().find(|address| entry.summary.workload_ips.binary_search(address).is_ok())?;
        let (service, endpoints, _) =
            entry.inputs.read(&self.viewpoint.namespace, |one| entry.is_chosen(one), Parsed::default())?;
        let own = endpoints.local.iter().find(|endpoint| (self.is_own)(endpoint))?;
        let protocol = |port| port_protocol(&service, port).unwrap_or_default();
        Some(own.targets.iter().map(|(port, target)| (*target, protocol(*port))).collect())
    }

    /// Gives the pods of a service their addresses, and finds where the proxy listens for the service and its pods.
    fn follow_addresses(&mut self, name: &ServiceName) {
        let entry = self.snapshot.entry(name).cloned();
        let entry = entry.as_deref();
        let Snapshot { context, pod_addresses, virtual_addresses, frontends: all, .. } = &mut self.snapshot;
        let is_on_host = context.addressing == Addressing::Listeners;
        let on_host = entry.filter(|entry| entry.exists() && is_on_host);
        let loopback = on_host.and_then(|entry| frontends::loopback_address(context, &entry.summary));
        let displaced = loopback.and_then(|address| pod_addresses.reserve(address));
        // A service that gets a loopback address later keeps its virtual address, because the application may still have it.
        if on_host.is_none() {
            virtual_addresses.release(name);
        } else if loopback.is_none() && !context.has_service_listeners {
            virtual_addresses.assign(name);
        }
        let pods = entry.and_then(|entry| entry.inputs.pods());
        let range = match is_on_host {
            true if context.has_service_listeners => Range::OfWorkload(context.common.address),
            true => Range::Virtual,
            false => Range::Empty,
        };
        pod_addresses.update(name, pods.as_ref(), range);
        let new = match (on_host, entry.and_then(|entry| entry.inputs.listeners())) {
            (Some(entry), _) => {
                let addresses = loopback.into_iter().chain(virtual_addresses.of(name));
                frontends::of_host(addresses, name, &entry.summary, pods.as_ref(), pod_addresses)
            }
            (None, Some(listeners)) => frontends::of_cluster_proxy(context, listeners),
            (None, None) => BTreeMap::new(),
        };
        self.frontends.replace(all, name, new);
        if let Some(displaced) = displaced {
            self.follow_addresses(&displaced);
        }
    }

    /// Takes the states of the workload out of the entries, which other workloads go on using.
    pub(crate) fn leave(self) {
        let context = &self.snapshot.context;
        for entry in context.called_names().iter().filter_map(|name| self.snapshot.entry(name)) {
            entry.release(context);
        }
    }
}

#[cfg(test)]
mod label_tests;
#[cfg(test)]
mod tests;
