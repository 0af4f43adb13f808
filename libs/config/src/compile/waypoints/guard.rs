//! Denies, at the client, the calls that a waypoint would judge and that no workload here can judge in its place.
//!
//! A waypoint applies policies before routes. Here the client routes first, and the destination judges what arrives. So a
//! route must lead to workloads that have the policies of the service that was called, and must not change what those
//! policies test. A host outside the mesh has no such workloads, so the proxy of its client judges.

mod demands;
mod egress;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use isthmus_mesh::{
    internal::fair_share,
    json_size::json_size,
    model::{DestinationError, HostPolicies, HttpRoute, StreamRoute, WeightedDestination},
    name::ServiceName,
};

use self::demands::Demands;
use super::{
    Waypoints,
    binding::{Binding, selector_of},
};
use crate::{
    compile::{
        draft::Draft,
        finding::{Finding, Kind},
        inputs::{hosts, local_objects::LocalObjects, located::Located, location::Location},
        routing::route_list::Routes,
    },
    resource::{Body, istio::service_entry::Resolution, kubernetes::ServiceSpec},
};

const EGRESS_REMEDY: &str = "route the host through an egress gateway, let the policies select that gateway, and label \
                             this object istio.io/use-waypoint: none";

/// The guards of one service.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Guards {
    of_service: Option<Guard>,
    /// By the namespace of the ServiceEntry. Several namespaces may define one host, each for itself.
    of_entries: BTreeMap<String, Guard>,
}

/// The enforced policies of a bound object. It has no positions, so that moving a policy compiles no service again.
#[derive(Clone, Debug, PartialEq)]
struct Guard {
    /// `namespace/name`.
    waypoint: String,
    of_waypoint: Arc<Demands>,
    own: Demands,
    judge: Judge,
}

/// Who enforces the policies in the place of the waypoint.
#[derive(Clone, Debug, PartialEq)]
enum Judge {
    Workloads,
    /// With the policies of each entry that the namespace has for the host.
    Clients(Vec<HostPolicies>),
    /// All calls are denied, for this reason.
    Nobody(String),
}

impl Guard {
    /// Adds another entry of the same namespace and host.
    fn merge(&mut self, other: &Self) {
        match (&mut self.judge, &other.judge) {
            (Judge::Clients(own), Judge::Clients(added)) => {
                own.retain(|one| !added.contains(one));
                own.extend_from_slice(added);
            }
            (Judge::Workloads, _) | (_, Judge::Nobody(_)) => self.clone_from(other),
            _ => {}
        }
    }

    /// Says why all calls are denied, if they are.
    fn unjudged(&self) -> Option<String> {
        let Judge::Nobody(reason) = &self.judge else { return None };
        Some(format!(
            "calls to its endpoints are denied, because the waypoint {} does not run and no proxy can enforce {}: {reason}",
            self.waypoint,
            self.some_policy()
        ))
    }

    /// Returns true if the workloads of `other` judge by all policies of this guard, and admit no more.
    fn is_kept_by(&self, other: &Self) -> bool {
        let has = |name: &String| other.own.policies.contains(name) || other.of_waypoint.policies.contains(name);
        let has_shared = self.waypoint == other.waypoint || self.of_waypoint.policies.iter().all(has);
        // A further ALLOW policy or issuer adds to what the others admit, whereas the first one restricts.
        let is_within = |own: BTreeSet<&String>, others: BTreeSet<&String>| own.is_empty() || others.is_subset(&own);
        other.judge == Judge::Workloads
            && has_shared
            && self.own.policies.iter().all(has)
            && is_within(self.allowing(), other.allowing())
            && is_within(self.verifying(), other.verifying())
    }

    fn allowing(&self) -> BTreeSet<&String> {
        self.own.allowing.iter().chain(&self.of_waypoint.allowing).collect()
    }

    fn verifying(&self) -> BTreeSet<&String> {
        self.own.verifying.iter().chain(&self.of_waypoint.verifying).collect()
    }

    fn some_policy(&self) -> &str {
        self.own.policies.first().or(self.of_waypoint.policies.first()).map_or("a policy", String::as_str)
    }
}

/// Returns the guards by service, and reports the waypoints for hosts outside the mesh.
pub(super) fn collect<'a>(
    bindings: impl Iterator<Item = &'a Binding>,
    findings: &mut Vec<Finding>,
) -> BTreeMap<ServiceName, Guards> {
    let mut guards = BTreeMap::<ServiceName, Guards>::new();
    let mut by_waypoint = BTreeMap::<String, Arc<Demands>>::new();
    for binding @ Binding { located, waypoint, policies, .. } in bindings {
        let name = waypoint.located.qualified_name();
        let shared = by_waypoint.entry(name.clone()).or_insert_with(|| Arc::new(Demands::new(&waypoint.policies)));
        let judge = if has_workloads(located) {
            Judge::Workloads
        } else {
            egress::policies(binding).map_or_else(Judge::Nobody, |policies| Judge::Clients(vec![policies]))
        };
        let guard = Guard { waypoint: name, of_waypoint: Arc::clone(shared), own: Demands::new(policies), judge };
        let is_entry = matches!(located.object.body, Body::ServiceEntry(_));
        findings.extend(matches!(guard.judge, Judge::Clients(_)).then(|| without_proxy(located, &guard.waypoint)));
        if guard.own.policies.is_empty() && guard.of_waypoint.policies.is_empty() {
            continue;
        }
        for service in hosts::services_of(&located.object).into_iter().flatten() {
            let of_host = guards.entry(service).or_default();
            if !is_entry {
                of_host.of_service = Some(guard.clone());
            } else if let Some(known) = of_host.of_entries.get_mut(located.namespace()) {
                known.merge(&guard);
            } else {
                of_host.of_entries.insert(located.namespace().to_owned(), guard.clone());
            }
        }
    }
    guards
}

fn has_workloads(located: &Located) -> bool {
    let lets_client_choose = matches!(&located.object.body, Body::ServiceEntry(spec)
        if matches!(spec.resolution, Resolution::None | Resolution::DynamicDns));
    selector_of(located).is_some() && !lets_client_choose
}

fn without_proxy(entry: &Located, waypoint: &str) -> Finding {
    let reason = format!(
        "the waypoint {waypoint} does not run, so the proxies of clients enforce its policies and call these hosts \
         directly; for one way out of the cluster, route them through an egress gateway"
    );
    entry.finding(Kind::Unsupported, "spec.hosts", reason)
}

/// Takes from a service the destinations at which the policies of its waypoint would not hold.
pub(crate) fn restrict(
    name: &ServiceName,
    draft: &mut Draft,
    waypoints: &Waypoints,
    objects: &LocalObjects,
) -> Vec<Finding> {
    let Some(guards) = waypoints.guards.get(name) else { return vec![] };
    let mut findings = vec![];
    let own_objects = objects.of_service(name);
    let definitions = &mut draft.host.definitions;
    let is_host = !definitions.is_empty();
    let size = |namespace: &String| match guards.of_entries.get(namespace).map(|guard| &guard.judge) {
        Some(Judge::Clients(policies)) => json_size(policies),
        _ => 0,
    };
    let sizes = definitions.iter().map(|definition| (definition.namespace.as_str(), size(&definition.namespace)));
    let admitted = fair_share::admit(sizes, egress::MAX_BYTES_OF_HOST);
    for (definition, fits) in definitions.iter_mut().zip(admitted) {
        // The routes of other hosts and of ingresses may lead here too.
        match guards.of_entries.get(&definition.namespace).map(|guard| &guard.judge) {
            Some(Judge::Clients(policies)) => {
                definition.guarded_endpoints.append(&mut definition.endpoints);
                if fits {
                    definition.policies.clone_from(policies);
                } else {
                    definition.policies = egress::too_large(&definition.namespace, own_objects, &mut findings);
                }
            }
            Some(Judge::Nobody(_)) => definition.endpoints.clear(),
            Some(Judge::Workloads) | None => {}
        }
    }
    let guard_of = |located: &Located| match located.object.body {
        Body::Service(_) if !is_host => guards.of_service.as_ref(),
        Body::ServiceEntry(_) if is_host => guards.of_entries.get(located.namespace()),
        _ => None,
    };
    let guarded: Vec<_> = own_objects.iter().filter_map(|located| Some((located, guard_of(located)?))).collect();
    findings.extend(guarded.iter().filter_map(|(one, guard)| denial(one, guard)));
    // Callers share the routes of a host, so the waypoint of one namespace must not take them from another.
    let is_shared = definitions.iter().any(|definition| !guards.of_entries.contains_key(&definition.namespace));
    let Some((defining, guard)) = guarded.first().copied() else { return findings };
    let check = Check { name, defining, guard, waypoints, objects };
    if !is_shared {
        check.routes(&mut draft.routing.general.routes, &mut findings);
    }
    for (caller, rules) in &mut draft.routing.by_caller {
        let is_home = caller == defining.namespace();
        // What another namespace routes for its own clients does not pass the waypoint of the service.
        if is_home || !is_shared && !are_of_namespace(&rules.routes, caller, own_objects) {
            check.routes(&mut rules.routes, &mut findings);
        }
    }
    findings
}

/// Returns true if any of the routes comes from one of these objects that is in the namespace.
pub(crate) fn are_of_namespace(routes: &Routes, namespace: &str, objects: &[Located]) -> bool {
    routes.locations().any(|at| objects.iter().any(|one| one.namespace() == namespace && at.is_in(one)))
}

fn denial(located: &Located, guard: &Guard) -> Option<Finding> {
    let is_entry = matches!(located.object.body, Body::ServiceEntry(_));
    let field = if is_entry { "spec.hosts" } else { "spec.selector" };
    let remedy = if is_entry { EGRESS_REMEDY } else { "give it a selector, or route all calls to Services with one" };
    Some(located.finding(Kind::Invalid, field, format!("{}; {remedy}", guard.unjudged()?)))
}

/// Checks the routes of one guarded service.
struct Check<'a> {
    name: &'a ServiceName,
    defining: &'a Located,
    guard: &'a Guard,
    waypoints: &'a Waypoints,
    objects: &'a LocalObjects,
}

impl Check<'_> {
    fn routes(&self, routes: &mut Routes, findings: &mut Vec<Finding>) {
        for (route, at) in &mut routes.http {
            let demands = [&self.guard.own, &*self.guard.of_waypoint];
            let of_route = route.actions.as_deref().and_then(|all| demands.iter().find_map(|one| one.broken_by(all)));
            let mirrors = route.actions.iter_mut().flat_map(|actions| &mut actions.mirrors);
            for to in route.destinations.iter_mut().chain(mirrors.map(|mirror| &mut mirror.destination)) {
                let headers = to.headers.as_deref();
                let own = headers.and_then(|all| demands.iter().find_map(|one| one.broken_by_headers(&all.request)));
                findings.extend(self.destination(to, of_route.clone().or(own), at));
            }
        }
        for (route, at) in &mut routes.streams {
            for to in &mut route.destinations {
                findings.extend(self.destination(to, None, at));
            }
        }
        if let Some(reason) = self.guard.unjudged() {
            let error = Some(forbidden(reason));
            let destinations = vec![WeightedDestination { error, ..WeightedDestination::new(self.name.clone()) }];
            let origin = format!("the waypoint {}", self.guard.waypoint);
            let at = Location::new(self.defining, "spec");
            let stream = StreamRoute { matches: vec![], destinations: destinations.clone(), origin: origin.clone() };
            routes.streams.push((stream, at.clone()));
            routes.http.push((HttpRoute { name: "waypoint".into(), destinations, origin, ..HttpRoute::default() }, at));
        }
    }

    /// Denies a destination if necessary. `change` says how its route changes something that a policy tests.
    fn destination(&self, to: &mut WeightedDestination, change: Option<String>, at: &Location) -> Option<Finding> {
        if to.error.is_some() {
            return None;
        }
        if to.service == *self.name
            && let Some(reason) = self.guard.unjudged()
        {
            // The Service or ServiceEntry has the finding.
            to.error = Some(forbidden(reason));
            return None;
        }
        // A client judges before its route changes anything. An older client does not, so it must find no endpoint.
        let is_by_client = matches!(self.guard.judge, Judge::Clients(_));
        if is_by_client && self.is_guarded_host(&to.service) {
            return None;
        }
        let reason = match change {
            Some(change) => format!(
                "its calls are denied, because {change}, and the workload would see only the result; remove the change, \
                 or write the policy for the changed request and give it a selector"
            ),
            None if self.is_judged(to) => return self.stricter(to, at),
            None if is_by_client => format!(
                "it sends nothing to {}, where {} would not hold; bind both hosts to the waypoint {} and its policies, or \
                 let the policies select the destination and label the entry istio.io/use-waypoint: none",
                to.service,
                self.guard.some_policy(),
                self.guard.waypoint
            ),
            None => format!(
                "it sends nothing to {}, because the workloads there may admit more than the policies of {}, such as {}; \
                 bind that Service to the waypoint {}, and name both Services in the targetRefs of their policies",
                to.service,
                self.name,
                self.guard.some_policy(),
                self.guard.waypoint
            ),
        };
        to.error = Some(forbidden(reason.clone()));
        Some(at.finding(Kind::Invalid, reason))
    }

    /// Reports a destination whose own ALLOW policies may deny the calls of the route, which they do not see in Istio.
    fn stricter(&self, to: &WeightedDestination, at: &Location) -> Option<Finding> {
        let others = self.waypoints.guards.get(&to.service)?.of_service.as_ref()?.allowing();
        let other = others.first()?;
        let missing = self.guard.allowing().into_iter().find(|name| !others.contains(name))?;
        let reason = format!(
            "its calls must also pass the ALLOW policies of {}, such as {other}; add that Service to the targetRefs of \
             {missing}",
            to.service
        );
        Some(at.finding(Kind::Unsupported, reason))
    }

    fn is_guarded_host(&self, host: &ServiceName) -> bool {
        let guard = self.waypoints.guards.get(host).and_then(|guards| guards.of_entries.get(self.defining.namespace()));
        guard.is_some_and(|guard| guard.judge != Judge::Workloads)
    }

    fn is_judged(&self, to: &WeightedDestination) -> bool {
        let other = self.waypoints.guards.get(&to.service).and_then(|guards| guards.of_service.as_ref());
        to.service == *self.name || other.is_some_and(|other| self.guard.is_kept_by(other)) || self.is_part(to)
    }

    /// Returns true if a destination has only workloads and ports that the guarded Service has too.
    fn is_part(&self, to: &WeightedDestination) -> bool {
        let whole = service_spec(self.defining).filter(|_| self.guard.judge == Judge::Workloads);
        let part = self.objects.of_service(&to.service).iter().find_map(service_spec);
        let Some((whole, part)) = whole.zip(part) else { return false };
        let mut ports = part.ports.iter().filter(|port| to.port.is_none_or(|number| number == port.port));
        to.service.namespace() == self.name.namespace()
            && whole.selector.iter().all(|(label, value)| part.selector.get(label) == Some(value))
            && ports.all(|port| whole.ports.iter().any(|own| own.target() == port.target()))
    }
}

fn service_spec(located: &Located) -> Option<&ServiceSpec> {
    if let Body::Service(spec) = &located.object.body { Some(spec) } else { None }
}

fn forbidden(reason: String) -> DestinationError {
    DestinationError { status: 403, reason }
}
