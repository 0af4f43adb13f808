//! The services that a pass has to look at. The lists follow the changes, so a pass spends nothing on the other services.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_mesh::name::{ClusterName, ServiceName};

use super::changes::Changes;
use crate::reconciler::RehearsalInputs;

/// What a pass looks at, besides the calls of local workloads.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Agenda {
    /// The local exports that other clusters export too, with those clusters. The local cluster may stand in for them.
    pub(super) shared_exports: BTreeMap<ServiceName, Vec<ClusterName>>,
    /// The services whose tiers leave out a cluster.
    pub(super) with_exclusions: BTreeSet<ServiceName>,
}

impl Agenda {
    /// Takes the inputs that have resulted from changes.
    pub(super) fn update(&mut self, inputs: &RehearsalInputs, changes: &Changes) {
        match changes {
            Changes::Of(services) => services.iter().for_each(|service| self.update_service(inputs, service)),
            Changes::Any => {
                *self = Self::default();
                inputs.exports().for_each(|service| self.update_exporters(inputs, service));
                inputs.failover.keys().for_each(|service| self.update_exclusions(inputs, service));
            }
        }
    }

    fn update_service(&mut self, inputs: &RehearsalInputs, service: &ServiceName) {
        self.update_exporters(inputs, service);
        self.update_exclusions(inputs, service);
    }

    fn update_exporters(&mut self, inputs: &RehearsalInputs, service: &ServiceName) {
        self.shared_exports.remove(service);
        if inputs.consumers(service).is_none() {
            return;
        }
        let exporters: Vec<_> = inputs.exporters(service).cloned().collect();
        if !exporters.is_empty() {
            self.shared_exports.insert(service.clone(), exporters);
        }
    }

    fn update_exclusions(&mut self, inputs: &RehearsalInputs, service: &ServiceName) {
        if inputs.failover.get(service).is_some_and(|failover| !failover.tier_list.excluded.is_empty()) {
            self.with_exclusions.insert(service.clone());
        } else {
            self.with_exclusions.remove(service);
        }
    }
}
