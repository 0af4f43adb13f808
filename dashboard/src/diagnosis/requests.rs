//! The last window of the services that have failed or slow requests, and the clusters that answer errors.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_core::{failover::window::LATENCY_BOUNDS_MS, name::ClusterName};

use super::{links::may_harm_requests, symptom::Symptom};
use crate::{
    api::ProblemKind,
    assessment::has_errors,
    rates::Rate,
    state::{Route, State},
    summary::{Cause, Counts, OTHER},
    words::percent,
};

/// No application that answers within this time is called slow. It is the bound of a bucket.
pub(super) const SLOW_ABOVE_MS: u64 = 500;

/// The requests of one service to one cluster, by the cluster of their clients.
pub(super) type ByClient<'a> = BTreeMap<&'a ClusterName, Rate>;

/// The requests that only the application can have harmed, because they crossed no link or a sound one.
pub(super) struct Requests<'a> {
    /// By service and serving cluster. Services without any failed or slow requests are left out.
    pub(super) services: BTreeMap<&'a str, BTreeMap<&'a ClusterName, ByClient<'a>>>,
    /// The part of all requests of the mesh that failed, whatever the reason.
    pub(super) failed_ratio: f64,
}

impl<'a> Requests<'a> {
    pub(super) fn new(state: &'a State) -> Self {
        let mut suspects = BTreeSet::new();
        let mut all = 0.0;
        let mut failed = 0.0;
        for (key, counts) in state.reporting().flat_map(|(_, summary)| summary.traffic.flows()) {
            all += counts.total() as f64;
            failed += counts.failed.saturating_add(counts.refused) as f64;
            if (counts.failed > 0 || is_mostly_slow(counts)) && key.service != OTHER {
                suspects.insert(key.service);
            }
        }
        // A gRPC status may arrive in a later window than its response head.
        let failed_ratio = if failed > 0.0 { failed / f64::max(all, failed) } else { 0.0 };
        let mut requests = Self { services: BTreeMap::new(), failed_ratio };
        if !suspects.is_empty() {
            requests.add_flows(state, &suspects);
        }
        requests
    }

    fn add_flows(&mut self, state: &'a State, services: &BTreeSet<&str>) {
        for (from, summary) in state.reporting() {
            let is_sound = |to: &&ClusterName| {
                *to == from || summary.status.peers.get(*to).is_some_and(|peer| !may_harm_requests(state, peer))
            };
            let sound: BTreeMap<_, _> = state.names().filter(is_sound).map(|to| (to.as_str(), to)).collect();
            for (key, counts) in summary.traffic.flows().filter(|(key, _)| services.contains(key.service)) {
                let Some(to) = sound.get(key.cluster) else { continue };
                let by_client = self.services.entry(key.service).or_default().entry(to).or_default();
                by_client.entry(from).or_default().add(&Rate::new(counts, summary.traffic.per_second()));
            }
        }
    }

    /// Returns the clusters that answer a service's requests with errors.
    pub(super) fn errors(&self, state: &State) -> Vec<Symptom> {
        let mut symptoms = vec![];
        for (service, clusters) in &self.services {
            for (cluster, by_client) in clusters {
                let mut sum = Rate::default();
                by_client.values().for_each(|rate| sum.add(rate));
                let worst = by_client.iter().max_by(|(_, a), (_, b)| a.failed.total_cmp(&b.failed));
                let Some((client, _)) = worst.filter(|_| has_errors(&sum)) else { continue };
                let errors = percent((sum.failed / sum.all).min(1.0));
                let text = format!("{cluster} answers {errors} errors for {service}");
                let outlook = Outlook::of(state, client, service, cluster);
                symptoms.push(outlook.symptom(ProblemKind::Errors, text).cluster(cluster.as_str()).service(service));
            }
        }
        symptoms
    }
}

fn is_mostly_slow(counts: &Counts) -> bool {
    let fast_buckets = LATENCY_BOUNDS_MS.partition_point(|bound| *bound <= SLOW_ABOVE_MS);
    let sum = |buckets: &[u64]| buckets.iter().copied().fold(0, u64::saturating_add);
    counts.latency.split_at_checked(fast_buckets).is_some_and(|(fast, slow)| sum(slow) > sum(fast))
}

/// Whether the requests of a service leave a cluster that serves them badly.
pub(super) enum Outlook<'a> {
    Leaving,
    NoOtherCluster,
    NoPolicy,
    /// This policy applies, and its limits are not reached.
    Tolerated(&'a str),
    /// The summary has no route for the service.
    Unknown,
}

impl<'a> Outlook<'a> {
    pub(super) fn of(state: &'a State, from: &ClusterName, service: &str, cluster: &ClusterName) -> Self {
        let Some(catalog) = state.current(from).map(|summary| &*summary.catalog) else { return Self::Unknown };
        let Some(entry) = catalog.entries.iter().find(|entry| entry.service == service) else { return Self::Unknown };
        let route = Route { from, catalog, entry };
        if !route.places().any(|(name, place)| name != cluster.as_str() && place.healthy > 0) {
            return Self::NoOtherCluster;
        }
        if route.places().any(|(name, place)| name == cluster.as_str() && place.cause() == Cause::Unhealthy) {
            return Self::Leaving;
        }
        entry.policy.split_whitespace().next().map_or(Self::NoPolicy, Self::Tolerated)
    }

    /// Completes the text of a symptom. It need not last, because it is the sum of a window.
    pub(super) fn symptom(&self, kind: ProblemKind, text: String) -> Symptom {
        let limit = if kind == ProblemKind::Errors { "leave.errorRate" } else { "leave.latency" };
        let (outlook, remedy) = match self {
            Self::Leaving => ("; traffic is moving away".into(), String::new()),
            Self::NoOtherCluster => ("; no other cluster can serve it".into(), String::new()),
            Self::NoPolicy => {
                ("; no policy moves traffic".into(), format!("a FailoverPolicy with `{limit}` would move it"))
            }
            Self::Tolerated(policy) => {
                (format!("; policy {policy} has not moved traffic"), format!("check `{limit}` of the policy"))
            }
            Self::Unknown => (String::new(), String::new()),
        };
        Symptom::new(kind, text + &outlook).remedy(remedy).after_ms(0)
    }
}
