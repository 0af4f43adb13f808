//! Counts what became of the requests of local clients to one service in the last seconds.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    hash::{DefaultHasher, Hash, Hasher},
    time::Duration,
};

use isthmus_mesh::name::ClusterName;
use isthmus_wire::feed::ServiceLoadReport;

/// The time over which rates are averaged.
const WINDOW: Duration = Duration::from_secs(10);
/// The most declining endpoints of a cluster that are told apart.
pub(super) const MAX_ENDPOINTS: usize = 256;

/// The requests to one cluster: their number within a second, or their rate.
#[derive(Clone, Debug, Default)]
pub(super) struct Outcomes {
    /// Requests and TCP connections that ended there.
    pub(super) calls: f64,
    /// Those of them that failed.
    pub(super) failed: f64,
    /// Requests that its cap turned away.
    pub(super) capped: f64,
    /// Attempts that its endpoints declined.
    pub(super) declined: f64,
    /// The hashes of the ids of these endpoints.
    pub(super) declining: BTreeSet<u64>,
}

/// The requests to a service: their number within a second, or their rate.
#[derive(Clone, Debug, Default)]
pub(super) struct Requests {
    pub(super) by_cluster: BTreeMap<ClusterName, Outcomes>,
    /// Those that no cluster could take.
    pub(super) refused: f64,
}

/// The requests of each of the last seconds.
#[derive(Debug)]
pub(super) struct Recent {
    seconds: VecDeque<(u64, Requests)>,
    began_at: Duration,
}

impl Recent {
    pub(super) fn new(now: Duration) -> Self {
        Self { seconds: VecDeque::new(), began_at: now }
    }

    /// Records a report. `cluster` is `None` if it names none of the clusters of the service.
    pub(super) fn record(&mut self, cluster: Option<&ClusterName>, report: &ServiceLoadReport, now: Duration) {
        if self.seconds.back().is_none_or(|(second, _)| *second < now.as_secs()) {
            self.seconds.push_back((now.as_secs(), Requests::default()));
        }
        let Some((_, requests)) = self.seconds.back_mut() else { return };
        requests.refused += report.refused as f64;
        let Some(cluster) = cluster else { return };
        let outcomes = requests.by_cluster.entry(cluster.clone()).or_default();
        // Sidecars of earlier releases report only attempts, which then stand for their requests.
        let calls = report.calls.as_ref();
        outcomes.calls += calls.map_or(report.requests as f64, |calls| {
            calls.latency.iter().chain([&calls.connections]).map(|count| *count as f64).sum()
        });
        outcomes.failed += calls.map_or(report.errors, |calls| calls.failed) as f64;
        outcomes.capped += report.rate_limited as f64;
        for declines in &report.declines {
            outcomes.declined += declines.overloaded as f64 + declines.hanging as f64 + declines.failing as f64;
            if outcomes.declining.len() < MAX_ENDPOINTS {
                let mut hasher = DefaultHasher::new();
                declines.endpoint.hash(&mut hasher);
                outcomes.declining.insert(hasher.finish());
            }
        }
    }

    /// Forgets the seconds before the window. Returns true if any is left.
    pub(super) fn expire(&mut self, now: Duration) -> bool {
        self.seconds.retain(|(second, _)| second + WINDOW.as_secs() > now.as_secs());
        !self.seconds.is_empty()
    }

    /// Returns the requests a second.
    pub(super) fn rates(&self, now: Duration) -> Requests {
        let first = Duration::from_secs((now.as_secs() + 1).saturating_sub(WINDOW.as_secs()));
        let length = now.saturating_sub(first.max(self.began_at)).as_secs_f64().max(1.0);
        let mut rates = Requests::default();
        for (_, requests) in &self.seconds {
            rates.refused += requests.refused / length;
            for (cluster, outcomes) in &requests.by_cluster {
                let sum = rates.by_cluster.entry(cluster.clone()).or_default();
                sum.calls += outcomes.calls / length;
                sum.failed += outcomes.failed / length;
                sum.capped += outcomes.capped / length;
                sum.declined += outcomes.declined / length;
                sum.declining.extend(&outcomes.declining);
            }
        }
        rates
    }
}
