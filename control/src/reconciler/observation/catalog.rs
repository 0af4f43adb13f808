//! Builds the catalog of the cluster's summary, and finds the service of each sidecar.

use std::{
    borrow::Cow,
    collections::{BTreeSet, HashMap},
    sync::Arc,
};

use isthmus_config::compile::{FailoverByService, ServiceFailover};
use isthmus_dashboard::summary::{Catalog, Entry, MAX_SERVICES, RouteState, Traffic};
use isthmus_mesh::{
    internal::fair_share,
    model::Drained,
    name::{ClusterName, ServiceName},
    statement::{Consumers, Content, export_key},
};

use super::{
    catalog_sources::CatalogSources,
    local_endpoints::{Counts, LocalEndpoints},
};
use crate::{
    clients::{Client, Role},
    failover::DecisionInputs,
    reconciler::{Reconciler, compiler::local_service},
};

/// The next catalog waits a millisecond for each place in the last one and for each local service, up to this time.
const MAX_PAUSE_MS: u64 = 5000;
/// Reasons that count down are renewed after this time.
const REFRESH_MS: u64 = 15_000;
/// A service counts as used for this time after a call.
const USE_MS: u64 = 3_600_000;

#[derive(Debug, Default)]
pub(super) struct LastCatalog {
    /// What the catalog would be made of at the last look.
    sources: CatalogSources,
    is_outdated: bool,
    built_at: u64,
    pause_ms: u64,
    has_trouble: bool,
    /// The clusters whose path was back. That changes their routes, and no decision.
    waiting: Vec<ClusterName>,
    /// When each used service was last called.
    called_at: HashMap<ServiceName, u64>,
    has_new_calls: bool,
    pub(super) endpoints: LocalEndpoints,
    services: FailoverByService,
    /// The services that have the local cluster in their tiers.
    defined: BTreeSet<ServiceName>,
    /// The clusters of the catalog. They keep their indexes, so that an unchanged entry keeps its bytes.
    clusters: Vec<ClusterName>,
}

impl LastCatalog {
    fn follow(&mut self, services: &FailoverByService, local_cluster: &ClusterName) {
        let previous = std::mem::replace(&mut self.services, services.clone());
        for (name, failover) in services.changes_since(&previous, ServiceFailover::eq) {
            if failover.is_some_and(|of| of.tier_list.clusters().any(|one| one.name == *local_cluster)) {
                self.defined.insert(name.clone());
            } else {
                self.defined.remove(name);
            }
        }
    }

    /// Notes the services that were called in a window.
    pub(super) fn record_calls(&mut self, traffic: &Traffic, now_ms: u64) {
        self.called_at.retain(|_, at_ms| now_ms.saturating_sub(*at_ms) < USE_MS);
        for service in traffic.each_flow().filter_map(|flow| flow.key.service.parse().ok()) {
            self.has_new_calls |= self.called_at.insert(service, now_ms).is_none();
        }
    }

    /// Returns the service of which a client is an endpoint with its proven identity, or else its service account.
    pub(super) fn name_of<'a>(&'a self, Client { name, role, identity, .. }: &'a Client) -> Cow<'a, str> {
        match self.endpoints.service_of(name, identity) {
            _ if *role == Role::Gateway => name.into(),
            Some(service) => service.into(),
            None => format!("{}/{}", identity.namespace(), identity.service_account()).into(),
        }
    }
}

impl Reconciler {
    pub(super) fn catalog_if_due(&mut self) -> Option<Catalog> {
        let built_at = self.now_ms();
        let sources = CatalogSources {
            objects: self.sources.clone(),
            compiled: Arc::clone(&self.compiled),
            decisions: self.failover.resources().clone(),
            drained_version: self.snapshot_cache.snapshot().get(Drained::KEY).map(|drained| drained.version),
        };
        let last = &mut self.observed.catalog;
        last.is_outdated = last.is_outdated || !sources.is_equivalent(&last.sources);
        last.sources = sources;
        let has_changed = last.is_outdated || last.has_new_calls || !self.health.waiting().eq(&last.waiting);
        let age = built_at.saturating_sub(last.built_at);
        if !(has_changed && age >= last.pause_ms || last.has_trouble && age >= REFRESH_MS) {
            return None;
        }
        if self.observed.catalog.endpoints.update(&self.compiled.resources) {
            self.follow_services_of_callers();
        }
        self.observed.catalog.follow(&self.compiled.failover_by_service, &self.settings.cluster);
        let catalog = self.catalog();
        let places: usize = catalog.entries.iter().map(|entry| entry.places.len()).sum();
        let size = places + self.observed.catalog.defined.len();
        self.observed.catalog = LastCatalog {
            is_outdated: false,
            built_at,
            pause_ms: MAX_PAUSE_MS.min(size as u64),
            has_trouble: catalog.entries.iter().any(|entry| entry.state() != RouteState::Normal),
            waiting: self.health.waiting().cloned().collect(),
            has_new_calls: false,
            clusters: catalog.clusters.iter().filter_map(|name| name.parse().ok()).collect(),
            ..std::mem::take(&mut self.observed.catalog)
        };
        Some(catalog)
    }

    fn catalog(&self) -> Catalog {
        let (failover_by_service, proxies) = (&self.compiled.failover_by_service, &BTreeSet::new());
        let inputs = DecisionInputs { at: self.timestamps(), failover_by_service, health: &self.health, proxies };
        let LastCatalog { called_at, endpoints, defined, clusters, .. } = &self.observed.catalog;
        let is_local = |name: &ServiceName| endpoints.of_service(name).is_some();
        let used: BTreeSet<_> = called_at.keys().chain(endpoints.services()).chain(defined).collect();
        let mut services: Vec<_> =
            used.iter().filter_map(|&name| Some((name, failover_by_service.get(name)?))).collect();
        services
            .sort_by_cached_key(|&(name, _)| (!called_at.contains_key(name), !is_local(name), !defined.contains(name)));
        if services.len() > MAX_SERVICES {
            fair_share::interleave(&mut services, |(name, _)| name.namespace());
        }
        let omitted = services.iter().skip(MAX_SERVICES).filter(|(name, _)| is_local(name)).count() as u64;
        let unused = failover_by_service.iter().filter(|(name, _)| !used.contains(name));
        let is_member = |name: &&ClusterName| {
            **name == self.settings.cluster || self.resource(&format!("cluster/{name}")).is_some()
        };
        let clusters = clusters.iter().filter(is_member).map(ToString::to_string).collect();
        let mut catalog = Catalog { clusters, omitted, entries: vec![] };
        let also_served = endpoints.also_served();
        for (name, failover) in services.into_iter().chain(unused).take(MAX_SERVICES) {
            let mut entry = self.entry(name);
            entry.is_unused = !used.contains(&name);
            let further = also_served.get(entry.service.as_str()).into_iter().flatten();
            entry.also_served = further.map(|service| (*service).to_owned()).collect();
            self.failover.add_route(&mut catalog, entry, (name, failover), &inputs);
        }
        catalog
    }

    fn entry(&self, service: &ServiceName) -> Entry {
        let counts = self.observed.catalog.endpoints.of_service(service);
        let Counts { healthy, total, versions } = counts.cloned().unwrap_or_default();
        let exported = local_service(&self.compiled.resources, service).and_then(|service| service.exported.as_ref());
        // The resource also has the ports that only other clusters export.
        let ports = match self.compiled.contents.get(&export_key(service)).map(AsRef::as_ref) {
            Some(Content::Export(export)) => export.ports.as_slice(),
            _ => &[],
        };
        let ports: BTreeSet<u32> = ports.iter().map(|port| port.port.into()).collect();
        Entry {
            service: service.to_string(),
            healthy,
            total,
            versions,
            ports: ports.into_iter().take(Entry::MAX_PORTS).collect(),
            exported_to: match exported {
                Some(Consumers::All) => "all".into(),
                Some(Consumers::Clusters(names)) => {
                    names.iter().map(ClusterName::as_str).collect::<Vec<_>>().join(", ")
                }
                None => String::new(),
            },
            ..Entry::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        clients::Clients,
        reconciler::observation::local_endpoints::tests::{identity, resources},
    };

    #[test]
    fn a_client_that_takes_the_name_of_another_workload_is_named_after_its_own_identity() {
        let mut catalog = LastCatalog::default();
        catalog.endpoints.update(&resources(&["shop/cart"]));
        let mut clients = Clients::default();
        for (account, expected) in [("carts", "shop/cart"), ("batch", "shop/batch")] {
            clients.connect(1, Role::Proxy, "cart-1", identity(account), None);
            assert_eq!(catalog.name_of(clients.by_stream(1).unwrap()), expected);
        }
    }
}
