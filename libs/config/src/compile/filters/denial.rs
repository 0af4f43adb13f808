//! Denies the requests that a guard would have seen if it were not refused. Otherwise one wrong field would open a service
//! to everyone.

use std::collections::BTreeMap;

use isthmus_mesh::{
    json_size::json_size,
    model::filter::{Action, Condition, Direction, Filter, Level},
};

use super::{
    MAX_BYTES,
    envoy_filter::{self, ALL_DIRECTIONS},
    targets::{self, AtIngress},
    traffic_extension,
};
use crate::{
    compile::inputs::{local_objects::LocalObjects, located::Located},
    resource::guard::Requests,
};

/// Bytes with the denials. They may exceed the limit of a namespace, since that limit may be the reason for the refusal.
const MAX_BYTES_WITH_DENIALS: usize = MAX_BYTES + 64 * 1024;

/// Adds the denials of a refused object to the filters of its namespace, which have `bytes`.
pub(super) fn add(
    located: &Located,
    at_ingress: Option<&AtIngress>,
    objects: &LocalObjects,
    filters: &mut Vec<Filter>,
    bytes: &mut usize,
) {
    let Some(guard) = located.object.guard().filter(|_| *bytes <= MAX_BYTES_WITH_DENIALS) else { return };
    let mut scopes: Vec<_> = guard.requests.iter().flat_map(scopes).collect();
    scopes.dedup();
    for labels in targets::selectors(located, &guard.selection, objects, &mut vec![]) {
        for (conditions, directions) in &scopes {
            let mut filter = denial(located, labels.clone(), directions.clone(), conditions.clone());
            filter.conditions.extend(at_ingress.into_iter().flat_map(|own| own.conditions.iter().cloned()));
            *bytes += json_size(&filter);
            if *bytes > MAX_BYTES_WITH_DENIALS {
                // One denial of everything stands for the rest of this object and for all later ones.
                let labels = at_ingress.map(|_| targets::shared_ingress()).unwrap_or_default();
                let conditions = at_ingress.map(|own| own.of_namespace.clone()).unwrap_or_default();
                return filters.push(denial(located, labels, ALL_DIRECTIONS.into(), conditions));
            }
            filters.push(filter);
        }
    }
}

fn scopes(requests: &Requests) -> Vec<(Vec<Condition>, Vec<Direction>)> {
    match requests {
        Requests::All => vec![(vec![], ALL_DIRECTIONS.into())],
        Requests::Directions(directions) => vec![(vec![], directions.to_vec())],
        Requests::Extension(matches) => traffic_extension::scopes(matches),
        Requests::Patch(patch) => vec![envoy_filter::guarded_scope(patch)],
    }
}

fn denial(
    located: &Located,
    labels: BTreeMap<String, String>,
    directions: Vec<Direction>,
    conditions: Vec<Condition>,
) -> Filter {
    Filter {
        origin: format!("{}, which is refused", located.describe()),
        labels,
        directions,
        level: Level::Route,
        conditions,
        action: Action::deny_for_invalid_guard(),
        is_fallback: false,
    }
}
