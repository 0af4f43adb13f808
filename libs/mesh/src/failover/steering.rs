//! Decides the share of each cluster for one service in one importing cluster. It combines the tiers with the current
//! signals and with earlier decisions, and explains each share: the reason, since when, and what would change it. Call
//! it every [`super::TICK`].

mod alternatives;
mod cluster_state;
mod explanation;
mod reserves;
mod steady_state;

use std::{collections::BTreeMap, time::Duration};

use self::{
    alternatives::{Alternatives, Ruling},
    cluster_state::ClusterState,
};
pub use self::{
    cluster_state::SavedState,
    reserves::{CLUSTERS_BEFORE_RESERVES, split_off_reserves},
};
use super::{
    breaker::Check,
    ramp::Ramp,
    shares::{self, TierContribution, WeightedTarget, tier_share},
    tiers::{Tier, TierCluster, TierList},
    window::Window,
};
use crate::{
    failover_policy::{FailoverPolicy, WhenNothingHealthy},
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

/// All that the share of a cluster depends on at one tick, besides its earlier shares.
struct ClusterInputs<'a> {
    now: Duration,
    member: &'a TierCluster,
    policy: &'a FailoverPolicy,
    signals: Signals<'a>,
    check: Check,
    ruling: Ruling,
}

/// The decisions for one service.
#[derive(Clone, Debug, Default)]
pub struct Steering {
    /// Boxed, because a node of the map has room for eleven, and most services are in few clusters. Reserves have none.
    clusters: BTreeMap<ClusterName, Box<ClusterState>>,
    alternatives: Alternatives,
}

impl Steering {
    /// Restores the shares and the state of the previous run, so that a restart moves no traffic.
    #[must_use]
    pub fn from_saved(shares: &BTreeMap<ClusterName, f64>, mut saved: BTreeMap<ClusterName, SavedState>) -> Self {
        let state = |(name, share): (&ClusterName, &f64)| {
            (name.clone(), Box::new(ClusterState::new(Ramp::from_saved(*share), *share, saved.remove(name))))
        };
        Self { clusters: shares.iter().map(state).collect(), alternatives: Alternatives::default() }
    }

    /// Returns the shares to save for the next run.
    #[must_use]
    pub fn shares(&self) -> BTreeMap<ClusterName, f64> {
        self.clusters.iter().map(|(name, state)| (name.clone(), state.share())).collect()
    }

    /// Returns the state to save for the next run, for each cluster that has any.
    #[must_use]
    pub fn saved_states(&self) -> BTreeMap<ClusterName, SavedState> {
        let all = self.clusters.iter().map(|(name, state)| (name.clone(), state.to_saved()));
        all.filter(|(_, state)| *state != SavedState::default()).collect()
    }

    /// Records that endpoints of a cluster have declined requests of callers in a group ([`super::window::GROUPS`]).
    pub fn record_declines(&mut self, cluster: &ClusterName, group: usize, now: Duration, count: u64) {
        if let Some(state) = self.clusters.get_mut(cluster).filter(|_| count > 0) {
            state.record_declines(group, now, count);
        }
    }

    /// Returns true if a cluster exceeds a limit, and has its share only because no other cluster is better.
    #[must_use]
    pub fn is_kept(&self, cluster: &ClusterName) -> bool {
        self.clusters.get(cluster).is_some_and(|state| state.is_kept())
    }

    /// Decides the share of each tier and cluster.
    pub fn decide<'a>(
        &mut self,
        now: Duration,
        tier_list: &TierList,
        policy: &FailoverPolicy,
        signals: impl Fn(&ClusterName) -> Signals<'a>,
    ) -> Vec<TierDecision> {
        let unsettled = self.clusters.iter().filter(|(_, state)| !state.is_settled());
        let unsettled: Vec<_> = unsettled.map(|(name, _)| name.clone()).collect();
        let tiers = self.decide_each(now, tier_list, policy, &signals, ClusterState::decide);
        let (_, reserves) = split_off_reserves(&tiers);
        for ClusterDecision { cluster, .. } in reserves.iter().flat_map(|tier| &tier.clusters) {
            // A wait, a ramp or an ejection that has begun runs to its end.
            if !unsettled.contains(&cluster.name) && signals(&cluster.name).window.is_silent(now) {
                self.clusters.remove(&cluster.name);
            }
        }
        tiers
    }

    /// Checks the limits of all clusters, rules on those that exceed one, and lets `decide` find the share of each.
    fn decide_each<'a>(
        &mut self,
        now: Duration,
        tier_list: &TierList,
        policy: &FailoverPolicy,
        signals: impl Fn(&ClusterName) -> Signals<'a>,
        decide: impl Fn(&mut ClusterState, &ClusterInputs<'_>) -> ClusterDecision,
    ) -> Vec<TierDecision> {
        self.clusters.retain(|name, _| tier_list.clusters().any(|member| member.name == *name));
        let mut inputs = vec![];
        for member in tier_list.clusters() {
            let new = || Box::new(ClusterState::new(Ramp::default(), 0.0, None));
            let signals = signals(&member.name);
            let check = self.clusters.entry(member.name.clone()).or_insert_with(new).check(now, signals.window, policy);
            inputs.push(ClusterInputs { now, member, policy, signals, check, ruling: Ruling::Breaker });
        }
        let candidates: Vec<_> = inputs
            .iter()
            .filter_map(|inputs| Some(self.clusters.get(&inputs.member.name)?.candidate(inputs)))
            .collect();
        let rulings = self.alternatives.rule(now, &candidates);
        let mut decisions = inputs.into_iter().zip(rulings).filter_map(|(inputs, ruling)| {
            Some(decide(self.clusters.get_mut(&inputs.member.name)?, &ClusterInputs { ruling, ..inputs }))
        });
        let tier = |tier: &Tier| {
            let mut clusters = Vec::with_capacity(tier.clusters.len());
            clusters.extend(decisions.by_ref().take(tier.clusters.len()));
            TierDecision::new(&tier.name, clusters, policy.leave.healthy_share)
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

#[cfg(test)]
mod tests;
