//! An application that hangs, is overloaded, fails, rejects requests or is slow in one cluster.

use std::collections::BTreeSet;

use isthmus_mesh::name::ClusterName;

use super::{
    assessment::{DEGRADED_ABOVE, has_errors},
    causes::harm::{Harm, Key, is_on_its_way},
    deviations::Call,
    incidents::caller_name,
    latency,
    requests::{Requests, is_sound},
};
use crate::{
    api::overview::ProblemKind,
    state::{
        State,
        declines::finding::{Condition, Finding},
    },
    summary::{Deviation, Protocol, Signal},
    words::percent,
};

pub(super) struct Fault<'a> {
    pub(super) kind: ProblemKind,
    pub(super) service: &'a str,
    pub(super) cluster: &'a ClusterName,
    /// A cluster whose clients suffer from it.
    pub(super) client: &'a ClusterName,
    /// What is wrong, without what the mesh does about it.
    pub(super) text: String,
    /// `None`: it shows only in the results of requests.
    pub(super) declines: Option<&'a Finding>,
    /// The call that shows it best; `None` if declines do.
    pub(super) deviation: Option<&'a Deviation>,
}

impl<'a> Fault<'a> {
    /// Returns the faults that a harm shows. There are none if the callers' proxies or a bad link may have done it.
    pub(super) fn of_harm(state: &'a State, requests: &Requests<'_>, key: Key<'a>, harm: &Harm<'a>) -> Vec<Self> {
        if !harm.findings.is_empty() {
            return harm.findings.iter().copied().filter_map(Self::of_declines).collect();
        }
        let Some(cluster) = state.names().find(|name| name.as_str() == key.cluster) else { return vec![] };
        let mut calls = harm.leading();
        calls.retain(|call| is_sound(state, call.from, cluster));
        // Stalls that may only be slow answers say least.
        let gravity = |call: &Call<'_>| (is_on_its_way(call.deviation), call.deviation.signal());
        let gravest = calls.iter().map(gravity).min();
        calls.retain(|call| Some(gravity(call)) == gravest);
        let worst = calls.iter().max_by(|a, b| a.deviation.excess_rps().total_cmp(&b.deviation.excess_rps()));
        let Some(Call { from: client, deviation, .. }) = worst.copied() else { return vec![] };
        let (kind, text) = describe(deviation, share(requests, key, &calls));
        vec![Self { kind, service: key.service, cluster, client, text, declines: None, deviation: Some(deviation) }]
    }

    fn of_declines(finding: &'a Finding) -> Option<Self> {
        let Finding { service, cluster, condition, clients, .. } = finding;
        let kind = match condition {
            Condition::Hanging => ProblemKind::Hanging,
            Condition::Overloaded => ProblemKind::Overloaded,
            Condition::Failing => ProblemKind::Errors,
        };
        let caller = finding.caller.as_ref().map(|caller| format!(" for requests of {caller}")).unwrap_or_default();
        let text = format!("{service} {} in {}{caller}", condition.verb(), finding.location());
        let client = clients.first()?;
        Some(Self { kind, service, cluster, client, text, declines: Some(finding), deviation: None })
    }

    /// Returns true if other pods of the cluster are known to be well.
    pub(super) fn is_partial(&self) -> bool {
        self.declines.is_some_and(|finding| finding.is_partial)
    }

    /// Returns true if it is the cause of the other faults of its service in its cluster.
    fn explains_others(&self) -> bool {
        self.declines.is_some() || self.kind == ProblemKind::Hanging
    }
}

/// Returns the part of all requests to a place that these calls count.
fn share(requests: &Requests<'_>, key: Key<'_>, calls: &[Call<'_>]) -> f64 {
    let served = requests.served(key.service, key.cluster);
    let deviations = || calls.iter().map(|call| call.deviation);
    let are_failures = deviations().all(|one| one.signal() == Signal::Failures && one.protocol() != Protocol::Tcp);
    if are_failures && has_errors(&served) {
        let failed = if deviations().all(Deviation::is_hang) { served.unanswered } else { served.failed };
        return (failed / served.all).min(1.0);
    }
    // The last window has too few requests for a figure.
    let harmed: f64 = deviations().map(|one| f64::from(one.rps * one.share)).sum();
    let deviating: f64 = deviations().map(|one| f64::from(one.rps)).sum();
    let all = if served.all > 2.0 * deviating { served.all } else { deviating };
    (harmed / all.max(f64::MIN_POSITIVE)).min(1.0)
}

fn describe(deviation: &Deviation, share: f64) -> (ProblemKind, String) {
    let Deviation { service, cluster, .. } = deviation;
    let part = percent(share);
    let is_tcp = deviation.protocol() == Protocol::Tcp;
    let noun = if is_tcp { "queries" } else { "requests" };
    match deviation.signal() {
        Signal::Latency => {
            (ProblemKind::Slow, format!("{service} is slow in {cluster}: {}", latency::describe(deviation)))
        }
        // The symptom of a rejection has its own text.
        Signal::Statuses if deviation.is_denial() => (ProblemKind::Denied, String::new()),
        Signal::Statuses => (ProblemKind::Rejected, String::new()),
        Signal::Declines if deviation.is_hang() => (ProblemKind::Hanging, format!("{service} hangs in {cluster}")),
        Signal::Declines => (ProblemKind::Errors, format!("{service} answers with errors in {cluster}")),
        Signal::Stalls if deviation.detail <= 0.5 => {
            let amount = if deviation.share > 0.9 { "no" } else { "only some" };
            let text = format!("{service} answers {amount} {noun} in {cluster}, and their callers still wait");
            (ProblemKind::Hanging, text)
        }
        // The cluster serves its other callers well, and other clusters may serve this caller well.
        _ if share <= DEGRADED_ABOVE => {
            let part = percent(f64::from(deviation.share));
            let caller = caller_name(&deviation.caller);
            (ProblemKind::RequestsFail, format!("{part} of the requests of {caller} to {service} in {cluster} fail"))
        }
        _ if deviation.is_hang() => {
            (ProblemKind::Hanging, format!("{service} leaves {part} of its {noun} unanswered in {cluster}"))
        }
        _ if is_tcp => (
            ProblemKind::Errors,
            format!("{service} refuses or closes connections in {cluster}, for {part} of its {noun}"),
        ),
        _ => (ProblemKind::Errors, format!("{cluster} answers {part} errors for {service}")),
    }
}

/// Drops the faults that follow from others. An overloaded service is also slow, and its requests time out. Declines say
/// most about the cause, and missing answers say more than slow ones.
pub(super) fn without_consequences(mut faults: Vec<Fault<'_>>) -> Vec<Fault<'_>> {
    let places = |matches: fn(&Fault<'_>) -> bool| -> BTreeSet<_> {
        faults.iter().filter(|fault| matches(fault)).map(|fault| (fault.service, fault.cluster)).collect()
    };
    let declining = places(|fault| fault.declines.is_some());
    let explained = places(|fault| fault.explains_others());
    faults.retain(|fault| {
        let causes = if fault.explains_others() { &declining } else { &explained };
        fault.declines.is_some() || !causes.contains(&(fault.service, fault.cluster))
    });
    faults
}
