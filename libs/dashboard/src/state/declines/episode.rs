//! The declines of one service in one cluster, from the first until they have stopped.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_mesh::name::ClusterName;

use crate::{
    state::{
        State,
        declines::finding::{Condition, Finding},
        rates::round,
    },
    summary::{Counts, Declines, FlowKey, OTHER},
};

/// An episode is reported at this score, which is about the number of its recent declines.
const REPORT_AT: f64 = 10.0;
/// The report ends below this score. One decline in each window stays below it, and two reach [`REPORT_AT`].
const END_BELOW: f64 = 7.0;
/// The part of the score that carries over to the next window.
const SCORE_DECAY: f64 = 0.85;
/// A higher score would only delay the end of the report.
const MAX_SCORE: f64 = 15.0;
/// Fewer declines in a single window may be a burst, which the next window must confirm.
const CERTAIN_AT: f64 = 50.0;
/// The least that a window scores if a pod hangs or fails. Unlike overload, these are never borderline, and a single
/// client sees few declines.
const BROKEN_POD_SCORE: f64 = 3.0;
/// An episode ends, and a pod is forgotten, after this many windows without a decline.
const QUIET_WINDOWS: u32 = 2;

/// The endpoints that an episode tells apart.
const MAX_DECLINERS: usize = 24;
/// The part of an endpoint's declines that carries over to the next window.
const WEIGHT_DECAY: f64 = 0.5;
/// An endpoint is left out if it has declined less than this part of what another one has.
const MIN_RELATIVE_WEIGHT: f64 = 0.1;
/// A second condition in the same cluster is left out with fewer declines than this.
const MIN_CONDITION_WEIGHT: f64 = 3.0;
/// An endpoint hangs only if it says so this many times as often as that it is overloaded.
const HANG_MAJORITY: u64 = 4;
/// More pods are not named.
const MAX_PODS: usize = 3;
/// A smaller part of the requests would be shown as 0 %.
const MIN_SPILLED: f64 = 0.005;
/// A caller is served well after this many requests in a window without a failure.
const WELL_SERVED: u64 = 5;

/// A flow of the last window, with the cluster of its clients.
pub(super) struct Flow<'a> {
    pub(super) from: &'a ClusterName,
    pub(super) key: FlowKey<'a>,
    pub(super) counts: &'a Counts,
    pub(super) per_second: f64,
}

/// An endpoint that declines. Without an id, it stands for several.
#[derive(Debug)]
struct Decliner {
    endpoint: String,
    zone: String,
    condition: Condition,
    /// Its recent declines.
    weight: f64,
    quiet_windows: u32,
}

#[derive(Debug, Default)]
pub(super) struct Episode {
    /// Empty while the episode is not reported.
    pub(super) findings: Vec<Finding>,
    score: f64,
    quiet_windows: u32,
    decliners: Vec<Decliner>,
    clients: BTreeSet<ClusterName>,
    /// At most two, which is enough to know whether there is only one.
    callers: BTreeSet<String>,
}

impl Episode {
    pub(super) fn is_over(&self) -> bool {
        self.quiet_windows >= QUIET_WINDOWS
    }

    /// Adds a window. `flows` are those of the service to all clusters.
    pub(super) fn record(&mut self, state: &State, service: &str, cluster: &ClusterName, flows: &[Flow<'_>]) {
        let declined = self.add_declines(flows.iter().filter(|flow| flow.key.cluster == cluster.as_str()));
        let evidence = declined.max(self.spilled_from(state, service, cluster, flows));
        let is_first_window = self.score == 0.0;
        self.score = (self.score * SCORE_DECAY + evidence).min(MAX_SCORE);
        if evidence == 0.0 {
            // The findings stay as they are, because the clients may not have asked in this window.
            self.quiet_windows += 1;
            return;
        }
        self.quiet_windows = 0;
        let is_reported = match is_first_window {
            true => evidence >= CERTAIN_AT,
            false if self.findings.is_empty() => self.score >= REPORT_AT,
            false => self.score >= END_BELOW,
        };
        self.findings = if is_reported { self.describe(state, service, cluster, flows) } else { vec![] };
    }

    /// Returns the score of the declines in these flows.
    fn add_declines<'a>(&mut self, flows: impl Iterator<Item = &'a Flow<'a>>) -> f64 {
        let mut declined = 0.0;
        let mut minimum = 0.0;
        let mut by_endpoint = BTreeMap::<(&str, &str), Declines>::new();
        for flow in flows.filter(|flow| !flow.counts.declines.is_empty()) {
            self.clients.insert(flow.from.clone());
            if self.callers.len() < 2 {
                self.callers.insert(flow.key.caller.to_owned());
            }
            for declines in &flow.counts.declines {
                by_endpoint.entry((&declines.endpoint, &declines.zone)).or_default().add_counts(declines);
                declined += declines.total() as f64;
                if declines.total() > declines.overloaded {
                    minimum = BROKEN_POD_SCORE;
                }
            }
        }
        if declined > 0.0 {
            for decliner in &mut self.decliners {
                decliner.weight *= WEIGHT_DECAY;
                decliner.quiet_windows += 1;
            }
            by_endpoint.iter().for_each(|((endpoint, zone), declines)| self.add_decliner(endpoint, zone, declines));
            self.decliners.retain(|decliner| decliner.quiet_windows < QUIET_WINDOWS);
        }
        f64::max(declined, minimum)
    }

    fn add_decliner(&mut self, endpoint: &str, zone: &str, declines: &Declines) {
        let condition = condition(declines);
        // Clients in other clusters may know an endpoint without its zone.
        let is_same = |known: &Decliner| known.endpoint == endpoint && (!endpoint.is_empty() || known.zone == zone);
        let has_room = self.decliners.len() < MAX_DECLINERS;
        match self.decliners.iter_mut().find(|known| is_same(known)) {
            Some(known) => {
                if known.zone.is_empty() {
                    known.zone = zone.to_owned();
                }
                known.condition = condition;
                known.weight += declines.total() as f64;
                known.quiet_windows = 0;
            }
            None if has_room || endpoint.is_empty() && zone.is_empty() => self.decliners.push(Decliner {
                endpoint: endpoint.to_owned(),
                zone: zone.to_owned(),
                condition,
                weight: declines.total() as f64,
                quiet_windows: 0,
            }),
            None => self.add_decliner("", "", declines),
        }
    }

    /// Returns the flows of the declined clients.
    fn of_clients<'a>(&self, flows: &'a [Flow<'a>]) -> impl Iterator<Item = &'a Flow<'a>> {
        flows.iter().filter(|flow| self.clients.contains(flow.from))
    }

    /// Returns the number of requests that went elsewhere from clients whose first choice is this cluster. The requests
    /// of other clients have left another cluster, and prove nothing about this one.
    fn spilled_from(&self, state: &State, service: &str, cluster: &ClusterName, flows: &[Flow<'_>]) -> f64 {
        let clients: Vec<_> =
            self.clients.iter().filter(|from| state.is_first_choice(from, service, cluster)).collect();
        let left = flows.iter().filter(|flow| clients.contains(&flow.from) && flow.key.cluster != cluster.as_str());
        left.map(|flow| flow.counts.spilled as f64).sum()
    }

    /// Returns a finding for each condition.
    fn describe(&self, state: &State, service: &str, cluster: &ClusterName, flows: &[Flow<'_>]) -> Vec<Finding> {
        let mut by_condition = BTreeMap::<Condition, Vec<&Decliner>>::new();
        self.decliners.iter().for_each(|decliner| by_condition.entry(decliner.condition).or_default().push(decliner));
        let weight = |decliners: &[&Decliner]| decliners.iter().map(|decliner| decliner.weight).sum::<f64>();
        let heaviest = by_condition.values().map(|decliners| weight(decliners)).fold(0.0, f64::max);
        by_condition.retain(|_, decliners| weight(decliners) >= heaviest.min(MIN_CONDITION_WEIGHT));
        let places = self.clients.iter().filter_map(|from| state.route(from, service)?.place(cluster));
        let endpoints = places.map(|place| place.healthy as usize).max().unwrap_or(0);
        let hanging = by_condition.get(&Condition::Hanging).map_or(0, Vec::len);
        // Pods that the clients have ejected are not asked, so their silence does not show that they are well.
        let has_lost_all = self.is_only_served_elsewhere(cluster, flows);
        let findings = by_condition.into_iter().map(|(condition, mut decliners)| {
            let heaviest = decliners.iter().map(|decliner| decliner.weight).fold(0.0, f64::max);
            decliners.retain(|decliner| decliner.weight >= heaviest * MIN_RELATIVE_WEIGHT);
            let are_named = decliners.iter().all(|decliner| !decliner.endpoint.is_empty());
            // A pod that hangs has no room for the requests of overloaded pods.
            let without_room = if condition == Condition::Overloaded { hanging } else { 0 };
            let has_other_pods = decliners.len() + without_room < endpoints && !has_lost_all;
            let is_only_pod = decliners.len() == 1 && endpoints <= 1 + without_room;
            let names_pods = are_named && (is_only_pod || has_other_pods && decliners.len() <= MAX_PODS);
            let pods = decliners.iter().filter(|_| names_pods).map(|decliner| decliner.endpoint.clone());
            let zone = common_zone(&decliners).filter(|_| has_other_pods);
            let is_partial = has_other_pods && (are_named || zone.is_some());
            Finding {
                service: service.to_owned(),
                cluster: cluster.clone(),
                condition,
                pods: pods.collect::<BTreeSet<_>>().into_iter().collect(),
                zone,
                is_partial,
                // Only failures are counted for each caller. Other callers may also just not use a failing pod.
                caller: self.only_caller(cluster, flows).filter(|_| condition == Condition::Failing && !is_partial),
                clients: self.clients.iter().cloned().collect(),
                spilled: self.spilled_parts(state, cluster, flows),
            }
        });
        findings.collect()
    }

    /// Returns true if requests of the declined clients have spilled, and none has succeeded in this cluster.
    fn is_only_served_elsewhere(&self, cluster: &ClusterName, flows: &[Flow<'_>]) -> bool {
        let is_here = |flow: &Flow<'_>| flow.key.cluster == cluster.as_str();
        self.of_clients(flows).any(|flow| !is_here(flow) && flow.counts.spilled > 0)
            && !self.of_clients(flows).any(|flow| is_here(flow) && flow.counts.total() > flow.counts.failed)
    }

    fn only_caller(&self, cluster: &ClusterName, flows: &[Flow<'_>]) -> Option<String> {
        let caller = self.callers.first().filter(|caller| self.callers.len() == 1 && *caller != OTHER)?;
        let mut others = flows.iter().filter(|flow| flow.key.cluster == cluster.as_str() && flow.key.caller != caller);
        others.any(|flow| flow.counts.failed == 0 && flow.counts.total() >= WELL_SERVED).then(|| caller.clone())
    }

    fn spilled_parts(&self, state: &State, cluster: &ClusterName, flows: &[Flow<'_>]) -> BTreeMap<String, f64> {
        let all: f64 = self.of_clients(flows).map(|flow| flow.counts.total() as f64 * flow.per_second).sum();
        let parts = state.names().filter(|to| *to != cluster && all > 0.0).map(|to| {
            let arrived = self.of_clients(flows).filter(|flow| flow.key.cluster == to.as_str());
            let spilled: f64 = arrived.map(|flow| flow.counts.spilled as f64 * flow.per_second).sum();
            (to.to_string(), round((spilled / all).min(1.0)))
        });
        parts.filter(|(_, part)| *part >= MIN_SPILLED).collect()
    }
}

/// Returns the most frequent cause. A pod with a very long queue seems to hang at times, and must not be restarted for that.
fn condition(declines: &Declines) -> Condition {
    if declines.hanging >= declines.overloaded.saturating_mul(HANG_MAJORITY).max(declines.failing) {
        Condition::Hanging
    } else if declines.overloaded.max(declines.hanging) >= declines.failing {
        Condition::Overloaded
    } else {
        Condition::Failing
    }
}

fn common_zone(decliners: &[&Decliner]) -> Option<String> {
    let zone = &decliners.first()?.zone;
    (!zone.is_empty() && decliners.iter().all(|decliner| decliner.zone == *zone)).then(|| zone.clone())
}
