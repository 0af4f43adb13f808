//! Keeps the resources below the number that a proxy accepts, and divides that number among the namespaces. A proxy would
//! refuse whatever arrives last, and could keep a service while it refuses the constraints of that service.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use isthmus_config::compile::Resources;
use isthmus_mesh::{
    internal::fair_share::{self, namespace_in},
    model::{ALL_CALLERS, CallerRouting, Resource, ingress::SHARED_NAMESPACES},
    name::ServiceName,
};

/// A proxy accepts 200,000 resources. The rest is for those that are never left out, such as nodes and policies.
pub(crate) const MAX_RESOURCES: usize = 190_000;

/// The resources that do not fit.
#[derive(Debug)]
pub(super) struct Limit {
    max: usize,
    /// The inputs of the last division. They are kept only while they exceed the limit.
    divided: Option<[Resources; 2]>,
    /// The keys that are left out.
    keys: Vec<Arc<str>>,
    /// How many of them each namespace has.
    pub(super) left_out: BTreeMap<String, usize>,
}

impl Default for Limit {
    fn default() -> Self {
        Self { max: MAX_RESOURCES, divided: None, keys: vec![], left_out: BTreeMap::new() }
    }
}

/// The order in which a namespace keeps its resources. It loses a service before it loses what restricts the calls to it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Restriction,
    /// Calls to an unknown service would pass through, so it is better known and without endpoints.
    Service,
    Other,
}

/// The use of room by one resource.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Claim<'a> {
    rank: Rank,
    /// Keeps the resources of one service together, so that most services stay whole.
    service: Option<&'a ServiceName>,
    key: &'a Arc<str>,
    namespace: &'a str,
}

impl Limit {
    /// Removes what does not fit from the compiled resources and the failover decisions.
    pub(super) fn apply(&mut self, compiled: &mut Resources, decisions: &mut Resources) {
        if compiled.len() + decisions.len() <= self.max {
            *self = Self { max: self.max, ..Self::default() };
            return;
        }
        let inputs = [compiled.clone(), decisions.clone()];
        let is_current = |old: &[Resources; 2]| inputs.iter().zip(old).all(|(new, old)| has_same_claims(new, old));
        if !self.divided.as_ref().is_some_and(is_current) {
            self.divide(&inputs);
        }
        self.divided = Some(inputs);
        for key in &self.keys {
            compiled.remove(key);
            decisions.remove(key);
        }
    }

    fn divide(&mut self, inputs: &[Resources; 2]) {
        // These copies go with the division, whereas a lent resource would stay unpacked.
        let resources: Vec<_> =
            inputs.iter().flat_map(Resources::slots).map(|(key, slot)| (key, slot.to_value())).collect();
        let claims = claims(&resources);
        let admitted = fair_share::admit(claims.iter().map(|claim| (claim.namespace, 1)), self.max);
        // A host that several namespaces define stays while any of them has room for it.
        let kept: BTreeSet<_> = claims.iter().zip(admitted).filter_map(|(one, fits)| fits.then_some(one.key)).collect();
        let earlier = std::mem::take(&mut self.left_out);
        self.keys.clear();
        for claim in claims.iter().filter(|claim| !kept.contains(claim.key)) {
            self.keys.push(Arc::clone(claim.key));
            *self.left_out.entry(claim.namespace.to_owned()).or_default() += 1;
        }
        for namespace in self.left_out.keys().filter(|namespace| !earlier.contains_key(*namespace)) {
            tracing::error!(namespace, "the cluster has too many resources, so proxies lack some of this namespace");
        }
    }
}

/// Returns true if only such resources have changed as belong to the same namespace in each version. Endpoints change all
/// the time, and a division looks at every resource.
fn has_same_claims(new: &Resources, old: &Resources) -> bool {
    new.changed_slots(old).all(|(key, slot)| {
        let has_fixed_owner =
            |one: &Arc<Resource>| !matches!(**one, Resource::ExternalService(_) | Resource::CallerRouting(_));
        // The key of endpoints tells their kind without unpacking them.
        old.contains_key(key) && slot.is_some_and(|slot| key.starts_with("endpoints/") || slot.read(has_fixed_owner))
    })
}

/// Returns the claims in the order of their importance.
fn claims<'a>(resources: &'a [(&Arc<str>, Arc<Resource>)]) -> Vec<Claim<'a>> {
    // The name of an external service is derived from its host, and says nothing of who has defined it.
    let mut definers = HashMap::<&ServiceName, BTreeSet<&str>>::new();
    for (_, resource) in resources {
        if let Resource::ExternalService(external) = &**resource {
            let definitions = external.definitions.iter().chain(&external.routed);
            definers.insert(&external.service.name, definitions.map(|one| one.namespace.as_str()).collect());
        }
    }
    let mut claims = vec![];
    for (key, resource) in resources {
        let (rank, service) = of_service(resource).unzip();
        let claim = |namespace| Claim { rank: rank.unwrap_or(Rank::Other), service, key, namespace };
        match (author(resource), service.and_then(|name| definers.get(name))) {
            (Some(namespace), _) => claims.push(claim(namespace)),
            (None, Some(namespaces)) => claims.extend(namespaces.iter().copied().map(claim)),
            (None, None) => claims.extend(service.map(|name| claim(name.namespace()))),
        }
    }
    claims.sort_unstable();
    claims
}

/// Returns the rank and the service of a resource that is about one service.
fn of_service(resource: &Resource) -> Option<(Rank, &ServiceName)> {
    Some(match resource {
        Resource::CallerRouting(routing) => (Rank::Restriction, &routing.service),
        Resource::Failover(failover) => (Rank::Restriction, &failover.service),
        Resource::ConnectionRules(rules) => (Rank::Restriction, &rules.service),
        Resource::TransitExclusion(exclusion) => (Rank::Restriction, &exclusion.service),
        Resource::IstioWaypoint(waypoint) => (Rank::Restriction, &waypoint.service),
        Resource::Service(service) => (Rank::Service, &service.name),
        Resource::ExternalService(external) => (Rank::Service, &external.service.name),
        Resource::Endpoints(endpoints) => (Rank::Other, &endpoints.service),
        Resource::UnmeshedEndpoints(endpoints) => (Rank::Other, &endpoints.service),
        Resource::TerminatingEndpoints(endpoints) => (Rank::Other, &endpoints.service),
        Resource::Import(import) => (Rank::Other, &import.service),
        Resource::Pods(pods) => (Rank::Other, &pods.service),
        Resource::UdpTargets(targets) => (Rank::Other, &targets.service),
        Resource::Splits(splits) => (Rank::Other, &splits.service),
        Resource::SpillRules(rules) => (Rank::Other, &rules.service),
        Resource::ClusterProxyEndpoints(served) => (Rank::Other, &served.service),
        Resource::ClusterProxyListeners(listeners) => (Rank::Other, &listeners.service),
        _ => return None,
    })
}

/// Returns the namespace that has caused a resource, unless that is the namespace of its service. A resource that has
/// neither is about a whole namespace or the cluster, and is never left out.
fn author(resource: &Resource) -> Option<&str> {
    match resource {
        Resource::CallerRouting(routing) => author_of_routing(routing),
        Resource::Workload(workload) => Some(workload.identity.namespace()),
        Resource::IstioPod(pod) => Some(&pod.account.namespace),
        // The Gateway that stands for an Ingress is `Ingress.NAMESPACE.NAME`, in the namespace of the mesh.
        Resource::Ingress(gateway) => match gateway.name.strip_prefix("Ingress.") {
            Some(name) => name.split('.').next(),
            None => Some(&gateway.namespace),
        },
        Resource::IngressRoutes(routes) => routes.object.split('/').nth(1),
        // Its namespace is that of the proxies, whereas its name begins with the namespace that refers to it.
        Resource::Credential(credential) => credential.name.split([':', '/']).next(),
        _ => None,
    }
}

/// A namespace can write rules for the services of other namespaces, and export its rules to other callers.
fn author_of_routing(routing: &CallerRouting) -> Option<&str> {
    // A service has only one routing for all callers, and must not lose it because another namespace has a rule in it.
    if routing.namespace == ALL_CALLERS {
        return None;
    }
    let complete = routing.complete.as_deref();
    let routes = complete.map_or(&routing.routes, |complete| &complete.routes).iter().map(|route| &route.origin);
    let stream_routes = complete.into_iter().flat_map(|complete| &complete.stream_routes).map(|route| &route.origin);
    let policy = complete.map_or(&routing.policy, |complete| &complete.policy);
    let authors = routes.chain(stream_routes).chain([&policy.origin]).map(|origin| namespace_in(origin));
    // The defaults of the mesh are part of every routing, and are not the reason for a further one.
    let authors = authors.filter(|author| !author.is_empty() && !SHARED_NAMESPACES.contains(author));
    let strangers = authors.filter(|author| *author != routing.service.namespace());
    strangers.min_by_key(|author| *author != routing.namespace)
}

#[cfg(test)]
mod tests {
    use isthmus_mesh::model::{Endpoints, Routing, TrafficPolicy, TransitExclusion};

    use super::*;

    fn endpoints(name: &str) -> Resource {
        Resource::Endpoints(Endpoints { service: name.parse().unwrap(), local: vec![], remote: BTreeMap::new() })
    }

    fn exclusion(name: &str) -> Resource {
        Resource::TransitExclusion(TransitExclusion { service: name.parse().unwrap(), clusters: BTreeSet::new() })
    }

    fn kept(limit: &mut Limit, resources: impl IntoIterator<Item = Resource>) -> Vec<String> {
        let mut compiled: Resources = resources.into_iter().map(|one| (one.key().into(), Arc::new(one))).collect();
        limit.apply(&mut compiled, &mut Resources::default());
        compiled.keys().map(ToString::to_string).collect()
    }

    #[test]
    fn the_largest_namespace_loses_resources_but_keeps_its_restrictions_until_there_is_room() {
        let mut limit = Limit { max: 3, ..Limit::default() };
        let all = [endpoints("blogs/a"), endpoints("blogs/b"), exclusion("blogs/z"), endpoints("shop/cart")];
        for _ in 0..2 {
            assert_eq!(kept(&mut limit, all.clone()), ["endpoints/blogs/a", "endpoints/shop/cart", "transit/blogs/z"]);
            assert_eq!(limit.left_out, [("blogs".to_owned(), 1)].into());
        }
        assert!(kept(&mut limit, all.into_iter().skip(1)).contains(&"endpoints/blogs/b".to_owned()));
        assert!(limit.left_out.is_empty());
    }

    #[test]
    fn a_rule_for_the_service_of_another_namespace_counts_for_its_author() {
        let routing = |callers| {
            let policy = TrafficPolicy { origin: "DestinationRule blogs/all".into(), ..TrafficPolicy::default() };
            let routing = Routing { policy, ..Routing::default() };
            Resource::CallerRouting(CallerRouting::new(callers, "shop/cart".parse().unwrap(), routing))
        };
        let mut limit = Limit { max: 2, ..Limit::default() };
        let all = ["a", "b", "shop"].map(routing).into_iter().chain([endpoints("shop/cart")]);
        assert!(kept(&mut limit, all).contains(&"endpoints/shop/cart".to_owned()));
        assert_eq!(limit.left_out, [("blogs".to_owned(), 2)].into());
    }
}
