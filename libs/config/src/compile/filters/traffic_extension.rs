//! Compiles a TrafficExtension into a script for each of its targets and directions.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_lua::check;
use isthmus_mesh::model::filter::{
    Action, Condition, Direction, Filter, Level, Placement, Property, Script, ScriptLimits,
};

use super::targets;
use crate::{
    compile::{
        finding::{Finding, Kind},
        inputs::{local_objects::LocalObjects, located::Located},
    },
    resource::istio::{
        policy_target::Selection,
        traffic_extension::{SOURCE_FIELD, TrafficExtensionSpec, TrafficSelector, WorkloadMode},
    },
};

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
    let selection =
        Selection { selector: spec.selector.clone(), target_ref: None, target_refs: spec.target_refs.clone() };
    for labels in targets::selectors(located, &selection, objects, findings) {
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
