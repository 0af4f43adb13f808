//! The services that a pass has to look at. The lists follow the changes, so a pass spends nothing on the other services.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_config::compile::internal::local_endpoints;
use isthmus_mesh::name::{ClusterName, ServiceName};

use super::changes::Changes;
use crate::reconciler::RehearsalInputs;

/// What a pass looks at, besides the calls of local workloads.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Agenda {
    /// The services for which the local cluster may stand in, with the other clusters that have them.
    pub(super) shared: BTreeMap<ServiceName, Vec<ClusterName>>,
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
                inputs.rehearsed().for_each(|service| self.update_counterparts(inputs, service));
                inputs.failover.keys().for_each(|service| self.update_exclusions(inputs, service));
            }
        }
    }

    fn update_service(&mut self, inputs: &RehearsalInputs, service: &ServiceName) {
        self.update_counterparts(inputs, service);
        self.update_exclusions(inputs, service);
    }

    fn update_counterparts(&mut self, inputs: &RehearsalInputs, service: &ServiceName) {
        self.shared.remove(service);
        let has_pods = || !local_endpoints(&inputs.resources, service).is_empty();
        // An ingress may lead its host to an imported service, for which this cluster is no standby.
        let is_standby = inputs.consumers(service).is_some() || inputs.is_rehearsed(service) && has_pods();
        if !is_standby {
            return;
        }
        let others = Vec::from_iter(inputs.counterparts(service).into_iter().cloned());
        if !others.is_empty() {
            self.shared.insert(service.clone(), others);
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
