//! Requests a second with their latency histogram. Rates of different clusters and times add up, and percentiles are
//! taken from the sum.

use std::collections::BTreeMap;

use isthmus_mesh::failover::window::{LATENCY_BOUNDS_MS, LATENCY_BUCKETS};

use crate::{
    api::Signals,
    by_name::update,
    summary::{Counts, FlowCounts, OTHER, Traffic},
};

/// The time after which the requests are summed up again.
pub(crate) const STEP_MS: u64 = 5_000;
/// The number of services in a sum over time.
const MAX_SERVICES: usize = 10_000;

/// Requests a second.
#[derive(Clone, Debug, Default)]
pub(crate) struct Rate {
    pub(crate) all: f64,
    /// With the refused ones.
    pub(crate) failed: f64,
    pub(crate) refused: f64,
    /// Those of the failed ones that got no answer in time.
    pub(crate) unanswered: f64,
    /// Those that another cluster had declined.
    pub(crate) spilled: f64,
    pub(crate) connections: f64,
    pub(crate) attempts_started: f64,
    pub(crate) attempts_ended: f64,
    latency: [f32; LATENCY_BUCKETS],
}

impl Rate {
    pub(crate) fn new(counts: &Counts, per_second: f64) -> Self {
        Self::of_sum(std::iter::once(counts), per_second)
    }

    /// Returns the sum of the rates of several flows in one window.
    pub(crate) fn of_flows(flows: &[FlowCounts<'_>], per_second: f64) -> Self {
        Self::of_sum(flows.iter().map(|flow| flow.counts), per_second)
    }

    fn of_sum<'a>(all: impl Iterator<Item = &'a Counts> + Clone, per_second: f64) -> Self {
        let rate = |count: fn(&Counts) -> u64| all.clone().map(count).fold(0, u64::saturating_add) as f64 * per_second;
        let mut latency = [0_u64; LATENCY_BUCKETS];
        for counts in all.clone() {
            latency.iter_mut().zip(&counts.latency).for_each(|(sum, count)| *sum = sum.saturating_add(*count));
        }
        Self {
            all: rate(Counts::total),
            failed: rate(|counts| counts.failed.saturating_add(counts.refused)),
            refused: rate(|counts| counts.refused),
            unanswered: rate(|counts| counts.unanswered),
            spilled: rate(|counts| counts.spilled),
            connections: rate(|counts| counts.connections),
            attempts_started: rate(|counts| counts.attempts_started),
            attempts_ended: rate(|counts| counts.attempts_ended),
            ..Self::of_latency(&latency, per_second)
        }
    }

    /// Returns a rate that has nothing but a histogram.
    pub(crate) fn of_latency(counts: &[u64], per_second: f64) -> Self {
        let mut latency = [0.0; LATENCY_BUCKETS];
        latency.iter_mut().zip(counts).for_each(|(bucket, count)| *bucket = (*count as f64 * per_second) as f32);
        Self { latency, ..Self::default() }
    }

    pub(crate) fn add(&mut self, other: &Self) {
        self.all += other.all;
        self.failed += other.failed;
        self.refused += other.refused;
        self.unanswered += other.unanswered;
        self.spilled += other.spilled;
        self.connections += other.connections;
        self.attempts_started += other.attempts_started;
        self.attempts_ended += other.attempts_ended;
        self.latency.iter_mut().zip(other.latency).for_each(|(sum, more)| *sum += more);
    }

    /// Returns a quantile in milliseconds, interpolated within its bucket as Prometheus does.
    pub(crate) fn quantile(&self, quantile: f64) -> Option<f64> {
        let rates = self.latency.map(f64::from);
        let (mut rank, mut lower) = (rates.iter().sum::<f64>() * quantile, 0.0);
        if rank <= 0.0 {
            return None;
        }
        for (rate, upper) in rates.into_iter().zip(LATENCY_BOUNDS_MS.map(|bound| bound as f64)) {
            if rank <= rate {
                return Some(round(lower + (upper - lower) * rank / rate));
            }
            (rank, lower) = (rank - rate, upper);
        }
        Some(lower)
    }

    /// Returns the mean latency in milliseconds, with each request in the middle of its bucket.
    pub(crate) fn mean_ms(&self) -> Option<f64> {
        let bound =
            |bucket: usize| LATENCY_BOUNDS_MS.get(bucket).or(LATENCY_BOUNDS_MS.last()).map_or(0.0, |ms| *ms as f64);
        let middle = |bucket: usize| (bucket.checked_sub(1).map_or(0.0, bound) + bound(bucket)) / 2.0;
        let rates = self.latency.map(f64::from);
        let all: f64 = rates.iter().sum();
        let weighted: f64 = rates.iter().enumerate().map(|(bucket, rate)| middle(bucket) * rate).sum();
        (all > 0.0).then(|| weighted / all)
    }

    pub(crate) fn signals(&self) -> Signals {
        let [p50_ms, p90_ms, p99_ms] = [0.5, 0.9, 0.99].map(|quantile| self.quantile(quantile));
        // A gRPC status may arrive in a later window than its response head.
        Signals {
            rps: Some(round(self.all)),
            failed_rps: Some(round(self.failed.min(self.all))),
            p50_ms,
            p90_ms,
            p99_ms,
        }
    }

    /// Returns the requests that have a latency, and those above this bound of a bucket.
    pub(crate) fn timed_and_slower(&self, bound_ms: u64) -> [f64; 2] {
        let fast = LATENCY_BOUNDS_MS.partition_point(|bound| *bound <= bound_ms);
        [0, fast].map(|skipped| self.latency.iter().skip(skipped).copied().map(f64::from).sum())
    }

    pub(crate) fn has_latency(&self) -> bool {
        self.latency.iter().any(|rate| *rate > 0.0)
    }
}

/// The requests to a service or to the whole mesh.
#[derive(Clone, Debug, Default)]
pub(crate) struct Load {
    pub(crate) rate: Rate,
    /// Requests a second by the cluster that served them.
    pub(crate) served: BTreeMap<String, f64>,
}

impl Load {
    pub(crate) fn served_by(&self, cluster: &str) -> f64 {
        self.served.get(cluster).copied().map_or(0.0, round)
    }

    fn add_flow(&mut self, cluster: &str, rate: &Rate) {
        self.rate.add(rate);
        if !cluster.is_empty() {
            update(&mut self.served, cluster, |sum| *sum += rate.all);
        }
    }

    fn add(&mut self, other: &Self) {
        self.rate.add(&other.rate);
        other.served.iter().for_each(|(cluster, rate)| update(&mut self.served, cluster, |sum| *sum += rate));
    }
}

/// The requests of the mesh.
#[derive(Debug, Default)]
pub(crate) struct Rates {
    pub(crate) total: Load,
    pub(crate) services: BTreeMap<String, Load>,
    /// By the cluster of the client, then of the server.
    pub(crate) pairs: BTreeMap<String, BTreeMap<String, Rate>>,
}

impl Rates {
    /// Adds the requests of the clients in one cluster.
    pub(crate) fn add_traffic(&mut self, from: &str, traffic: &Traffic, is_member: impl Fn(&str) -> bool) {
        let pairs = self.pairs.entry(from.to_owned()).or_default();
        // A flow without counts has only exchanges, which are no requests. Its host may be that of a ServiceEntry.
        let has_requests = |flow: &FlowCounts<'_>| *flow.counts != Counts::default();
        traffic.each_destination(has_requests, |service, cluster, flows| {
            if !cluster.is_empty() && !is_member(cluster) {
                return;
            }
            let rate = Rate::of_flows(flows, traffic.per_second());
            update(pairs, cluster, |sum| sum.add(&rate));
            if service != OTHER && !service.is_empty() {
                update(&mut self.services, service, |load| load.add_flow(cluster, &rate));
            }
        });
        pairs.iter().for_each(|(to, rate)| self.total.add_flow(to, rate));
    }

    /// Adds the loads of another time, and notes the clusters that reported then.
    pub(crate) fn add_loads(&mut self, other: &Self) {
        self.total.add(&other.total);
        other.pairs.keys().for_each(|from| update(&mut self.pairs, from, |_| {}));
        for (service, load) in &other.services {
            if self.services.len() < MAX_SERVICES || self.services.contains_key(service) {
                update(&mut self.services, service, |sum| sum.add(load));
            }
        }
    }

    pub(crate) fn pair(&self, from: &str, to: &str) -> Option<&Rate> {
        self.pairs.get(from)?.get(to)
    }
}

/// Returns the requests a second at which a cluster is full, from the load and the declared capacity of each service.
/// Services without a capacity count as being as full as the others.
pub(crate) fn capacity(services: impl Iterator<Item = (f64, Option<f64>)>) -> Option<f64> {
    let (mut declared, mut with, mut without) = (None, 0.0, 0.0);
    for (load, capacity) in services {
        match capacity {
            Some(capacity) => (declared, with) = (Some(declared.unwrap_or(0.0) + capacity), with + load),
            None => without += load,
        }
    }
    if without > 0.0 {
        declared.filter(|_| with > 0.0).map(|sum| round(sum * (1.0 + without / with)))
    } else {
        declared
    }
}

/// Rounds to thousandths, which keeps answers short.
pub(crate) fn round(value: f64) -> f64 {
    (value * 1000.0).round() / 1000.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn services_without_a_capacity_do_not_make_a_cluster_look_full() {
        let of = |with, without| capacity([(with, Some(100.0)), (without, None)].into_iter());
        assert_eq!([of(50.0, 450.0), of(0.0, 0.0), of(0.0, 450.0)], [Some(1000.0), Some(100.0), None]);
    }

    #[test]
    fn percentiles_come_from_the_sum_of_histograms_with_different_windows() {
        let in_bucket =
            |bucket: usize, count| Counts { latency: [vec![0; bucket], vec![count]].concat(), ..Counts::default() };
        let mut rate = Rate::new(&in_bucket(1, 400), 0.2);
        rate.add(&Rate::new(&in_bucket(12, 20), 1.0));
        assert_eq!([0.5, 0.9, 0.99].map(|q| rate.quantile(q).unwrap()), [1.625, 125.0, 147.5]);
        assert_eq!(Rate::new(&in_bucket(LATENCY_BUCKETS - 1, 1), 1.0).quantile(0.5), Some(10_000.0));
        assert_eq!(Rate::default().quantile(0.5), None);
    }
}
