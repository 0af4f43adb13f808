//! What the catalog says about local endpoints: their numbers and versions for each service, and the service of each
//! sidecar. Only the services whose endpoints changed are looked at again.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use isthmus_config::compile::Resources;
use isthmus_dashboard::{clip, summary::Entry};
use isthmus_mesh::{
    model::{Endpoint, EndpointState, Endpoints, Resource},
    name::{ServiceName, SpiffeId},
    persistent_map::internal::Slot,
};

/// The local endpoints of all services.
#[derive(Debug, Default)]
pub(super) struct LocalEndpoints {
    /// The resources of the last update.
    resources: Resources,
    /// Only the services that have local endpoints.
    by_service: HashMap<ServiceName, Counts>,
    /// The services whose usable endpoints have all lost contact with control.
    silent: BTreeSet<ServiceName>,
    /// The services of each endpoint, by the endpoint's name.
    by_name: HashMap<String, BTreeMap<String, Membership>>,
}

/// The local endpoints of one service.
#[derive(Clone, Debug, Default)]
pub(super) struct Counts {
    pub(super) healthy: u32,
    pub(super) total: u32,
    pub(super) versions: Vec<String>,
}

/// An endpoint in one of its services.
#[derive(Debug)]
struct Membership {
    identity: SpiffeId,
    is_named_like_application: bool,
}

impl LocalEndpoints {
    /// Takes over the resources of a compilation. Returns true if local endpoints may have changed.
    pub(super) fn update(&mut self, resources: &Resources) -> bool {
        let mut has_changed = false;
        let previous = std::mem::replace(&mut self.resources, resources.clone());
        // Packed endpoints have an abridged copy if any of them is local.
        for (key, slot) in resources.changed_slots(&previous) {
            if let Some(Resource::Endpoints(old)) = previous.slot(key).and_then(Slot::abridged).map(AsRef::as_ref) {
                has_changed |= !old.local.is_empty();
                self.remove(old);
            }
            if let Some(Resource::Endpoints(new)) = slot.and_then(Slot::abridged).map(AsRef::as_ref) {
                has_changed |= !new.local.is_empty();
                self.insert(new);
            }
        }
        has_changed
    }

    /// Returns the services that have local endpoints, in no order.
    pub(super) fn services(&self) -> impl Iterator<Item = &ServiceName> {
        self.by_service.keys()
    }

    /// Returns the services whose usable endpoints have all lost contact with control.
    pub(super) fn silent_services(&self) -> impl Iterator<Item = &ServiceName> {
        self.silent.iter()
    }

    /// Returns the endpoints of a service. `None`: it has none in the local cluster.
    pub(super) fn of_service(&self, service: &ServiceName) -> Option<&Counts> {
        self.by_service.get(service)
    }

    /// Returns the service of the endpoint with a name and an identity. Of several services, the one that is named like
    /// the endpoint's application counts, or else the first.
    pub(super) fn service_of(&self, name: &str, identity: &SpiffeId) -> Option<&str> {
        let mut services = self.by_name.get(name)?.iter().filter(|(_, membership)| membership.identity == *identity);
        let named = services.clone().rfind(|(_, membership)| membership.is_named_like_application);
        named.or_else(|| services.next()).map(|(service, _)| service.as_str())
    }

    /// Returns all services of that endpoint, beginning with [`Self::service_of`].
    pub(super) fn services_of(&self, name: &str, identity: &SpiffeId) -> impl Iterator<Item = &str> {
        let first = self.service_of(name, identity);
        let all = self.by_name.get(name).into_iter().flatten().filter(move |(_, one)| one.identity == *identity);
        first.into_iter().chain(all.map(|(service, _)| service.as_str()).filter(move |service| Some(*service) != first))
    }

    /// Returns the further services of the endpoints of several services, by the service that counts for them
    /// ([`Self::service_of`]).
    pub(super) fn also_served(&self) -> BTreeMap<&str, BTreeSet<&str>> {
        let mut also_served = BTreeMap::<_, BTreeSet<_>>::new();
        for (name, services) in self.by_name.iter().filter(|(_, services)| services.len() > 1) {
            let counting = services.values().next().and_then(|first| self.service_of(name, &first.identity));
            let Some(counting) = counting else { continue };
            let further = also_served.entry(counting).or_default();
            further.extend(services.keys().map(String::as_str).filter(|service| *service != counting));
            while further.len() > Entry::MAX_ALSO_SERVED {
                further.pop_last();
            }
        }
        also_served
    }

    fn insert(&mut self, Endpoints { service, local, .. }: &Endpoints) {
        if local.is_empty() {
            return;
        }
        let versions: BTreeSet<_> = local.iter().filter_map(version).collect();
        let counts = Counts {
            healthy: local.iter().filter(|endpoint| endpoint.state.is_usable()).count() as u32,
            total: local.len() as u32,
            versions: versions.into_iter().take(Entry::MAX_VERSIONS).collect(),
        };
        let silent = local.iter().filter(|endpoint| endpoint.state == EndpointState::Unknown).count();
        if silent > 0 && silent == counts.healthy as usize {
            self.silent.insert(service.clone());
        }
        self.by_service.insert(service.clone(), counts);
        for endpoint in local {
            let mut apps = ["app.kubernetes.io/name", "app"].into_iter().filter_map(|label| endpoint.labels.get(label));
            let is_named_like_application = apps.any(|app| app == service.name());
            let membership = Membership { identity: endpoint.identity.clone(), is_named_like_application };
            self.by_name.entry(endpoint.id.to_string()).or_default().insert(service.to_string(), membership);
        }
    }

    fn remove(&mut self, Endpoints { service, local, .. }: &Endpoints) {
        self.by_service.remove(service);
        self.silent.remove(service);
        let service = service.to_string();
        for name in local.iter().map(|endpoint| endpoint.id.as_str()) {
            if self.by_name.get_mut(name).is_some_and(|all| all.remove(&service).is_some() && all.is_empty()) {
                self.by_name.remove(name);
            }
        }
    }
}

/// Returns the version in the labels, with the revision of the pod's template, which changes with each rollout.
fn version(endpoint: &Endpoint) -> Option<String> {
    let label = |names: &[&str]| names.iter().find_map(|name| endpoint.labels.get(*name)).map(|value| clip(value, 63));
    let version = label(&["service.istio.io/canonical-revision", "app.kubernetes.io/version", "version"]);
    match (version, label(&["pod-template-hash", "rollouts-pod-template-hash", "controller-revision-hash"])) {
        (Some(version), Some(revision)) => Some(format!("{version} ({revision})")),
        (version, revision) => version.or(revision),
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::sync::Arc;

    use isthmus_mesh::model::Reach;

    use super::*;

    pub(in crate::reconciler) fn identity(account: &str) -> SpiffeId {
        format!("spiffe://east.mesh.test/ns/shop/sa/{account}").parse().unwrap()
    }

    /// Returns the resources of services that all have the endpoint `cart-1`.
    pub(in crate::reconciler) fn resources(services: &[&str]) -> Resources {
        let endpoint = Endpoint {
            id: "cart-1".parse().unwrap(),
            address: "10.0.0.1:15006".parse().unwrap(),
            locality: Default::default(),
            labels: [("app".into(), "cart".into())].into(),
            identity: identity("carts"),
            weight: 1,
            state: EndpointState::Ready,
            targets: BTreeMap::new(),
            reach: Reach::Sidecar,
        };
        let resources = services.iter().map(|service| {
            let service = service.parse().unwrap();
            Resource::Endpoints(Endpoints { service, local: vec![endpoint.clone()], remote: Default::default() })
        });
        resources.map(|resource| (resource.key().into(), Arc::new(resource))).collect()
    }

    #[test]
    fn the_service_of_an_endpoint_follows_the_services_that_come_and_go() {
        let mut endpoints = LocalEndpoints::default();
        for (services, expected) in [
            (&["shop/all", "shop/web"][..], Some("shop/all")),
            (&["shop/all", "shop/cart", "shop/web"], Some("shop/cart")),
            (&["shop/web"], Some("shop/web")),
            (&[], None),
        ] {
            endpoints.update(&resources(services));
            assert_eq!(endpoints.service_of("cart-1", &identity("carts")), expected);
        }
        assert!(endpoints.by_service.is_empty() && endpoints.by_name.is_empty());
    }
}
