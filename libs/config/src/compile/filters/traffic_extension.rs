//! Compiles a TrafficExtension into a script for each of its targets and directions.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_lua::check;
use isthmus_mesh::model::filter::{
    Action, Condition, Direction, Filter, Level, Placement, Property, Script, ScriptLimits,
};

use crate::{
    compile::{
        finding::{Finding, Kind},
        gateway_api::status::GATEWAY_LABEL,
        inputs::{local_objects::LocalObjects, located::Located},
    },
    resource::istio::{
        policy_target::{TargetKind, TargetRef},
        traffic_extension::{SOURCE_FIELD, TrafficExtensionSpec, TrafficSelector, WorkloadMode},
        waypoint,
    },
};

type Labels = BTreeMap<String, String>;

pub(super) fn filters(
    located: &Located,
    spec: &TrafficExtensionSpec,
    objects: &LocalObjects,
    findings: &mut Vec<Finding>,
) -> Vec<Filter> {
    // The parser refuses an object without a script.
    let Some(lua) = &spec.lua else { return vec![] };
    let warnings = check::warnings(&lua.inline_code).into_iter();
    findings.extend(warnings.map(|warning| located.finding(Kind::Unsupported, SOURCE_FIELD, warning.to_string())));
    let script = Script {
        // Istio's name, by which an EnvoyFilter can refer to it.
        name: format!("extensions.istio.io/trafficextension/{}.{}", located.namespace(), located.object.metadata.name),
        placement: Placement::Extension { phase: spec.phase, priority: spec.priority.unwrap_or_default() },
        source: Some(lua.inline_code.as_str().into()),
        named_sources: BTreeMap::new(),
        limits: ScriptLimits::default(),
    };
    let mut filters = vec![];
    for labels in selectors(located, spec, objects, findings) {
        for (conditions, directions) in scopes(&spec.matches) {
            filters.push(Filter {
                origin: located.describe(),
                labels: labels.clone(),
                directions,
                level: Level::Listener,
                conditions,
                action: Action::Script(Box::new(script.clone())),
                is_fallback: false,
            });
        }
    }
    filters
}

/// Returns the labels of the proxies that the object is for. The pods of a Gateway have its name in a label.
pub(super) fn selectors(
    located: &Located,
    spec: &TrafficExtensionSpec,
    objects: &LocalObjects,
    findings: &mut Vec<Finding>,
) -> BTreeSet<Labels> {
    if spec.target_refs.is_empty() {
        return [spec.selector.match_labels.clone()].into();
    }
    let mut selectors = BTreeSet::new();
    for (index, target) in spec.target_refs.iter().enumerate() {
        match why_without_proxies(located, target, objects) {
            Some((kind, reason)) => findings.push(located.finding(kind, format!("spec.targetRefs[{index}]"), reason)),
            None => drop(selectors.insert([(GATEWAY_LABEL.to_owned(), target.name.clone())].into())),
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
        return Some((Kind::NotEnforced, reason.into()));
    }
    gateway.is_none().then(|| (Kind::NoGateway, format!("there is no Gateway {name}; create it or correct the name")))
}

/// Returns the conditions on ports, each with its directions. A direction is there once, so no request runs the script twice.
pub(super) fn scopes(matches: &[TrafficSelector]) -> Vec<(Vec<Condition>, Vec<Direction>)> {
    let conditions = |excluded: WorkloadMode| {
        let of_side: Vec<_> = matches.iter().filter(|one| one.mode != excluded).collect();
        if matches.is_empty() || of_side.iter().any(|one| one.ports.is_empty()) {
            return Some(vec![]);
        }
        let ports: BTreeSet<_> = of_side.iter().flat_map(|one| &one.ports).map(|port| port.number).collect();
        (!ports.is_empty()).then(|| vec![Condition::equals(Property::TargetPort, ports)])
    };
    let of_servers = conditions(WorkloadMode::Client).map(|ports| (ports, vec![Direction::Inbound]));
    let of_clients =
        conditions(WorkloadMode::Server).map(|ports| (ports, vec![Direction::Outbound, Direction::Ingress]));
    match (of_servers, of_clients) {
        // Each filter has a copy of the script.
        (Some((ports, servers)), Some((same, clients))) if ports == same => vec![(ports, [servers, clients].concat())],
        (of_servers, of_clients) => of_servers.into_iter().chain(of_clients).collect(),
    }
}
