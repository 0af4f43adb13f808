//! What only few hosts of ServiceEntries have: the policies of a waypoint, and endpoints that are imported services.

use std::{net::IpAddr, sync::Arc};

use isthmus_mesh::{
    clusterset_ip,
    model::{Endpoint, HostPolicies},
    name::{HostScope, ServiceName},
};

use super::{ServiceState, Snapshot};

/// What a call to such a host needs before it is forwarded.
pub(crate) struct HostRules {
    pub(crate) policies: Vec<HostPolicies>,
    /// The endpoints with a name under `svc.clusterset.local`. The cluster's DNS leads these to the cluster proxy, where a
    /// call would lose the identity of its client.
    imports: Vec<(ServiceName, Endpoint)>,
}

impl HostRules {
    /// Takes the imports out of `endpoints`, unless there are no others: an unknown name is then left to DNS.
    pub(super) fn new(policies: Vec<HostPolicies>, endpoints: &mut Vec<Endpoint>) -> Option<Arc<Self>> {
        let imports: Vec<_> = endpoints.iter().filter_map(|one| Some((one.import()?, one.clone()))).collect();
        if imports.len() < endpoints.len() {
            endpoints.retain(|endpoint| endpoint.import().is_none());
        }
        (!policies.is_empty() || !imports.is_empty()).then(|| Arc::new(Self { policies, imports }))
    }
}

impl ServiceState {
    /// Returns true if this proxy enforces policies on the calls to the service.
    pub(crate) fn has_host_policies(&self) -> bool {
        self.host_rules.as_ref().is_some_and(|rules| !rules.policies.is_empty())
    }
}

impl Snapshot {
    /// Picks an endpoint of a host by weight. Returns its service and port if it is an import.
    pub(crate) fn pick_import(
        &self,
        host: &ServiceState,
        subset: Option<&str>,
        port: u16,
    ) -> Option<(Arc<ServiceState>, u16)> {
        let rules = host.host_rules.as_ref().filter(|rules| !rules.imports.is_empty())?;
        let labels = match subset {
            Some(subset) => Some(&host.service.subsets.get(subset)?.labels),
            None => None,
        };
        let port = host.service.target_of_added(port).unwrap_or(port);
        let weight = |endpoint: &Endpoint| {
            let is_in_subset =
                labels.into_iter().flatten().all(|(name, value)| endpoint.labels.get(name) == Some(value));
            if is_in_subset && endpoint.targets.contains_key(&port) { u64::from(endpoint.weight) } else { 0 }
        };
        let mut total: u64 = host.endpoints.local.iter().filter(|one| one.import().is_none()).map(weight).sum();
        let mut picked = None;
        for (name, endpoint) in rules.imports.iter().filter(|(_, endpoint)| weight(endpoint) > 0) {
            let Some(state) = self.routable(name).filter(|state| state.service.clusterset) else { continue };
            // Each endpoint replaces the choice so far with its share of the weights so far.
            total += weight(endpoint);
            if fastrand::u64(..total) < weight(endpoint) {
                picked = endpoint.targets.get(&port).map(|port| (state, *port));
            }
        }
        picked
    }

    /// Returns the import that an address stands for, as a whole or with one of its pods.
    pub(crate) fn import_at(&self, address: IpAddr) -> Option<&ServiceName> {
        let address = clusterset_ip::to_ipv4(address);
        match self.service_at(address) {
            Some((name, HostScope::ClusterSet)) => Some(name),
            _ => self.pod_addresses.owner(address).map(|(name, _)| name),
        }
    }
}
