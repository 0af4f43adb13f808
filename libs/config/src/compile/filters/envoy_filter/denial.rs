//! Denies the requests that a refused object would have shown to an authorizer, a check of tokens, a login, or a script
//! that may answer or change them. Otherwise one wrong field would open the service to everyone.
//!
//! What cannot be read of a `match` is left out. That denies more requests, never fewer.

use std::collections::BTreeMap;

use isthmus_mesh::{
    json_size::json_size,
    model::filter::{Action, Condition, Direction, Filter, Level},
};

use super::{
    matching::{self, ALL_DIRECTIONS},
    node::{Node, Reading},
};
use crate::{
    compile::{
        filters::traffic_extension,
        gateway_api::status::GATEWAY_LABEL,
        inputs::{local_objects::LocalObjects, located::Located},
    },
    resource::{
        Body,
        istio::{
            envoy_filter::{EnvoyFilterSpec, is_authorizer},
            script,
            traffic_extension::TrafficExtensionSpec,
            waypoint,
        },
    },
};

/// The end of the finding of an object that denies requests.
pub(crate) const CONSEQUENCE: &str = ". Until then, the requests that it guards get 403";
/// Bytes by which denials may exceed the limit of a namespace, since that limit may be the reason for the refusal.
const RESERVE: usize = 64 * 1024;

/// Adds the denials of a refused object to the filters of its namespace, which have `bytes`. Returns true if there are any.
pub(crate) fn add(
    located: &Located,
    objects: &LocalObjects,
    filters: &mut Vec<Filter>,
    bytes: &mut usize,
    max_bytes: usize,
) -> bool {
    let denials = match &located.object.body {
        Body::EnvoyFilter(spec) => denials(located, spec, objects),
        Body::TrafficExtension(spec) => denials_of_extension(located, spec, objects),
        _ => return false,
    };
    if denials.is_empty() {
        return false;
    }
    let had_room = *bytes <= max_bytes + RESERVE;
    *bytes += json_size(&denials);
    if *bytes <= max_bytes + RESERVE {
        filters.extend(denials);
    } else if had_room {
        // One denial of everything stands for this object and for all later ones.
        filters.push(denial(located, BTreeMap::new(), ALL_DIRECTIONS.into(), vec![]));
    }
    true
}

/// Returns true if a patch inserts a filter that decides who may pass, or turns one on for a route.
pub(super) fn needs_authorizer(patch: &Node<'_>) -> bool {
    let names_authorizer = |name: &str, config: &Node<'_>| {
        let kind = config.typed().map(|(kind, _)| kind).unwrap_or_default();
        is_authorizer(name)
            || is_authorizer(&kind)
            || !config.get("requirement_name").or(config.at("value.requirement_name")).is_absent()
    };
    let is_disabled =
        |config: &Node<'_>| config.get("disabled").or(config.at("value.disabled")).flag_or(false).unwrap_or_default();
    let value = patch.at("patch.value");
    // A patch that is merged into the filter changes one that exists, such as that of a CUSTOM policy.
    let is_inserted = !["MERGE", "REMOVE"].iter().any(|operation| patch.at("patch.operation").is(operation))
        && names_authorizer(&value.get("name").text_or("").unwrap_or_default(), &value.get("typed_config"));
    let of_routes =
        value.get("typed_per_filter_config").or(value.get("per_filter_config")).entries().unwrap_or_default();
    is_inserted || of_routes.iter().any(|(name, config)| names_authorizer(name, config) && !is_disabled(config))
}

fn denials(located: &Located, spec: &EnvoyFilterSpec, objects: &LocalObjects) -> Vec<Filter> {
    let reading = Reading::default();
    let patches = spec.config_patches.iter().map(|patch| reading.root(patch, String::new()));
    let labels = labels(located, spec, objects);
    // The parser keeps an invalid object only for its guard, so the guard is in patches that could not be read.
    if located.object.source.is_partial && spec.config_patches.is_empty() {
        return vec![denial(located, labels, ALL_DIRECTIONS.into(), vec![])];
    }
    let mut denials = vec![];
    let guards = |patch: &Node<'_>| needs_authorizer(patch) || script::has_guard(&patch.whole());
    for patch in patches.filter(|patch| !patch.get("apply_to").is("CLUSTER") && guards(patch)) {
        let written = patch.get("match");
        let level = if written.get("route_configuration").is_absent() { Level::Listener } else { Level::Route };
        let (directions, conditions) = matching::scope(&written, level)
            .unwrap_or_else(|_| (matching::directions(&written).unwrap_or_else(|_| ALL_DIRECTIONS.into()), vec![]));
        denials.push(denial(located, labels.clone(), directions, conditions));
    }
    denials.dedup();
    denials
}

fn denials_of_extension(located: &Located, spec: &TrafficExtensionSpec, objects: &LocalObjects) -> Vec<Filter> {
    // The parser keeps an invalid object only for its guard, which may be in a field that could not be read.
    let guards = located.object.source.is_partial || spec.lua.iter().any(|lua| script::is_guard(&lua.inline_code));
    if !guards {
        return vec![];
    }
    let mut denials = vec![];
    for labels in traffic_extension::selectors(located, spec, objects, &mut vec![]) {
        for (conditions, directions) in traffic_extension::scopes(&spec.matches) {
            denials.push(denial(located, labels.clone(), directions, conditions));
        }
    }
    denials
}

/// Returns the labels of the proxies that an object is for.
fn labels(located: &Located, spec: &EnvoyFilterSpec, objects: &LocalObjects) -> BTreeMap<String, String> {
    let is_waypoint = |name: &str| {
        let gateway = objects.gateways().get(&format!("{}/{name}", located.namespace()));
        gateway.is_some_and(|gateway| waypoint::spec_of(&gateway.object).is_some())
    };
    match spec.target_refs.as_slice() {
        // Only on Kubernetes does a Gateway have proxies of its own.
        [target] if located.is_from_api_server() && target.get("kind").is_some_and(|kind| kind == "Gateway") => {
            // A waypoint has none, so the whole namespace denies in its place.
            let name = target.get("name").and_then(|name| name.as_str()).filter(|name| !is_waypoint(name));
            name.map(|name| (GATEWAY_LABEL.to_owned(), name.to_owned())).into_iter().collect()
        }
        _ => spec.workload_selector.labels.clone(),
    }
}

fn denial(
    located: &Located,
    labels: BTreeMap<String, String>,
    directions: Vec<Direction>,
    conditions: Vec<Condition>,
) -> Filter {
    let origin = format!("{}, which is refused", located.describe());
    Filter {
        origin,
        labels,
        directions,
        level: Level::Route,
        conditions,
        action: Action::deny_for_invalid_guard(),
        is_fallback: false,
    }
}
