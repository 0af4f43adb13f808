//! Completes the faults of applications: where their requests go now, what to do, and the headline.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    advice::{Circumstances, advice},
    assessment::has_errors,
    fault::Fault,
    requests::Requests,
    symptom::Symptom,
};
use crate::{
    api::overview::ProblemKind,
    state::{Route, State, declines::finding::Finding},
    summary::Cause,
    words::{list, percent, shares},
};

/// A cluster that serves fewer requests a second has not shown that it is well.
const MIN_WELL_RPS: f64 = 0.5;

pub(super) fn symptoms(state: &State, requests: &Requests<'_>, faults: &[Fault<'_>]) -> Vec<Symptom> {
    let mut by_service = BTreeMap::<&str, Vec<&Fault<'_>>>::new();
    faults.iter().for_each(|fault| by_service.entry(fault.service).or_default().push(fault));
    let mut symptoms = vec![];
    for of_service in by_service.values() {
        for fault in of_service {
            let route = state.route(fault.client, fault.service);
            let better_cluster = better_cluster(requests, route, of_service);
            let broken = of_service.iter().filter(|other| !other.is_partial());
            let broken: BTreeSet<_> = broken.map(|other| other.cluster).collect();
            let circumstances = Circumstances {
                dependency: requests.troubled_dependency(fault, |callee| by_service.contains_key(callee)),
                is_everywhere: !fault.is_partial() && broken.len() > 1 && better_cluster.is_none(),
                has_overload: of_service
                    .iter()
                    .any(|other| other.kind == ProblemKind::Overloaded && other.cluster == fault.cluster),
                better_cluster,
                policy: route.and_then(|route| route.entry.policy.split_whitespace().next()),
                drained_cluster: route.and_then(drained_cluster),
            };
            let text = format!("{}{}", fault.text, outlook(requests, fault, route, &circumstances));
            let mut symptom = Symptom::new(fault.kind, text).cluster(fault.cluster.as_str()).service(fault.service);
            symptom.declines = fault.declines.cloned();
            // The headline is about the service at the end of a chain, and about an overload that may explain a hang.
            let may_be_overload = circumstances.has_overload && fault.kind == ProblemKind::Hanging;
            symptom.headline =
                headline(fault, of_service).filter(|_| circumstances.dependency.is_none() && !may_be_overload);
            symptoms.push(symptom.remedy(advice(fault, &circumstances)).after_ms(fault.must_last_ms));
        }
    }
    symptoms
}

/// Returns a cluster of the route that is seen to serve the service well.
fn better_cluster<'a>(requests: &Requests<'_>, route: Option<Route<'a>>, faults: &[&Fault<'_>]) -> Option<&'a str> {
    let route = route?;
    let mut clusters = route.places().map(|(cluster, _)| cluster);
    clusters.find(|cluster| {
        let is_faulty = faults.iter().any(|fault| fault.cluster.as_str() == *cluster && !fault.is_partial());
        !is_faulty && requests.served(&route.entry.service, cluster).all >= MIN_WELL_RPS
    })
}

fn drained_cluster(route: Route<'_>) -> Option<&str> {
    route.places().find(|(_, place)| place.left && place.cause() == Cause::Operation).map(|(cluster, _)| cluster)
}

/// Says what becomes of the requests.
fn outlook(
    requests: &Requests<'_>,
    fault: &Fault<'_>,
    route: Option<Route<'_>>,
    circumstances: &Circumstances<'_>,
) -> String {
    let served = requests.served(fault.service, fault.cluster.as_str());
    // The text of a fault without declines has its failures already.
    let failures = if fault.declines.is_some() && has_errors(&served) {
        format!("; {} of the requests there fail", percent((served.failed / served.all).min(1.0)))
    } else {
        String::new()
    };
    if let Some(Finding { spilled, clients, .. }) = fault.declines
        && let Some(destinations) = shares(spilled)
    {
        let clients = list(clients.iter().map(|client| client.as_str()));
        return format!("{failures}; {destinations} of the requests from {clients}");
    }
    let Some(route) = route else { return failures };
    let has_other_cluster = route.places().any(|(name, place)| name != fault.cluster.as_str() && place.healthy > 0);
    let outlook = if fault.is_partial() && failures.is_empty() && served.all > 0.0 {
        "other pods take the requests".into()
    } else if !has_other_cluster {
        "no other cluster can serve it".into()
    } else if route.place(fault.cluster).is_some_and(|place| place.cause() == Cause::Unhealthy) {
        "traffic is moving away".into()
    } else if circumstances.is_everywhere {
        "other clusters are no better".into()
    } else if let Some(policy) = circumstances.policy {
        format!("policy {policy} has not moved traffic")
    } else {
        "its requests stay there".into()
    };
    format!("{failures}; {outlook}")
}

/// Errors and slow answers without declines have no headline of their own, because the state of the service says as much.
fn headline(fault: &Fault<'_>, of_service: &[&Fault<'_>]) -> Option<String> {
    let verb = match fault.declines {
        Some(finding) => finding.condition.verb(),
        None if fault.kind == ProblemKind::Hanging => "does not answer in time",
        None => return None,
    };
    let alike = || of_service.iter().filter(|other| other.kind == fault.kind);
    if let Some(finding) = fault.declines.filter(|_| alike().count() == 1) {
        return Some(format!("{} {}.", fault.service, finding.describe()));
    }
    let clusters: Vec<_> = alike().map(|other| other.cluster.as_str()).collect();
    let spilled_to = alike().filter_map(|other| other.declines).flat_map(|finding| finding.spilled.keys());
    let destinations = list(spilled_to.map(String::as_str).filter(|cluster| !clusters.contains(cluster)));
    let outlook = if destinations.is_empty() { String::new() } else { format!("; requests move to {destinations}") };
    Some(format!("{} {verb} in {}{outlook}.", fault.service, list(clusters)))
}
