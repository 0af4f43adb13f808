//! Denies the requests that a guard would have seen if it were not refused. Otherwise one wrong field would open a service
//! to everyone.

use std::collections::BTreeMap;

use isthmus_mesh::{
    json_size::json_size,
    model::{
        filter::{Action, Condition, Direction, Filter, Level},
        security::internal::whole_ingress,
    },
};

use super::{
    MAX_BYTES,
    at_ingress::AtIngress,
    envoy_filter::{self, ALL_DIRECTIONS},
    targets, traffic_extension,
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
    let unlimited = AtIngress::default();
    let AtIngress { named, of_namespace, .. } = at_ingress.unwrap_or(&unlimited);
    for labels in targets::selectors(located, &guard.selection, objects, &mut vec![]) {
        for (conditions, directions) in &scopes {
            let forms = named.of(&denial(located, labels.clone(), directions.clone(), conditions.clone()));
            *bytes += forms.iter().map(json_size).sum::<usize>();
            if *bytes > MAX_BYTES_WITH_DENIALS {
                // One denial of everything stands for the rest of this object and for all later ones.
                let labels = at_ingress.map(|_| whole_ingress().labels).unwrap_or_default();
                return filters.extend(of_namespace.of(&denial(located, labels, ALL_DIRECTIONS.into(), vec![])));
            }
            filters.extend(forms);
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
