//! Limits what the VirtualServices of a namespace gain by delegation. Without a limit, a thousand rules that delegate to
//! the same thousand rules would compile to a million routes.

use std::collections::{BTreeMap, BTreeSet};

use crate::resource::{Body, Object, copies};

/// The most bytes that delegates add to the VirtualServices of one namespace, counted like the size of an object.
pub(crate) const MAX_DELEGATED_BYTES: usize = 16 << 20;

/// A rule that delegates: `namespace/name` of its VirtualService, and its index in `spec.http`.
pub(crate) type Delegation = (String, usize);

/// Returns the rules that do not fit. The largest are left out, so that a delegate that grows loses its own routes and not
/// those of other teams. `find` returns the delegate with a `namespace/name`.
pub(super) fn oversized<'a>(
    objects: impl Iterator<Item = &'a Object>,
    find: impl Fn(&str) -> Option<&'a Object>,
) -> BTreeSet<Delegation> {
    let mut rules = vec![];
    for Object { metadata, body, .. } in objects {
        let Body::VirtualService(spec) = body else { continue };
        let hosts = copies(body, &metadata.namespace).max(1);
        for (index, rule) in spec.http.iter().enumerate() {
            let delegate = rule.delegate.as_ref().and_then(|to| find(&to.full_name(&metadata.namespace)));
            let Some(delegate) = delegate else { continue };
            // Each condition of the delegate is merged with each condition of the rule.
            let bytes = delegate.source.cost.bytes.saturating_mul(hosts).saturating_mul(rule.matches.len().max(1));
            rules.push((bytes, &metadata.namespace, &metadata.name, index));
        }
    }
    rules.sort_unstable();
    let mut totals = BTreeMap::<_, usize>::new();
    let mut oversized = BTreeSet::new();
    for (bytes, namespace, name, index) in rules {
        let total = totals.entry(namespace).or_default();
        *total = total.saturating_add(bytes);
        oversized.extend((*total > MAX_DELEGATED_BYTES).then(|| (format!("{namespace}/{name}"), index)));
    }
    oversized
}
