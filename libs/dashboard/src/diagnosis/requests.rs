//! The last window of the services that are slow, or that the diagnosis is about.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_mesh::{failover::window::LATENCY_BOUNDS_MS, name::ClusterName};

use super::links::may_harm_requests;
use crate::{
    state::{State, rates::Rate},
    summary::{Counts, FlowCounts, OTHER},
};

/// No cluster that answers within this time is called slower than another. It is the bound of a bucket.
pub(super) const SLOW_ABOVE_MS: u64 = 500;

/// The requests of one service to one cluster, by the cluster of their clients.
pub(super) type ByClient<'a> = BTreeMap<&'a ClusterName, Rate>;

/// The requests that only the application can have harmed, because they crossed no link or a sound one.
pub(super) struct Requests<'a> {
    /// By service and serving cluster. It has the services with a slow flow, and those that were [added](Self::add).
    pub(super) services: BTreeMap<&'a str, BTreeMap<&'a ClusterName, ByClient<'a>>>,
    /// The part of all requests of the mesh that failed, whatever the reason.
    pub(super) failed_ratio: f64,
    /// The part that proxies denied.
    pub(super) denied_ratio: f64,
}

impl<'a> Requests<'a> {
    pub(super) fn new(state: &'a State) -> Self {
        let mut requests = Self { services: BTreeMap::new(), failed_ratio: 0.0, denied_ratio: 0.0 };
        let mut slow = BTreeSet::new();
        let mut all = 0.0;
        let mut failed = 0.0;
        let mut denied = 0.0;
        for (_, summary) in state.reporting() {
            for FlowCounts { key, counts, rejections, .. } in summary.traffic.each_flow() {
                denied += rejections.denied as f64;
                all += counts.total() as f64;
                failed += counts.failed.saturating_add(counts.refused) as f64;
                if is_mostly_slow(counts) && key.service != OTHER {
                    slow.insert(key.service);
                }
            }
        }
        // A gRPC status may arrive in a later window than its response head.
        requests.failed_ratio = if failed > 0.0 { failed / f64::max(all, failed) } else { 0.0 };
        requests.denied_ratio = if denied > 0.0 { denied / f64::max(all, denied) } else { 0.0 };
        requests.add(state, slow);
        requests
    }

    /// Adds the requests of further services.
    pub(super) fn add(&mut self, state: &'a State, mut services: BTreeSet<&str>) {
        services.retain(|service| !self.services.contains_key(service));
        if services.is_empty() {
            return;
        }
        for (from, summary) in state.reporting() {
            let sound = state.names().filter(|to| is_sound(state, from, to));
            let sound: BTreeMap<_, _> = sound.map(|to| (to.as_str(), to)).collect();
            summary.traffic.each_destination(
                |_| true,
                |service, cluster, flows| {
                    let Some(to) = sound.get(cluster).filter(|_| services.contains(service)) else { return };
                    let by_client = self.services.entry(service).or_default().entry(to).or_default();
                    by_client.entry(from).or_default().add(&Rate::of_flows(flows, summary.traffic.per_second()));
                },
            );
        }
    }

    /// Returns the requests that one cluster serves, from all clients.
    pub(super) fn served(&self, service: &str, cluster: &str) -> Rate {
        let mut clusters = self.services.get(service).into_iter().flatten();
        clusters.find(|(name, _)| name.as_str() == cluster).map(|(_, by_client)| sum(by_client)).unwrap_or_default()
    }
}

/// Returns true if only the application can have harmed the requests from one cluster to another.
pub(super) fn is_sound(state: &State, from: &ClusterName, to: &ClusterName) -> bool {
    let peer = || state.current(from)?.status.peers.get(to);
    to == from || peer().is_some_and(|peer| !may_harm_requests(state, peer))
}

fn sum(by_client: &ByClient<'_>) -> Rate {
    let mut sum = Rate::default();
    by_client.values().for_each(|rate| sum.add(rate));
    sum
}

fn is_mostly_slow(counts: &Counts) -> bool {
    let fast_buckets = LATENCY_BOUNDS_MS.partition_point(|bound| *bound <= SLOW_ABOVE_MS);
    let sum = |buckets: &[u64]| buckets.iter().copied().fold(0, u64::saturating_add);
    counts.latency.split_at_checked(fast_buckets).is_some_and(|(fast, slow)| sum(slow) > sum(fast))
}
