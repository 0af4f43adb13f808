//! Detects when this workload becomes unready. Local clients pick an endpoint for each request. Remote clients reuse
//! connections and cannot see which endpoint is behind them, so an unready workload closes its mesh connections
//! gracefully.

use std::collections::BTreeMap;

use isthmus_mesh::{
    model::{Endpoint, EndpointState, Resource},
    name::ServiceName,
};

use crate::worker::Shared;

/// The readiness of this workload, by service.
#[derive(Debug, Default)]
pub(crate) struct LocalReadiness {
    usable: BTreeMap<ServiceName, bool>,
}

impl LocalReadiness {
    /// Applies changed resources, and tells the inbound connections if the workload has become unready.
    pub(crate) fn follow<'a>(&mut self, shared: &Shared, changed: impl Iterator<Item = &'a Resource>) {
        let has_become_unready = self.became_unready(changed, |endpoint| shared.config.is_this_workload(endpoint));
        shared.readiness.update(has_become_unready, self.is_unused());
    }

    /// Applies changed resources. Returns true if a service used this workload before and none does now, or if
    /// a service has begun to drain it.
    fn became_unready<'a>(
        &mut self,
        changed: impl Iterator<Item = &'a Resource>,
        is_this_workload: impl Fn(&Endpoint) -> bool,
    ) -> bool {
        let was_usable = self.is_usable();
        let mut begins_to_drain = false;
        for resource in changed {
            let Resource::Endpoints(endpoints) = resource else { continue };
            match endpoints.local.iter().find(|endpoint| is_this_workload(endpoint)) {
                Some(workload) => {
                    let was_used = self.usable.insert(endpoints.service.clone(), workload.state.is_usable());
                    // The drain of a zone may spare another service of the same workload.
                    begins_to_drain |= was_used == Some(true) && workload.state == EndpointState::Draining;
                }
                // The workload is no longer an endpoint of the service. That says nothing about its readiness.
                None => drop(self.usable.remove(&endpoints.service)),
            }
        }
        begins_to_drain || was_usable && self.is_unused()
    }

    fn is_unused(&self) -> bool {
        !self.usable.is_empty() && !self.is_usable()
    }

    fn is_usable(&self) -> bool {
        self.usable.values().any(|usable| *usable)
    }
}

#[cfg(test)]
mod tests {
    use isthmus_mesh::model::Endpoints;

    use super::*;

    fn endpoints(service: &str, states: &[(&str, EndpointState)]) -> Resource {
        let endpoint = |(id, state): &(&str, EndpointState)| Endpoint {
            id: id.parse().unwrap(),
            address: "10.0.0.1:15006".parse().unwrap(),
            locality: Default::default(),
            labels: BTreeMap::new(),
            identity: "spiffe://east.mesh/ns/a/sa/b".parse().unwrap(),
            weight: 1,
            state: *state,
            targets: BTreeMap::new(),
            reach: Default::default(),
        };
        let local = states.iter().map(endpoint).collect();
        Resource::Endpoints(Endpoints { service: service.parse().unwrap(), local, remote: BTreeMap::new() })
    }

    #[test]
    fn the_workload_becomes_unready_when_no_service_uses_it_any_more() {
        use EndpointState::{Draining, Ready, Unknown, Unready};
        let mut readiness = LocalReadiness::default();
        let mut becomes_unready = |service, states: &[_]| {
            readiness.became_unready([endpoints(service, states)].iter(), |endpoint| endpoint.id.as_str() == "self")
        };
        assert!(!becomes_unready("a/one", &[("self", Unready)]), "never ready before");
        assert!(!becomes_unready("a/one", &[("self", Ready), ("other", Ready)]));
        assert!(!becomes_unready("a/one", &[("self", Ready), ("other", Unready)]), "another workload");
        assert!(!becomes_unready("a/two", &[("self", Unknown)]));
        assert!(!becomes_unready("a/one", &[("self", Unready)]), "another service still uses it");
        assert!(becomes_unready("a/two", &[("self", Draining)]));
        assert!(!becomes_unready("a/two", &[("self", Unready)]), "unready already");
        assert!(!becomes_unready("a/two", &[("self", Ready)]) && !becomes_unready("a/one", &[("self", Ready)]));
        assert!(becomes_unready("a/one", &[("self", Draining)]), "drained for one service only");
        assert!(!becomes_unready("a/one", &[("self", Ready)]), "undrained");
        assert!(!becomes_unready("a/two", &[]) && !becomes_unready("a/one", &[]), "no endpoint any more");
    }
}
