//! Attaches routes to their parents, and reports the status for each parent.

use std::{
    cell::LazyCell,
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use super::{
    backends::{OfGateway, OfMesh},
    gateway::Gateway,
    mesh, waypoint,
};
use crate::{
    compile::{
        finding::Kind,
        gateway_api::{
            backend_tls::Callers,
            catalog::Catalog,
            problem::{Problem, Report, accepted, describe, resolved_refs},
            route::{Route, Source},
            status::{Condition, Parents, Status},
        },
        inputs::located::Located,
        shared_sources::SharedSources,
    },
    resource::gateway_api::{GROUP, reference::ParentRef},
};

pub(super) struct Attachments<'a> {
    sources: &'a SharedSources<'a>,
    catalog: &'a Catalog<'a>,
    /// By namespace and name; `None` for those of other controllers.
    gateways: BTreeMap<(&'a str, &'a str), Option<Gateway<'a>>>,
    /// By namespace and name.
    waypoints: BTreeSet<(&'a str, &'a str)>,
    pub(super) callers: Callers,
}

impl<'a> Attachments<'a> {
    pub(super) fn new(sources: &'a SharedSources<'a>, catalog: &'a Catalog<'a>) -> Self {
        Self { sources, catalog, gateways: BTreeMap::new(), waypoints: BTreeSet::new(), callers: Callers::new() }
    }

    pub(super) fn add_gateway(&mut self, located: &'a Located, gateway: Option<Gateway<'a>>) {
        self.gateways.insert((located.namespace(), &located.object.metadata.name), gateway);
    }

    pub(super) fn add_waypoint(&mut self, located: &'a Located) {
        self.waypoints.insert((located.namespace(), &located.object.metadata.name));
    }

    pub(super) fn into_gateways(self) -> impl Iterator<Item = Gateway<'a>> {
        self.gateways.into_values().flatten()
    }

    /// Routes must be added in the order of precedence, after all Gateways.
    pub(super) fn add_route(&mut self, source: Source<'a>, report: &mut Report) {
        let (sources, catalog, located) = (self.sources, self.catalog, source.located);
        let for_gateways = LazyCell::new(|| Rc::new(source.translate(&OfGateway { sources, catalog })));
        let for_mesh = LazyCell::new(|| source.translate(&OfMesh(sources)));
        let mut parents = Parents::new();
        for (index, parent) in source.spec.parent_refs.iter().enumerate() {
            let field = format!("spec.parentRefs[{index}]");
            let key = (parent.namespace.as_deref().unwrap_or(located.namespace()), parent.name.as_str());
            if parent.is_gateway() && self.waypoints.contains(&key) {
                let problem = waypoint::as_parent(&field);
                report.add(located, [&problem]);
                if waypoint::is_served(catalog) {
                    parents.insert(parent.clone(), conditions(&for_mesh, Some(problem)));
                }
                continue;
            }
            let (route, result) = match self.gateways.get_mut(&key).filter(|_| parent.is_gateway()) {
                Some(Some(gateway)) => {
                    (&**for_gateways, attach(gateway, source, &for_gateways, parent, catalog, &field))
                }
                Some(None) => continue,
                None if parent.is_service() || parent.service_entry(key.0).is_some() => (
                    &*for_mesh,
                    check_rules(&for_mesh).and_then(|()| mesh::check_parent(sources, located, parent, &field)),
                ),
                None => {
                    report.add(located, [&unknown_parent(parent, key.0, &field)]);
                    continue;
                }
            };
            for service in route.services().filter(|_| parent.is_gateway() && result.is_ok()) {
                self.callers.entry(service.clone()).or_default().insert(ParentRef::new(GROUP, "Gateway", key.0, key.1));
            }
            if let (Some(Some(gateway)), true) = (self.gateways.get(&key), parent.is_gateway() && result.is_ok()) {
                let namespace = gateway.proxies().pods.namespace;
                for reason in route.services().filter_map(|service| sources.why_hidden(service, &namespace)) {
                    report.add(located, [&Problem::new(Kind::NoService, "BackendNotFound", &field, reason)]);
                }
            }
            // The routes of a service report missing backends themselves.
            let unresolved = route.unresolved.iter().filter(|one| parent.is_gateway() || one.kind == Kind::Invalid);
            report.add(located, unresolved.chain(&route.dropped).chain(&route.warnings).chain(result.as_ref().err()));
            parents.insert(parent.clone(), conditions(route, result.err()));
        }
        if source.spec.use_default_gateways.as_deref() == Some("All") {
            report.add(located, [&Problem::unsupported("spec.useDefaultGateways", "name the Gateways in parentRefs")]);
        }
        report.set_status(located, Status::Attached(parents));
    }
}

fn unknown_parent(parent: &ParentRef, namespace: &str, field: &str) -> Problem {
    if !parent.is_gateway() {
        return Problem::unsupported(
            field,
            "the mesh attaches routes to a Gateway, to a Service with the group \"\", or to a ServiceEntry",
        );
    }
    let message = format!("there is no Gateway {namespace}/{}; create it, or correct the name", parent.name);
    Problem::new(Kind::NoGateway, "NoMatchingParent", field, message)
}

/// Fails if all rules were dropped.
fn check_rules(route: &Route) -> Result<(), Problem> {
    route.dropped.first().filter(|_| route.http.is_empty()).cloned().map_or(Ok(()), Err)
}

fn attach(
    gateway: &mut Gateway<'_>,
    source: Source<'_>,
    route: &Rc<Route>,
    parent: &ParentRef,
    catalog: &Catalog<'_>,
    field: &str,
) -> Result<(), Problem> {
    check_rules(route)?;
    let name = gateway.located.describe();
    let fail = |reason, what: &str| Err(Problem::invalid(reason, field, format!("no listener of {name} {what}")));
    let mut listeners: Vec<_> =
        gateway.listeners.iter_mut().filter(|one| parent.selects(&one.spec.name, one.spec.port)).collect();
    if listeners.is_empty() {
        return fail("NoMatchingParent", "has this sectionName and port; correct or remove them");
    }
    listeners.retain(|listener| listener.allows(source, catalog));
    if listeners.is_empty() {
        return fail(
            "NotAllowedByListeners",
            "allows this kind from this namespace; see its protocol and allowedRoutes",
        );
    }
    listeners.retain_mut(|listener| listener.attach(route, &source.spec.hostnames));
    if listeners.is_empty() {
        return fail("NoMatchingListenerHostname", "serves one of spec.hostnames; see its hostname");
    }
    Ok(())
}

fn conditions(route: &Route, rejection: Option<Problem>) -> Vec<Condition> {
    let mut conditions = vec![accepted(rejection.as_slice(), &route.warnings), resolved_refs(&route.unresolved)];
    if rejection.is_none() && !route.dropped.is_empty() {
        // The API prescribes the beginning.
        let message = format!("Dropped Rule: {}", describe(&route.dropped));
        conditions.push(Condition::new("PartiallyInvalid", true, "UnsupportedValue", message));
    }
    conditions
}
