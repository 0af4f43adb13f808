//! Takes the local endpoints in drained zones out of use. They count as terminating: they finish their requests, and
//! local callers fall back on them if nothing else can serve.
//!
//! Callers in other clusters cannot fall back on them, so endpoints that nothing replaces stay in use.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_mesh::model::{Endpoint, EndpointState, Endpoints};

use crate::compile::draft::Draft;

type Labels = BTreeMap<String, String>;

/// Marks the endpoints of a service that are in one of the zones.
pub(super) fn mark(endpoints: &mut Endpoints, zones: &BTreeSet<String>, draft: &Draft) {
    // The clients of a headless Service call pods by name, and a pod that is out of use loses its name in other clusters.
    if zones.is_empty() || draft.headless {
        return;
    }
    let is_drained = |endpoint: &Endpoint| zones.contains(&endpoint.locality.zone);
    let remaining: Vec<_> = endpoints.local.iter().filter(|one| one.state.is_usable() && !is_drained(one)).collect();
    // Control then steers as if the whole cluster were drained, which keeps the last cluster of each caller in use.
    if remaining.is_empty() {
        return;
    }
    let remote = endpoints.remote.values().flatten().filter(|group| group.usable > 0);
    let elsewhere: Vec<_> = remaining.iter().map(|one| &one.labels).chain(remote.map(|group| &group.labels)).collect();
    let subsets = draft.routing.subsets().map(|subset| &subset.labels);
    let irreplaceable: Vec<_> = subsets
        .filter(|subset| draft.exported.is_some() && !is_by_topology(subset))
        .filter(|subset| !elsewhere.iter().any(|labels| selects(subset, labels)))
        .collect();
    for endpoint in endpoints.local.iter_mut().filter(|one| one.state.is_usable() && is_drained(one)) {
        if !irreplaceable.iter().any(|subset| selects(subset, &endpoint.labels)) {
            endpoint.state = EndpointState::Terminating;
        }
    }
}

/// Returns true for a subset such as that of a zone, which must not keep its zone from being drained.
fn is_by_topology(subset: &Labels) -> bool {
    subset.keys().any(|label| label.starts_with("topology.kubernetes.io/"))
}

fn selects(subset: &Labels, labels: &Labels) -> bool {
    subset.iter().all(|(name, value)| labels.get(name) == Some(value))
}
