//! Predicts where the requests of this cluster would go if clusters failed or were drained. It takes the current
//! requests, decides again as if the scenario were real, and waits until no share changes any more; no packet is sent.
//! What limits do to the requests of all importers together is computed by
//! [`isthmus_mesh::failover::load_forecast`].

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use isthmus_config::compile::ServiceFailover;
use isthmus_mesh::{
    failover::{
        load_forecast::ForecastTarget,
        service_forecast::reachable_targets,
        steering::{ClusterDecision, TierDecision},
    },
    name::{ClusterName, ServiceName},
};

use super::{
    DecisionInputs, Failover,
    steering::{AssumedState, per_second},
};
use crate::api::{RampingShare, Scenario, ServiceForecast};

/// Returns a forecast for each service.
#[must_use]
pub fn simulate(failover: &Failover, inputs: &DecisionInputs<'_>, scenario: &Scenario) -> Vec<ServiceForecast> {
    let forecast = |(service, service_failover): (&ServiceName, &ServiceFailover)| {
        let tiers = failover.steering.tiers(service);
        let settled = |scenario: &Scenario| settled_tiers(failover, service, service_failover, inputs, scenario);
        let when_nothing_healthy = service_failover.policy.when_nothing_healthy;
        let current = reachable_targets(tiers, when_nothing_healthy, &BTreeSet::new());
        ServiceForecast {
            service: service.to_string(),
            importer: failover.local_cluster().to_string(),
            requests_per_second: request_rate(failover, service, &current, inputs.at.now),
            current,
            then: reachable_targets(&settled(scenario), when_nothing_healthy, &scenario.down),
            capacity: decisions(tiers)
                .filter_map(|decision| Some((decision.cluster.name.clone(), decision.cluster.capacity?)))
                .collect(),
            excluded: service_failover.tier_list.excluded.clone(),
            ramping: ramping_shares(tiers, &settled(&Scenario::default())),
            ..ServiceForecast::default()
        }
    };
    inputs.failover_by_service.iter().map(forecast).collect()
}

pub(super) fn decisions(tiers: &[TierDecision]) -> impl Iterator<Item = &ClusterDecision> {
    tiers.iter().flat_map(|tier| &tier.clusters)
}

/// Returns the tiers of a service with their final shares in this scenario, if everything else stays as it is.
pub(super) fn settled_tiers(
    failover: &Failover,
    service: &ServiceName,
    service_failover: &ServiceFailover,
    inputs: &DecisionInputs<'_>,
    scenario: &Scenario,
) -> Vec<TierDecision> {
    let now = inputs.at.now;
    failover.steering.settled_tiers(now, service, service_failover, |cluster| {
        let has_failed_over = cluster != failover.local_cluster()
            && inputs.health.health_of(cluster).is_some_and(|(failed_over, ..)| failed_over);
        let is_drained = scenario.drained.contains(cluster);
        AssumedState {
            failed_over: has_failed_over || scenario.down.contains(cluster),
            remaining: if is_drained { 0.0 } else { remaining_share(failover, now, service, cluster) },
        }
    })
}

/// Returns the share that the current operations leave a cluster once they are complete.
fn remaining_share(failover: &Failover, now: Duration, service: &ServiceName, cluster: &ClusterName) -> f64 {
    failover
        .operations
        .list(now)
        .filter(|active| active.applies_here && active.aborted.is_none() && active.elapsed < active.operation.duration)
        .map(|active| &active.operation.action)
        .filter(|action| failover.operations.moves_traffic(action, service, cluster))
        .map(|action| action.remaining_share(Duration::MAX))
        .fold(1.0, f64::min)
}

/// Returns the requests a second of local clients: those that a cluster received, and those refused because every
/// cluster is at its limit.
fn request_rate(failover: &Failover, service: &ServiceName, targets: &[ForecastTarget], now: Duration) -> f64 {
    let recent: Vec<_> =
        targets.iter().map(|target| failover.steering.recent_stats(now, service, &target.cluster)).collect();
    let sent: u64 = recent.iter().map(|stats| stats.requests).sum();
    // A request that goes on to the next cluster counts at each limit, and is refused only at the last one.
    let refused = recent.iter().map(|stats| stats.rate_limited).min().unwrap_or_default();
    per_second(sent + refused, now)
}

/// Returns the shares that are still changing, with their targets.
fn ramping_shares(tiers: &[TierDecision], settled: &[TierDecision]) -> BTreeMap<ClusterName, RampingShare> {
    decisions(tiers)
        .zip(decisions(settled))
        .filter(|(current, settled)| current.cluster.name == settled.cluster.name)
        .filter(|(current, settled)| (current.share - settled.share).abs() >= 0.01)
        .map(|(current, settled)| {
            (current.cluster.name.clone(), RampingShare { share: current.share, target: settled.share })
        })
        .collect()
}

#[cfg(test)]
mod tests;
