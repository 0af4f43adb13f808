//! Decides the share of each cluster for each service, from the results of recent requests, cluster health and
//! operations, and records which cluster gets most requests.

use std::{collections::BTreeMap, time::Duration};

pub use isthmus_core::failover::steering::traffic_split;
use isthmus_core::{
    compile::ServiceFailover,
    failover::{
        drill::RequestCounts,
        steering::{SavedState, Signals, Steering, TierDecision},
        window::{GROUPS, LATENCY_BUCKETS, RequestStats, Window, agreed},
    },
    model::ClusterHealth,
    name::{ClusterName, ServiceName},
    resource::objective::Indicator,
};
use isthmus_wire::feed::ServiceLoadReport;

use crate::api::Event;

use super::{
    DecisionInputs,
    callers::{Caller, Callers},
    history::History,
    operations::Operations,
    reason::{PolicySnapshot, TrafficMove},
};

/// A value for each cluster of each service.
pub type ByServiceAndCluster<T> = BTreeMap<ServiceName, BTreeMap<ClusterName, T>>;

/// The time over which displayed rates are averaged.
pub const RATE_WINDOW: Duration = Duration::from_secs(5);

/// The state of one service.
#[derive(Debug, Default)]
struct ServiceSteering {
    steering: Steering,
    callers: Callers,
    windows: BTreeMap<ClusterName, Window>,
    /// Requests that were refused because no cluster could take them.
    refused_requests: Window,
    /// The last decision.
    tiers: Vec<TierDecision>,
    /// The cluster that gets most requests, and since when.
    active_cluster: Option<(ClusterName, Duration)>,
    /// The policy at the last decision.
    policy_snapshot: Option<PolicySnapshot>,
    /// The tiers and the policy of the last decision, if it stays the same without requests.
    settled_for: Option<ServiceFailover>,
}

/// The state of a cluster in a simulation.
#[derive(Clone, Copy, Debug)]
pub struct AssumedState {
    /// True if the cluster is out of use because it is dead or cut off.
    pub failed_over: bool,
    /// The share that operations leave it, 0 to 1.
    pub remaining: f64,
}

/// The state of all services.
#[derive(Debug)]
pub struct TrafficSteering {
    local_cluster: ClusterName,
    services: BTreeMap<ServiceName, ServiceSteering>,
    /// The health of the remote clusters at the last decision.
    cluster_health: Vec<(ClusterName, bool, ClusterHealth, String)>,
}

impl TrafficSteering {
    /// Restores the shares of the previous run, and the state behind them.
    #[must_use]
    pub fn from_saved(
        local_cluster: ClusterName,
        shares: ByServiceAndCluster<f64>,
        mut saved_states: ByServiceAndCluster<SavedState>,
    ) -> Self {
        let restore = |(service, shares): (ServiceName, BTreeMap<ClusterName, f64>)| {
            let steering = Steering::from_saved(&shares, saved_states.remove(&service).unwrap_or_default());
            (service, ServiceSteering { steering, ..ServiceSteering::default() })
        };
        Self { local_cluster, services: shares.into_iter().map(restore).collect(), cluster_health: vec![] }
    }

    /// Returns the shares to save for the next run.
    #[must_use]
    pub fn shares(&self) -> ByServiceAndCluster<f64> {
        self.services.iter().map(|(service, state)| (service.clone(), state.steering.shares())).collect()
    }

    /// Returns the state behind the shares to save for the next run.
    #[must_use]
    pub fn saved_states(&self) -> ByServiceAndCluster<SavedState> {
        let states = self.services.iter().map(|(service, state)| (service.clone(), state.steering.saved_states()));
        states.filter(|(_, clusters)| !clusters.is_empty()).collect()
    }

    /// Records what a proxy reports. Services and clusters without a decision are ignored, so that reports cannot fill
    /// the memory. Returns false for a cluster that is ignored.
    pub fn record_load(&mut self, caller: &Caller<'_>, report: &ServiceLoadReport, now: Duration) -> bool {
        let Ok(service) = report.service.parse::<ServiceName>() else { return false };
        let Some(state) = self.services.get_mut(&service) else { return false };
        let group = state.callers.group_of(caller, now);
        if report.refused > 0 {
            let (requests, errors) = (report.refused, report.refused);
            state.refused_requests.add_from(group, now, &RequestStats { requests, errors, ..RequestStats::default() });
        }
        let Ok(cluster) = report.cluster.parse() else { return false };
        let ServiceLoadReport { requests, errors, rate_limited, .. } = *report;
        let mut stats = RequestStats { requests, errors, rate_limited, latency: [0; LATENCY_BUCKETS] };
        for (count, reported) in stats.latency.iter_mut().zip(&report.latency) {
            *count = *reported;
        }
        let is_known =
            state.tiers.iter().flat_map(|tier| &tier.clusters).any(|decision| decision.cluster.name == cluster);
        if is_known {
            state.settled_for = None;
            state.windows.entry(cluster).or_default().add_from(group, now, &stats);
        }
        is_known
    }

    /// Returns the number of requests to a service in the time `over`, and how many of them are bad by what several
    /// callers see ([`agreed`]). Requests before `from` do not count.
    #[must_use]
    pub fn request_counts(
        &self,
        now: Duration,
        service: &ServiceName,
        indicator: Indicator,
        over: Duration,
        from: Duration,
    ) -> RequestCounts {
        let Some(state) = self.services.get(service) else { return RequestCounts::default() };
        let mut groups = [RequestStats::default(); GROUPS];
        for window in state.windows.values().chain([&state.refused_requests]) {
            let sums = window.sums(now, over, from);
            groups.iter_mut().zip(&sums).for_each(|(group, sum)| group.add(sum));
        }
        let stats = agreed(&groups);
        RequestCounts { requests: stats.requests, failed: stats.bad(indicator) }
    }

    /// Returns the number of refused requests in the last [`RATE_WINDOW`].
    #[must_use]
    pub fn refused_recently(&self, now: Duration, service: &ServiceName) -> u64 {
        self.services
            .get(service)
            .map_or(0, |state| state.refused_requests.sum(now, RATE_WINDOW, Duration::ZERO).requests)
    }

    /// Returns the results of requests to a service in one cluster in the last [`RATE_WINDOW`].
    #[must_use]
    pub fn recent_stats(&self, now: Duration, service: &ServiceName, cluster: &ClusterName) -> RequestStats {
        let window = self.services.get(service).and_then(|state| state.windows.get(cluster));
        window.map(|window| window.sum(now, RATE_WINDOW, Duration::ZERO)).unwrap_or_default()
    }

    /// Returns the last decision on a service.
    #[must_use]
    pub fn tiers(&self, service: &ServiceName) -> &[TierDecision] {
        self.services.get(service).map_or(&[], |state| &state.tiers)
    }

    /// Returns the final shares for a service if the clusters stay in the assumed state and the results of requests do
    /// not change.
    #[must_use]
    pub fn settled_tiers(
        &self,
        now: Duration,
        service: &ServiceName,
        service_failover: &ServiceFailover,
        assumed_state: impl Fn(&ClusterName) -> AssumedState,
    ) -> Vec<TierDecision> {
        let (unknown_service, no_requests) = (ServiceSteering::default(), Window::default());
        let state = self.services.get(service).unwrap_or(&unknown_service);
        state.steering.steady_state(now, &service_failover.tier_list, &service_failover.policy, |cluster| {
            let AssumedState { failed_over, remaining } = assumed_state(cluster);
            let window = state.windows.get(cluster).unwrap_or(&no_requests);
            Signals { failed_over, health: (ClusterHealth::Healthy, ""), operations: (remaining, ""), window }
        })
    }

    /// Returns the cluster that gets most requests of a service, and since when.
    #[must_use]
    pub fn active_cluster(&self, service: &ServiceName) -> Option<&(ClusterName, Duration)> {
        self.services.get(service)?.active_cluster.as_ref()
    }

    /// Decides the shares of every service. Returns the services about which it had to decide: the last decision on the
    /// others stays the same, because nothing has changed and they have no requests.
    pub fn decide<'a>(
        &mut self,
        inputs: &DecisionInputs<'a>,
        operations: &Operations,
        history: &mut History,
    ) -> Vec<(&'a ServiceName, &'a ServiceFailover)> {
        if !self.services.keys().eq(inputs.failover_by_service.keys()) {
            self.services.retain(|service, _| inputs.failover_by_service.contains_key(service));
            for service in inputs.failover_by_service.keys() {
                self.services.entry(service.clone()).or_default();
            }
        }
        let cluster_health = inputs.health.summary();
        let is_quiet = self.cluster_health == cluster_health && operations.list(inputs.at.now).next().is_none();
        self.cluster_health = cluster_health;
        let mut decided = vec![];
        // Both maps have the same keys.
        for (state, (service, service_failover)) in self.services.values_mut().zip(inputs.failover_by_service) {
            if is_quiet && state.keep(inputs.at.now, service_failover) {
                continue;
            }
            state.decide(&self.local_cluster, service, service_failover, inputs, operations);
            state.settled_for = (is_quiet && state.is_settled(inputs.at.now)).then(|| service_failover.clone());
            if let Some(event) = state.detect_move(service, service_failover, inputs) {
                history.add(event);
            }
            decided.push((service, service_failover));
        }
        decided
    }
}

impl ServiceSteering {
    /// Returns true if the next decision with the same inputs is the same. Limits depend on the demand, so they are always
    /// divided again.
    fn is_settled(&self, now: Duration) -> bool {
        let has_limit = self.tiers.iter().flat_map(|tier| &tier.clusters).any(|one| one.cluster.limit.is_some());
        !has_limit && self.windows.values().all(|window| window.is_silent(now)) && self.steering.is_settled()
    }

    /// Keeps the last decision, if it is settled. Returns false if a new one is due.
    fn keep(&mut self, now: Duration, service_failover: &ServiceFailover) -> bool {
        let stays = self.settled_for.as_ref() == Some(service_failover);
        if stays {
            self.steering.keep(now);
        }
        stays
    }

    fn decide(
        &mut self,
        local_cluster: &ClusterName,
        service: &ServiceName,
        service_failover: &ServiceFailover,
        inputs: &DecisionInputs<'_>,
        operations: &Operations,
    ) {
        let now = inputs.at.now;
        let (windows, no_requests) = (&self.windows, Window::default());
        let clusters = service_failover.tier_list.tiers.iter().flat_map(|tier| &tier.clusters);
        let remaining_shares: BTreeMap<_, _> = clusters
            .map(|cluster| (cluster.name.clone(), operations.remaining_share(now, service, &cluster.name)))
            .collect();
        let full_share = (1.0, String::new());
        self.tiers = self.steering.decide(now, &service_failover.tier_list, &service_failover.policy, |cluster| {
            let (remaining, operation) = remaining_shares.get(cluster).unwrap_or(&full_share);
            let remote_health = inputs.health.health_of(cluster).filter(|_| cluster != local_cluster);
            Signals {
                failed_over: remote_health.is_some_and(|(failed_over, ..)| failed_over),
                health: remote_health.map_or((ClusterHealth::Healthy, ""), |(_, health, reason)| (health, reason)),
                operations: (*remaining, operation),
                window: windows.get(cluster).unwrap_or(&no_requests),
            }
        });
        self.windows.retain(|cluster, _| remaining_shares.contains_key(cluster));
    }

    /// Updates the active cluster. Returns an event if most requests go to another one than before.
    fn detect_move(
        &mut self,
        service: &ServiceName,
        service_failover: &ServiceFailover,
        inputs: &DecisionInputs<'_>,
    ) -> Option<Event> {
        let split = traffic_split(&self.tiers, service_failover.policy.when_nothing_healthy);
        let largest = split.iter().filter(|(_, part)| **part > 0.0).max_by(|(_, a), (_, b)| a.total_cmp(b));
        let current = largest.map(|(cluster, _)| cluster.clone());
        let previous_policy = self.policy_snapshot.replace(PolicySnapshot::new(service_failover));
        let previous = self.active_cluster.as_ref().map(|(cluster, _)| cluster.clone());
        if current == previous {
            return None;
        }
        self.active_cluster = current.clone().map(|cluster| (cluster, inputs.at.now));
        let previous = previous?;
        let traffic_move = TrafficMove {
            service_failover,
            tiers: &self.tiers,
            before: previous_policy.as_ref(),
            now: self.policy_snapshot.as_ref()?,
        };
        let target = current.as_ref().map_or_else(|| "nowhere".into(), ToString::to_string);
        Some(Event {
            at_ms: inputs.at.unix_ms,
            kind: "service".into(),
            subject: service.to_string(),
            change: format!("{previous} → {target}"),
            reason: traffic_move.reason(&previous, current.as_ref()),
            author: String::new(),
        })
    }
}
