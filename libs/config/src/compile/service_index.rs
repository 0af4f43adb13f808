//! The services with a property that few have, so that a compilation does not look at all of them.

mod selector_index;

use std::collections::{BTreeMap, BTreeSet};

use isthmus_mesh::name::ServiceName;

use self::selector_index::SelectorIndex;
use super::{inputs::workload_changes::Changed, service::compiled_service::CompiledService};

#[derive(Clone, Debug, Default)]
pub(crate) struct ServiceIndex {
    pub(crate) with_lost_hosts: BTreeSet<ServiceName>,
    pub(crate) without_address: BTreeSet<ServiceName>,
    /// Those whose routes depend on delegate VirtualServices.
    pub(crate) delegating: BTreeSet<ServiceName>,
    referrers: BTreeMap<ServiceName, BTreeSet<ServiceName>>,
    selectors: SelectorIndex,
}

impl ServiceIndex {
    pub(crate) fn insert(&mut self, name: &ServiceName, service: &CompiledService) {
        self.selectors.insert(name, service);
        if !service.lost_hosts().is_empty() {
            self.with_lost_hosts.insert(name.clone());
        }
        if service.address_index().is_none() {
            self.without_address.insert(name.clone());
        }
        if service.routing().is_some_and(|routing| routing.all().any(|(_, rules)| rules.routes.delegates)) {
            self.delegating.insert(name.clone());
        }
        for dependency in service.dependencies().filter(|dependency| dependency != name) {
            self.referrers.entry(dependency).or_default().insert(name.clone());
        }
    }

    pub(crate) fn remove(&mut self, name: &ServiceName, service: &CompiledService) {
        self.selectors.remove(name, service);
        for names in [&mut self.with_lost_hosts, &mut self.without_address, &mut self.delegating] {
            names.remove(name);
        }
        for dependency in service.dependencies() {
            if self.referrers.get_mut(&dependency).is_some_and(|names| names.remove(name) && names.is_empty()) {
                self.referrers.remove(&dependency);
            }
        }
    }

    /// Returns the services of which the changed workloads of a namespace may be endpoints, or may have been.
    pub(crate) fn selecting(&self, namespace: &str, changed: &Changed) -> BTreeSet<&ServiceName> {
        self.selectors.selecting(namespace, changed)
    }

    /// Returns the other services that depend on a service.
    pub(crate) fn referrers(&self, name: &ServiceName) -> impl Iterator<Item = &ServiceName> {
        self.referrers.get(name).into_iter().flatten()
    }
}
