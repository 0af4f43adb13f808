//! Keeps an authorizer that waits for metadata from being skipped because the filter that sets it is missing.
//!
//! That filter may be in a refused object, or be a script that a node proxy does not run.

use std::collections::BTreeSet;

use crate::model::filter::{Action, Filter, JWT_METADATA};

/// Returns the namespaces of metadata that the authorizers among some filters wait for, and that none of the scripts among
/// them has as a string.
pub fn unset_namespaces<'a>(filters: impl Iterator<Item = &'a Filter> + Clone) -> BTreeSet<String> {
    let awaited = filters.clone().filter_map(|filter| match &filter.action {
        Action::Authorize(own) => Some(own.enabled_by.as_ref()?.namespace.clone()),
        _ => None,
    });
    let mut unset: BTreeSet<_> = awaited.filter(|namespace| namespace != JWT_METADATA).collect();
    for source in filters.flat_map(|filter| filter.action.sources()) {
        if unset.is_empty() {
            break;
        }
        for text in source.split(['"', '\'', '[', ']']) {
            unset.remove(text);
        }
    }
    unset
}

/// Makes the authorizers whose metadata nothing sets decide on all requests.
pub(super) fn enable_unreachable_authorizers(filters: &mut [Filter]) {
    let unset = unset_namespaces(filters.iter());
    for filter in filters {
        if let Action::Authorize(own) = &mut filter.action {
            own.enabled_by.take_if(|condition| unset.contains(&condition.namespace));
        }
    }
}
