//! What callers see of one service in one cluster, and whether that is enough to report it.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    diagnosis::{assessment::DEGRADED_ABOVE, deviations::Call, latency},
    state::{
        State,
        declines::finding::{Condition, Finding},
    },
    summary::{Certainty, Deviation, IncidentKind, Protocol, Signal},
};

/// A new status code is reported if it replaces this part of the answers.
const MIN_STATUS_RISE: f32 = 0.1;
/// From this share of harmed requests on, a harm is severe.
const SEVERE_FROM: f32 = 0.6;
/// The share of a deviation is measured over about this time.
const MEASURED_MS: u64 = 60_000;
/// Failures that have always been there must exceed their limit by this many standard errors.
const STANDARD_ERRORS: f64 = 3.0;

/// Bad answers and late answers may have different causes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::diagnosis) enum Aspect {
    Answers,
    Time,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::diagnosis) struct Key<'a> {
    pub(in crate::diagnosis) service: &'a str,
    /// Empty if the callers' own proxies have refused or answered the requests.
    pub(in crate::diagnosis) cluster: &'a str,
    pub(in crate::diagnosis) aspect: Aspect,
}

#[derive(Debug, Default)]
pub(in crate::diagnosis) struct Harm<'a> {
    /// The deviations of the calls to it, including those that are only suspected or have ended.
    pub(in crate::diagnosis) calls: Vec<Call<'a>>,
    /// What its sidecars decline.
    pub(in crate::diagnosis) findings: Vec<&'a Finding>,
    /// True if it is reported whether or not it harms other services.
    pub(in crate::diagnosis) is_evident: bool,
    /// True if a cluster reports an incident of these calls.
    pub(super) has_incident: bool,
}

pub(super) type Harms<'a> = BTreeMap<Key<'a>, Harm<'a>>;

impl<'a> Key<'a> {
    pub(super) fn of(deviation: &'a Deviation) -> Self {
        let is_late = deviation.is_hang() || deviation.signal() == Signal::Latency;
        let aspect = if is_late { Aspect::Time } else { Aspect::Answers };
        Self { service: &deviation.service, cluster: &deviation.cluster, aspect }
    }
}

pub(super) fn harms<'a>(state: &'a State, calls: &[Call<'a>]) -> Harms<'a> {
    let mut harms = Harms::new();
    let active = calls.iter().filter(|call| call.is_active).map(|call| call.deviation);
    let delays = active.filter(|one| one.signal() == Signal::Latency && one.is_significant());
    let delayed: BTreeSet<_> = delays.map(|one| one.service.as_str()).collect();
    for call in calls {
        let harm = harms.entry(Key::of(call.deviation)).or_default();
        harm.calls.push(*call);
        harm.is_evident |= is_evident(state, *call, &delayed);
    }
    for finding in &state.declines {
        let aspect = if finding.condition == Condition::Failing { Aspect::Answers } else { Aspect::Time };
        let harm =
            harms.entry(Key { service: &finding.service, cluster: finding.cluster.as_str(), aspect }).or_default();
        harm.findings.push(finding);
        harm.is_evident = true;
    }
    let mut incidents = BTreeMap::new();
    for (from, incident) in state.incidents() {
        if matches!(incident.kind(), IncidentKind::Failing | IncidentKind::Refused) || incident.is_new_rejection() {
            incidents.insert([from.as_str(), &incident.caller, &incident.service], incident.is_new_rejection());
        }
    }
    for harm in harms.values_mut() {
        harm.has_incident = harm.calls.iter().any(|&Call { from, deviation, is_active }| {
            let is_rejection = incidents.get(&[from.as_str(), &deviation.caller, &deviation.service]);
            let signal = is_rejection.map(|it| if *it { Signal::Statuses } else { Signal::Failures });
            is_active && signal == Some(deviation.signal())
        });
        // A sidecar declines only after several failures, of which each caller may have seen few.
        harm.is_evident |= harm.has_active(Signal::Declines) && harm.has_active(Signal::Failures);
    }
    harms
}

impl<'a> Harm<'a> {
    /// Returns the calls that say most about it. A deviation that goes on counts before one that has ended, a significant
    /// one before a suspected one, a change before what has always been, and what callers feel before declines
    /// and ordinary status codes.
    pub(in crate::diagnosis) fn leading(&self) -> Vec<Call<'a>> {
        let weight = |Call { deviation, .. }: &Call<'_>| {
            let is_felt = deviation.signal() != Signal::Declines && !deviation.is_ordinary_status();
            (!deviation.has_ended, is_felt && deviation.is_significant(), is_felt, deviation.is_change)
        };
        let heaviest = self.calls.iter().map(weight).max();
        self.calls.iter().filter(|call| Some(weight(call)) == heaviest).copied().collect()
    }

    pub(super) fn is_significant(&self) -> bool {
        self.is_evident || self.calls.iter().any(|call| call.deviation.is_significant())
    }

    /// Returns true if the latest requests show that it is over.
    pub(super) fn has_ended(&self) -> bool {
        self.findings.is_empty() && self.calls.iter().all(|call| call.deviation.has_ended)
    }

    /// Returns the time since its onset. `None`: only its sidecars have noticed it.
    pub(super) fn age_ms(&self) -> Option<u64> {
        self.leading().iter().map(|call| call.deviation.age_ms).max()
    }

    /// Returns the requests a second that it harms.
    pub(super) fn excess_rps(&self) -> f64 {
        self.leading().iter().map(|call| call.deviation.excess_rps()).sum()
    }

    /// Returns about how many requests it has harmed lately.
    pub(super) fn harmed_requests(&self) -> f64 {
        let harmed = |Call { deviation, .. }: &Call<'_>| {
            let lasted_ms = deviation.age_ms.saturating_sub(deviation.quiet_ms).min(MEASURED_MS);
            deviation.excess_rps() * lasted_ms as f64 / 1000.0
        };
        self.leading().iter().map(harmed).sum()
    }

    /// Returns true if it affects most requests of some caller, or if its sidecars decline requests.
    pub(super) fn is_severe(&self) -> bool {
        !self.findings.is_empty() || self.leading().iter().any(|call| call.deviation.share >= SEVERE_FROM)
    }

    /// Returns true if it only concerns calls that have come from another cluster.
    pub(super) fn has_moved(&self) -> bool {
        self.leading().iter().all(|call| !call.deviation.usual_cluster.is_empty())
    }

    /// Returns true if callers get their answers, and only wait longer for them.
    pub(super) fn is_only_slow(&self) -> bool {
        let is_slow = |one: &Deviation| one.signal() == Signal::Latency || is_on_its_way(one);
        self.findings.is_empty() && self.leading().iter().all(|call| is_slow(call.deviation))
    }

    pub(super) fn has_active(&self, signal: Signal) -> bool {
        self.calls.iter().any(|call| call.deviation.signal() == signal && call.is_active)
    }
}

/// Returns true for stalls that may only be slow answers: nobody has given up, and there was no lasting silence.
pub(in crate::diagnosis) fn is_on_its_way(deviation: &Deviation) -> bool {
    let is_silence = deviation.protocol() != Protocol::Tcp && deviation.certainty() == Certainty::Confirmed;
    deviation.signal() == Signal::Stalls && deviation.detail <= 0.5 && !is_silence
}

/// `delayed` has the services whose own answers have become slower.
fn is_evident(state: &State, call: Call<'_>, delayed: &BTreeSet<&str>) -> bool {
    let deviation = call.deviation;
    let is_confirmed = deviation.certainty() == Certainty::Confirmed;
    let is_tcp = deviation.protocol() == Protocol::Tcp;
    let is_evident = match deviation.signal() {
        // Clients that restart close many connections at once.
        Signal::Failures if is_tcp => is_confirmed,
        Signal::Failures => deviation.is_significant() && (deviation.is_change || is_intolerable(deviation)),
        // A blocking read waits without being broken.
        Signal::Stalls if is_tcp => is_confirmed && !is_on_its_way(deviation),
        // A client may only be asking other clusters than its first choice, which ends without a count.
        Signal::Stalls => {
            let cluster = state.names().find(|name| name.as_str() == deviation.cluster);
            is_confirmed && cluster.is_some_and(|it| state.is_first_choice(call.from, &deviation.service, it))
        }
        Signal::Statuses => is_confirmed && is_new_status(deviation),
        // Some slow answers may be a new route that is meant to wait, such as a long poll. Those do not delay their caller.
        Signal::Latency => {
            let is_felt = deviation.share > 0.5 || delayed.contains(deviation.caller.as_str());
            is_confirmed && is_felt && latency::is_slow(state, call)
        }
        Signal::Declines => is_confirmed,
        Signal::Unknown => false,
    };
    is_evident && call.is_active && f64::from(deviation.share) > DEGRADED_ABOVE
}

/// Returns true if more requests fail than is tolerated, by a margin that chance rarely gives.
fn is_intolerable(deviation: &Deviation) -> bool {
    let requests = f64::from(deviation.rps) * deviation.age_ms.min(MEASURED_MS) as f64 / 1000.0;
    let standard_error = (DEGRADED_ABOVE * (1.0 - DEGRADED_ABOVE) / requests.max(1.0)).sqrt();
    f64::from(deviation.share) > DEGRADED_ABOVE + STANDARD_ERRORS * standard_error
}

/// A policy that denies, and a caller's own rate limit, may do what they are for. So these and ordinary status codes count
/// only if they harm other services, or as an incident.
fn is_new_status(deviation: &Deviation) -> bool {
    let is_telling = deviation.status != 0 && !deviation.is_ordinary_status() && !deviation.is_denial();
    is_telling && !deviation.cluster.is_empty() && deviation.share - deviation.usual_share >= MIN_STATUS_RISE
}
