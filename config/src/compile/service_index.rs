//! The services with a property that few have, so that a compilation does not look at all of them.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_core::name::ServiceName;

use super::compiled_service::CompiledService;

#[derive(Clone, Debug, Default)]
pub(super) struct ServiceIndex {
    pub(super) with_findings: BTreeSet<ServiceName>,
    pub(super) without_address: BTreeSet<ServiceName>,
    /// Those whose routes depend on delegate VirtualServices.
    pub(super) delegating: BTreeSet<ServiceName>,
    referrers: BTreeMap<ServiceName, BTreeSet<ServiceName>>,
}

impl ServiceIndex {
    pub(super) fn insert(&mut self, name: &ServiceName, service: &CompiledService) {
        if service.address_index().is_none() {
            self.without_address.insert(name.clone());
        }
        if service.routing().is_some_and(|routing| routing.all().any(|(_, rules)| rules.routes.delegates)) {
            self.delegating.insert(name.clone());
        }
        for destination in service.destinations().filter(|destination| *destination != name) {
            self.referrers.entry(destination.clone()).or_default().insert(name.clone());
        }
    }

    pub(super) fn remove(&mut self, name: &ServiceName, service: &CompiledService) {
        for names in [&mut self.with_findings, &mut self.without_address, &mut self.delegating] {
            names.remove(name);
        }
        for destination in service.destinations() {
            if self.referrers.get_mut(destination).is_some_and(|names| names.remove(name) && names.is_empty()) {
                self.referrers.remove(destination);
            }
        }
    }

    pub(super) fn update_findings(&mut self, name: &ServiceName, service: &CompiledService) {
        if service.findings().next().is_none() && service.lost_hosts().is_empty() {
            self.with_findings.remove(name);
        } else {
            self.with_findings.insert(name.clone());
        }
    }

    /// Returns the other services whose routes lead to a service.
    pub(super) fn referrers(&self, name: &ServiceName) -> impl Iterator<Item = &ServiceName> {
        self.referrers.get(name).into_iter().flatten()
    }
}
