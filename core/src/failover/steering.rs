//! Decides the share of each cluster for one service in one importing cluster. It combines the tiers with the current
//! signals and with earlier decisions, and explains each share: the reason, since when, and what would change it. Call
//! it every [`super::TICK`].

mod explanation;
mod steady_state;

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize};

use self::explanation::Explanation;
use super::{
    breaker::{self, Breaker, BreakerDecision},
    ramp::{Ramp, WindowMin},
    shares::{self, TierContribution, WeightedTarget, tier_share},
    tiers::{TierCluster, TierList},
    window::Window,
};
use crate::{
    failover_policy::{Failback, FailoverPolicy, WhenNothingHealthy},
    model::ClusterHealth,
    name::ClusterName,
};

/// The current signals about a cluster.
#[derive(Clone, Debug, PartialEq)]
pub struct Signals<'a> {
    /// True if the failure detector has taken it out of use.
    pub failed_over: bool,
    /// Its health, and the failure detector's reason for it.
    pub health: (ClusterHealth, &'a str),
    /// For how long its path and heartbeats must hold before the failure detector uses it again.
    pub stable_time: Duration,
    /// The share that operations leave it, 0 to 1, and the operation that leaves the least.
    pub operations: (f64, &'a str),
    /// The results of the last requests to it.
    pub window: &'a Window,
}

/// The decision for a tier.
#[derive(Clone, Debug, PartialEq)]
pub struct TierDecision {
    /// The name for display.
    pub name: String,
    /// The part that the tier takes of the requests that reach it, 0 to 1.
    pub share: f64,
    /// Its clusters.
    pub clusters: Vec<ClusterDecision>,
}

/// The decision for a cluster.
#[derive(Clone, Debug, PartialEq)]
pub struct ClusterDecision {
    /// The cluster, as in its tier.
    pub cluster: TierCluster,
    /// Its share, 0 to 1.
    pub share: f64,
    /// The reason for the share.
    pub reason: String,
    /// What would change the share. Empty if nothing is wrong.
    pub changes_when: String,
    /// When this reason began.
    pub since: Duration,
}

/// The reason for a share. If several apply, the first counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cause {
    Operation,
    FailedOver,
    NoEndpoints,
    TooFewHealthy,
    Ejected,
    Unhealthy,
    OnHold,
    Waiting,
    Recovering,
    Healthy,
}

/// The state of a cluster that survives a restart. It has durations instead of times, because the clock of the next run
/// starts anew.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct SavedState {
    /// The state of the circuit breaker.
    breaker: breaker::SavedBreaker,
    /// How many seconds ago the path was down, and the share at that time.
    #[serde(rename = "path")]
    path_min: Vec<(u64, f64)>,
    /// The same for unhealthy endpoints and for operations.
    #[serde(rename = "trouble")]
    health_min: Vec<(u64, f64)>,
}

#[derive(Clone, Debug)]
struct ClusterState {
    ramp: Ramp,
    breaker: Breaker,
    path_min: WindowMin,
    health_min: WindowMin,
    cause: Option<Cause>,
    since: Duration,
    share: f64,
    /// The time of the last decision.
    decided_at: Duration,
    /// The state from the previous run. The first decision restores it.
    saved: Option<SavedState>,
}

impl ClusterState {
    fn new(ramp: Ramp, share: f64, saved: Option<SavedState>) -> Self {
        let (breaker, path_min, health_min, since, decided_at) = Default::default();
        Self { ramp, breaker, path_min, health_min, cause: None, since, share, decided_at, saved }
    }

    fn to_saved(&self) -> SavedState {
        self.saved.clone().unwrap_or_else(|| SavedState {
            breaker: self.breaker.to_saved(self.decided_at),
            path_min: self.path_min.to_saved(self.decided_at),
            health_min: self.health_min.to_saved(self.decided_at),
        })
    }

    fn resume(&mut self, now: Duration) {
        self.decided_at = now;
        if let Some(saved) = self.saved.take() {
            self.breaker = Breaker::from_saved(now, saved.breaker);
            self.path_min = WindowMin::from_saved(now, &saved.path_min);
            self.health_min = WindowMin::from_saved(now, &saved.health_min);
        }
    }
}

/// The decisions for one service.
#[derive(Clone, Debug, Default)]
pub struct Steering {
    /// Boxed, because a node of the map has room for eleven, and most services are in few clusters.
    clusters: BTreeMap<ClusterName, Box<ClusterState>>,
}

impl Steering {
    /// Restores the shares and the state of the previous run, so that a restart moves no traffic.
    #[must_use]
    pub fn from_saved(shares: &BTreeMap<ClusterName, f64>, mut saved: BTreeMap<ClusterName, SavedState>) -> Self {
        let state = |(name, share): (&ClusterName, &f64)| {
            (name.clone(), Box::new(ClusterState::new(Ramp::from_saved(*share), *share, saved.remove(name))))
        };
        Self { clusters: shares.iter().map(state).collect() }
    }

    /// Returns the shares to save for the next run.
    #[must_use]
    pub fn shares(&self) -> BTreeMap<ClusterName, f64> {
        self.clusters.iter().map(|(name, state)| (name.clone(), state.share)).collect()
    }

    /// Returns the state to save for the next run, for each cluster that has any.
    #[must_use]
    pub fn saved_states(&self) -> BTreeMap<ClusterName, SavedState> {
        let all = self.clusters.iter().map(|(name, state)| (name.clone(), state.to_saved()));
        all.filter(|(_, state)| *state != SavedState::default()).collect()
    }

    /// Decides the share of each tier and cluster.
    pub fn decide<'a>(
        &mut self,
        now: Duration,
        tier_list: &TierList,
        policy: &FailoverPolicy,
        signals: impl Fn(&ClusterName) -> Signals<'a>,
    ) -> Vec<TierDecision> {
        let is_member =
            |name: &ClusterName| tier_list.tiers.iter().flat_map(|tier| &tier.clusters).any(|one| one.name == *name);
        self.clusters.retain(|name, _| is_member(name));
        let tier = |tier: &super::tiers::Tier| {
            let members: Vec<_> = tier
                .clusters
                .iter()
                .map(|member| {
                    let course = self
                        .clusters
                        .entry(member.name.clone())
                        .or_insert_with(|| Box::new(ClusterState::new(Ramp::default(), 0.0, None)));
                    course.decide(now, member, policy, &signals(&member.name))
                })
                .collect();
            TierDecision::new(&tier.name, members, policy.leave.healthy_share)
        };
        tier_list.tiers.iter().map(tier).collect()
    }
}

impl TierDecision {
    /// Computes the tier's share from those of its clusters. `trigger` is the `healthyShare` of the policy.
    #[must_use]
    pub fn new(name: &str, clusters: Vec<ClusterDecision>, trigger: f64) -> Self {
        let contribution = |decision: &ClusterDecision| TierContribution {
            share: decision.share,
            healthy: decision.cluster.healthy,
            total: decision.cluster.total,
        };
        // A cluster without weight carries no traffic of the tier.
        let contributions: Vec<_> =
            clusters.iter().filter(|decision| decision.cluster.weight > 0).map(contribution).collect();
        Self { name: name.to_owned(), share: tier_share(&contributions, trigger), clusters }
    }
}

impl ClusterState {
    fn decide(
        &mut self,
        now: Duration,
        member: &TierCluster,
        policy: &FailoverPolicy,
        signals: &Signals<'_>,
    ) -> ClusterDecision {
        self.resume(now);
        let Failback { after, ramp } = policy.failback;
        let after = after.max(super::STABLE_TIME);
        let verdict = self.breaker.evaluate(now, signals.window, &policy.leave, &policy.failback);
        let health = health_share(member, policy);
        let path = if signals.failed_over { 0.0 } else { 1.0 };
        let limit = max_share(health, signals, &verdict);
        // The failure detector has already waited for the stable time, and the breaker for its cooldown.
        let path_after = after.saturating_sub(super::STABLE_TIME);
        let path = self.path_min.update(now, path, path_after);
        let trouble = self.health_min.update(now, health.min(signals.operations.0), after);
        // Recent problems limit how far the share may rise. Current problems limit the share itself.
        let most = if self.ramp.is_new() { limit } else { limit.min(path.min(trouble).max(self.share)) };
        let risen = self.ramp.advance(now, most, ramp, !matches!(verdict, BreakerDecision::Hold(_)));
        self.share = round_share(risen);
        let rises_in =
            self.path_min.remaining(now, self.share, path_after).max(self.health_min.remaining(now, self.share, after));
        let waits = most < limit && !rises_in.is_zero();
        let cause = self.cause(member, policy, signals, &verdict, health, waits);
        if self.cause.replace(cause) != Some(cause) {
            self.since = now;
        }
        let explanation = Explanation {
            cluster: member,
            policy,
            signals,
            decision: &verdict,
            wait: self.breaker.retry_in(now).unwrap_or(rises_in),
            insufficient_data: self.breaker.insufficient_data(now, signals.window, &policy.leave),
        };
        let (reason, changes_when) = explanation.describe(cause);
        ClusterDecision { cluster: member.clone(), share: self.share, reason, changes_when, since: self.since }
    }

    fn cause(
        &self,
        member: &TierCluster,
        policy: &FailoverPolicy,
        signals: &Signals<'_>,
        decision: &BreakerDecision,
        health: f64,
        is_waiting: bool,
    ) -> Cause {
        match decision {
            _ if signals.operations.0 < 1.0 => Cause::Operation,
            _ if signals.failed_over => Cause::FailedOver,
            _ if member.total == 0 => Cause::NoEndpoints,
            _ if member.healthy < policy.leave.healthy_at_least => Cause::TooFewHealthy,
            BreakerDecision::Eject(_) => Cause::Ejected,
            _ if health < 1.0 => Cause::Unhealthy,
            BreakerDecision::Hold(_) if self.share < 1.0 => Cause::OnHold,
            _ if self.share < 1.0 && is_waiting => Cause::Waiting,
            _ if self.share < 1.0 => Cause::Recovering,
            _ => Cause::Healthy,
        }
    }
}

/// Returns a test for clusters that can serve requests: those with healthy endpoints. If no cluster has any and the
/// policy says `TryAll`, clusters with any endpoints pass.
pub fn can_serve(
    tiers: &[TierDecision],
    when: Option<WhenNothingHealthy>,
) -> impl Fn(&ClusterDecision) -> bool + use<> {
    let none_healthy = tiers.iter().flat_map(|tier| &tier.clusters).all(|decision| decision.cluster.healthy == 0);
    let try_all = none_healthy && when == Some(WhenNothingHealthy::TryAll);
    move |decision| decision.cluster.healthy > 0 || try_all && decision.cluster.total > 0
}

/// Returns the part of all requests that each cluster gets.
#[must_use]
pub fn traffic_split(tiers: &[TierDecision], when: Option<WhenNothingHealthy>) -> BTreeMap<ClusterName, f64> {
    let serves = can_serve(tiers, when);
    let targets = |tier: &TierDecision| {
        let target = |decision: &ClusterDecision| WeightedTarget {
            weight: f64::from(decision.cluster.weight) * decision.share,
            usable: serves(decision),
        };
        (tier.share, tier.clusters.iter().map(target).collect::<Vec<_>>())
    };
    let allow_last_resort = when != Some(WhenNothingHealthy::Fail);
    let split = shares::traffic_split(&tiers.iter().map(targets).collect::<Vec<_>>(), allow_last_resort);
    let members = tiers.iter().flat_map(|tier| &tier.clusters).map(|decision| decision.cluster.name.clone());
    members.zip(split.into_iter().flatten()).collect()
}

/// Returns the maximum share that the current signals allow.
fn max_share(health: f64, signals: &Signals<'_>, decision: &BreakerDecision) -> f64 {
    if signals.failed_over || matches!(decision, BreakerDecision::Eject(_)) {
        0.0
    } else {
        health.min(signals.operations.0)
    }
}

/// Rounds to thousandths, so that small differences cause no updates.
fn round_share(share: f64) -> f64 {
    (share * 1000.0).round() / 1000.0
}

/// Returns min(1, healthy part ÷ `healthyShare`), or 0 if fewer endpoints than `healthyAtLeast` are healthy.
fn health_share(member: &TierCluster, policy: &FailoverPolicy) -> f64 {
    let TierCluster { healthy, total, .. } = *member;
    if total == 0 || healthy < policy.leave.healthy_at_least {
        return 0.0;
    }
    (f64::from(healthy) / f64::from(total) / policy.leave.healthy_share).min(1.0)
}

#[cfg(test)]
mod tests;
