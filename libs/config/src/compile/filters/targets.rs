//! Finds the proxies that get a filter or its denial. Of its targets only Gateways have proxies. At the other targets, a
//! security policy denies in the place of a guard.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_mesh::{
    model::{
        StringMatch,
        filter::{Condition, Property},
        ingress::INGRESS_ACCOUNT,
    },
    re2::Pattern,
};

use crate::{
    compile::{
        finding::{Finding, Kind},
        gateway_api::status::GATEWAY_LABEL,
        gateway_scope::{GatewayScope, Names, Traffic},
        inputs::{
            dependencies::Reader, local_objects::LocalObjects, located::Located, root_namespaces::RootNamespaces,
        },
    },
    resource::{
        Body,
        guard::consequence,
        istio::{
            policy_target::{Selection, TargetKind, TargetRef},
            waypoint,
        },
    },
};

type Labels = BTreeMap<String, String>;

/// Returns the namespace whose proxies get the filters of an object. `None`: all namespaces.
pub(super) fn namespace<'a>(located: &'a Located, roots: &RootNamespaces) -> Option<&'a str> {
    let is_for_all = match (&located.object.body, located.object.guard()) {
        (Body::RateLimit(_), _) => false,
        // A target is in the object's own namespace, also if that is a root namespace.
        (_, Some(guard)) if !guard.selection.target_refs.is_empty() => is_for_shared_ingress(located),
        (Body::TrafficExtension(spec), _) if !spec.target_refs.is_empty() => false,
        _ => roots.contains(located.namespace()),
    };
    (!is_for_all).then(|| located.namespace())
}

/// Returns true if the object is a guard whose Gateways have no proxies of their own, which they have only on Kubernetes.
fn is_for_shared_ingress(located: &Located) -> bool {
    let is_only_for_targets = located.object.guard().is_some_and(|one| one.selection.selector.match_labels.is_empty());
    is_only_for_targets && !located.is_from_api_server()
}

pub(super) fn shared_ingress() -> Labels {
    [("istio".into(), INGRESS_ACCOUNT.into())].into()
}

/// The requests that a guard is for at the shared ingress.
pub(super) struct AtIngress {
    /// The conditions for the Gateways that it names.
    pub(super) conditions: Vec<Condition>,
    /// The conditions for all Gateways of its namespace.
    pub(super) of_namespace: Vec<Condition>,
    /// Says that it applies to the visitors of other Gateways too.
    pub(super) overreach: Option<Finding>,
}

impl AtIngress {
    /// Returns `None` for an object that is not for the shared ingress.
    pub(super) fn new(located: &Located, roots: &RootNamespaces, reader: &Reader<'_>) -> Option<Self> {
        let selection = &located.object.guard()?.selection;
        if selection.target_refs.is_empty() || !is_for_shared_ingress(located) {
            return None;
        }
        let namespace = located.namespace();
        let targets: Vec<_> =
            selection.targets().filter(|(_, one)| one.known_kind() == Some(TargetKind::Gateway)).collect();
        let mut gateways: Vec<_> = reader.of_kind("Gateway", namespace).collect();
        gateways.retain(|gateway| waypoint::spec_of(&gateway.object).is_none());
        let of_namespace = GatewayScope::of_guard(located, roots.contains(namespace), &gateways, reader);
        gateways.retain(|gateway| targets.iter().any(|(_, target)| target.name == gateway.object.metadata.name));
        let scope = GatewayScope::of_guard(located, roots.contains(namespace), &gateways, reader);
        let field = targets.into_iter().next().filter(|_| !gateways.is_empty()).map(|(field, _)| field);
        let overreach = field.zip(GatewayScope::overreach(scope.as_ref()));
        Some(Self {
            conditions: scope.as_ref().map(conditions).unwrap_or_default(),
            of_namespace: of_namespace.as_ref().map(conditions).unwrap_or_default(),
            overreach: overreach.map(|(field, reason)| located.finding(Kind::Unsupported, field, reason).advice()),
        })
    }
}

/// Returns one list of conditions for all ports, because a filter for each port could run a script twice.
fn conditions(scope: &GatewayScope) -> Vec<Condition> {
    let mut ports = vec![];
    let mut hosts = Names::default();
    for ((port, _), visitors) in scope.visitors.iter().filter(|((_, traffic), _)| *traffic == Traffic::Requests) {
        ports.push(*port);
        hosts.add(&visitors.hosts);
    }
    let other_ports = scope.other_ports(ports);
    let of_ports = (!other_ports.is_empty())
        .then(|| Condition { is_negated: true, ..Condition::equals(Property::Port, other_ports) });
    let of_hosts =
        hosts.listed().map(|hosts| Condition::new(Property::Host, hosts.iter().map(|host| host_match(host))));
    of_ports.into_iter().chain(of_hosts).collect()
}

fn host_match(host: &str) -> StringMatch {
    let Some(suffix) = host.strip_prefix('*') else { return StringMatch::Exact(host.to_owned()) };
    // A valid host name always gives a valid pattern. If it did not, the guard would have to see all requests.
    Pattern::new(&format!(".*{}", suffix.replace('.', "\\."))).map_or(StringMatch::Present, StringMatch::Regex)
}

/// Returns the labels of the proxies that an object is for.
pub(super) fn selectors(
    located: &Located,
    selection: &Selection,
    objects: &LocalObjects,
    findings: &mut Vec<Finding>,
) -> BTreeSet<Labels> {
    let mut selectors = BTreeSet::new();
    // An invalid object may have both.
    if selection.target_refs.is_empty() || !selection.selector.match_labels.is_empty() {
        selectors.insert(selection.selector.match_labels.clone());
    }
    for (field, target) in selection.targets() {
        if let Some((kind, reason)) = why_without_proxies(located, target, objects) {
            findings.push(located.finding(kind, field, reason));
        } else if is_for_shared_ingress(located) {
            selectors.insert(shared_ingress());
        } else {
            selectors.insert([(GATEWAY_LABEL.to_owned(), target.name.clone())].into());
        }
    }
    selectors
}

fn why_without_proxies(located: &Located, target: &TargetRef, objects: &LocalObjects) -> Option<(Kind, String)> {
    let name = format!("{}/{}", located.namespace(), target.name);
    let gateway = objects.gateways().get(&name);
    let is_waypoint = gateway.is_some_and(|gateway| waypoint::spec_of(&gateway.object).is_some());
    if is_waypoint || target.known_kind() != Some(TargetKind::Gateway) {
        let reason = "only a waypoint would run the script for this target, and none runs here; give the workloads \
                      sidecars, and use a selector";
        return Some(match located.object.guard() {
            Some(_) => (Kind::DeniesAll, format!("{reason}. Until then, {}", consequence::WORKLOADS)),
            None => (Kind::NotEnforced, reason.into()),
        });
    }
    gateway.is_none().then(|| (Kind::NoGateway, format!("there is no Gateway {name}; create it or correct the name")))
}
