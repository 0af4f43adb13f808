//! Turns causes into the symptoms of applications: where their requests go now, what to do, and the headline.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    advice::{Circumstances, advice},
    assessment::has_errors,
    blame::{Blame, look_at},
    causes::Cause as RootCause,
    fault::{Fault, without_consequences},
    incidents::rejection,
    requests::Requests,
    symptom::Symptom,
};
use crate::{
    api::overview::ProblemKind,
    state::{Route, State, declines::finding::Finding},
    summary::{Cause, Deviation, Incident, IncidentKind, StatusCode},
    words::{list, percent, shares},
};

/// A cluster that serves fewer requests a second has not shown that it is well.
const MIN_WELL_RPS: f64 = 0.5;

/// Returns the symptoms of a cause and of its victims, and the blame. There is no blame for mere distance.
pub(super) fn symptoms(state: &State, requests: &Requests<'_>, cause: RootCause<'_>) -> (Vec<Symptom>, Option<Blame>) {
    let faults = cause.harms.iter().flat_map(|(key, harm)| Fault::of_harm(state, requests, *key, harm));
    let faults = without_consequences(faults.collect());
    let mut by_service = BTreeMap::<&str, Vec<&Fault<'_>>>::new();
    faults.iter().for_each(|fault| by_service.entry(fault.service).or_default().push(fault));
    let own = by_service.remove(cause.service).filter(|_| !cause.is_distance).unwrap_or_default();
    let mut symptoms: Vec<_> = own.iter().map(|fault| symptom(state, requests, fault, &own)).collect();
    symptoms.sort_by_key(|symptom| symptom.subject.kind);
    let headline = symptoms.iter().find_map(|symptom| symptom.headline.clone());
    if let [_, others @ ..] = cause.candidates.as_slice() {
        let clause = format!("the evidence does not decide, so look also at {}", list(others.iter().copied()));
        symptoms = symptoms.into_iter().map(|symptom| symptom.with_further_remedy(&clause)).collect();
    }
    for (service, of_service) in &by_service {
        // Requests that fail after a timeout are slow too, and one line is enough for a victim.
        let fails_too =
            |slow: &Fault<'_>| of_service.iter().any(|it| it.cluster == slow.cluster && it.kind != slow.kind);
        for fault in of_service.iter().filter(|fault| fault.kind != ProblemKind::Slow || !fails_too(fault)) {
            let mut symptom = symptom(state, requests, fault, of_service).remedy(look_at(cause.service, service));
            symptom.headline = None;
            symptom.caused_by = Some(cause.service.to_owned());
            if cause.is_distance {
                symptom = symptom.remedy(format!("the calls to {} go to a more distant cluster", cause.service));
            }
            symptoms.push(if cause.is_distance && fault.kind == ProblemKind::Slow {
                symptom.notice()
            } else {
                symptom
            });
        }
    }
    let is_harmless = cause.is_distance && faults.iter().all(|fault| fault.kind == ProblemKind::Slow);
    let mut seen = BTreeSet::from([cause.service]);
    let victims = cause.harms.iter().map(|(key, _)| key.service).filter(|service| seen.insert(service));
    let blame = Blame {
        service: cause.service.to_owned(),
        headline: match cause.is_distance {
            true => Some(format!("{} is served by a more distant cluster.", cause.service)),
            false => headline,
        },
        victims: victims.map(str::to_owned).collect(),
        candidates: cause.candidates.iter().copied().map(str::to_owned).collect(),
        chain: cause.chain,
        is_news: cause.is_news,
        fails_entry: cause.fails_entry,
    };
    (symptoms, (!is_harmless).then_some(blame))
}

/// Words a fault as if it were the service's own.
fn symptom(state: &State, requests: &Requests<'_>, fault: &Fault<'_>, of_service: &[&Fault<'_>]) -> Symptom {
    let place = |symptom: Symptom| symptom.service(fault.service).after_ms(0);
    match (fault.kind, fault.deviation) {
        (ProblemKind::Denied | ProblemKind::Rejected, Some(deviation)) => {
            let symptom = new_status(deviation).cluster(fault.cluster.as_str());
            return place(symptom.seen_from(fault.client.as_str()));
        }
        (ProblemKind::RequestsFail, _) => {
            let symptom = Symptom::new(fault.kind, fault.text.clone()).seen_from(fault.client.as_str());
            return place(symptom.remedy("`isthmus trace` shows at which hop they fail"));
        }
        _ => {}
    }
    let route = state.route(fault.client, fault.service);
    let better_cluster = better_cluster(requests, route, of_service);
    let broken: BTreeSet<_> =
        of_service.iter().filter(|other| !other.is_partial()).map(|other| other.cluster).collect();
    let is_overload = |other: &&Fault<'_>| other.kind == ProblemKind::Overloaded && other.cluster == fault.cluster;
    let circumstances = Circumstances {
        is_everywhere: !fault.is_partial() && broken.len() > 1 && better_cluster.is_none(),
        has_overload: of_service.iter().any(is_overload),
        better_cluster,
        policy: route.and_then(|route| route.entry.policy.split_whitespace().next()),
        drained_cluster: route.and_then(drained_cluster),
    };
    let text = format!("{}{}", fault.text, outlook(requests, fault, route, &circumstances));
    let mut symptom = Symptom::new(fault.kind, text).cluster(fault.cluster.as_str());
    symptom.declines = fault.declines.cloned();
    // An overload may explain a hang, and then gives the headline.
    let may_be_overload = circumstances.has_overload && fault.kind == ProblemKind::Hanging;
    symptom.headline = headline(fault, of_service, &circumstances).filter(|_| !may_be_overload);
    place(symptom.remedy(advice(fault, &circumstances)))
}

/// Words a status code that has risen as an incident of that kind would be.
fn new_status(deviation: &Deviation) -> Symptom {
    const REQUESTS: u64 = 1000;
    let Deviation { cluster, usual_cluster, .. } = deviation;
    let accepted_by = if usual_cluster.is_empty() { cluster } else { usual_cluster };
    let kind = if deviation.is_denial() { IncidentKind::Denied } else { IncidentKind::Rejected };
    let incident = Incident {
        kind: kind.into(),
        service: deviation.service.clone(),
        cluster: cluster.clone(),
        caller: deviation.caller.clone(),
        count: (deviation.share * REQUESTS as f32).round() as u64,
        total: REQUESTS,
        accepted_by: if deviation.is_change { accepted_by.clone() } else { String::new() },
        accepted_ratio: 1.0 - f64::from(deviation.usual_share),
        ..Incident::default()
    };
    let code = StatusCode::new(deviation.status).filter(|_| !deviation.is_denial());
    // What has always been rejected is listed here only if it harms other services.
    rejection(&incident, code).warning()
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

/// Errors without declines have no headline of their own unless most requests fail, because the state of the service says
/// as much.
fn headline(fault: &Fault<'_>, of_service: &[&Fault<'_>], circumstances: &Circumstances<'_>) -> Option<String> {
    let verb = match (fault.declines, fault.kind) {
        (Some(finding), _) => finding.condition.verb(),
        (None, ProblemKind::Hanging) => "does not answer in time",
        (None, ProblemKind::Slow) => {
            let is_only_slow = of_service.iter().all(|other| other.kind == ProblemKind::Slow);
            return is_only_slow.then(|| format!("{} is slow.", fault.service));
        }
        (None, _) => {
            let is_failing =
                fault.deviation.is_some_and(|one| one.share > 0.5) && circumstances.better_cluster.is_none();
            return is_failing.then(|| format!("{} is failing.", fault.service));
        }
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
