//! What the catalogs of the clusters show about a service: endpoints that requests have left, and exports that disagree.

use std::collections::HashMap;

use super::symptom::Symptom;
use crate::{
    api::overview::ProblemKind,
    state::State,
    summary::{Cause, RouteState},
    words::list,
};

/// A change of ports does not reach all clusters at the same moment.
const ROLLOUT_MS: u64 = 10_000;

pub(super) fn unhealthy_endpoints(state: &State) -> Vec<Symptom> {
    let failed = state.disturbed_routes().filter(|route| route.entry.state() >= RouteState::FailedOver);
    let symptoms = failed.filter_map(|route| {
        // The reason of a route is about the first cluster that requests have left.
        let (cluster, place) = route.places().find(|(_, place)| place.left)?;
        (place.cause() == Cause::Unhealthy).then(|| {
            let service = &route.entry.service;
            let reason = route.entry.reason.strip_prefix(&format!("{cluster}: ")).unwrap_or(&route.entry.reason);
            let text = format!("{service} is unhealthy in {cluster}: {reason}");
            Symptom::new(ProblemKind::Unhealthy, text).cluster(cluster).service(service).after_ms(0)
        })
    });
    symptoms.collect()
}

pub(super) fn differing_ports(state: &State) -> Vec<Symptom> {
    let mut first_exports = HashMap::new();
    let mut symptoms = vec![];
    for route in state.routes().filter(|route| !route.entry.ports.is_empty()) {
        let service = route.entry.service.as_str();
        let first = *first_exports.entry(service).or_insert(route);
        if first.entry.ports != route.entry.ports {
            let text = format!(
                "{service} is exported with different ports: {} in {}, but {} in {}",
                ports(&first.entry.ports),
                first.from,
                ports(&route.entry.ports),
                route.from
            );
            let symptom = Symptom::new(ProblemKind::PortsDiffer, text).service(service).after_ms(ROLLOUT_MS);
            symptoms.push(symptom.remedy("give its Service the same ports in all clusters"));
        }
    }
    symptoms
}

fn ports(numbers: &[u32]) -> String {
    let texts: Vec<_> = numbers.iter().map(u32::to_string).collect();
    list(texts.iter().map(String::as_str))
}
