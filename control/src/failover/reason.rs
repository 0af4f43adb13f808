//! Explains to people why a service's requests go to a cluster, and why they moved to another one.

use std::{collections::BTreeMap, sync::Arc};

use isthmus_config::compile::ServiceFailover;
use isthmus_mesh::{
    failover::{
        steering::{ClusterDecision, TierDecision},
        tiers::{Tier, TierList},
    },
    failover_policy::FailoverPolicy,
    name::ClusterName,
};

/// The policy and the order of clusters at one decision. Comparing two of them tells a change of the policy from a
/// change of health.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct PolicySnapshot {
    policy: Arc<FailoverPolicy>,
    /// The policy's name; `None`: the default policy.
    policy_name: Option<String>,
    tier_list: Arc<TierList>,
}

impl PolicySnapshot {
    pub(super) fn new(service_failover: &ServiceFailover) -> Self {
        Self {
            policy: Arc::clone(&service_failover.policy),
            policy_name: service_failover.policies.first().cloned(),
            tier_list: Arc::clone(&service_failover.tier_list),
        }
    }

    /// Returns the clusters of each tier.
    fn order(&self) -> Vec<Vec<ClusterName>> {
        let names = |tier: &Tier| tier.clusters.iter().map(|cluster| cluster.name.clone()).collect();
        self.tier_list.tiers.iter().map(names).collect()
    }

    /// Describes how the policy has changed; `None` if it has not.
    fn policy_change_since(&self, previous: &Self) -> Option<String> {
        let has_changed = self.policy_name != previous.policy_name || self.policy != previous.policy;
        has_changed.then(|| match &self.policy_name {
            Some(name) if self.policy_name == previous.policy_name => format!("policy {name} was changed"),
            Some(name) => format!("policy {name} applies now"),
            None => "no policy applies any more: the default is used".into(),
        })
    }
}

/// The decision for a cluster, with its tier and the index of that.
type Located<'a> = (usize, &'a TierDecision, &'a ClusterDecision);

fn locate<'a>(tiers: &'a [TierDecision], cluster: &ClusterName) -> Option<Located<'a>> {
    let mut decisions = tiers
        .iter()
        .enumerate()
        .flat_map(|(index, tier)| tier.clusters.iter().map(move |decision| (index, tier, decision)));
    decisions.find(|(_, _, decision)| decision.cluster.name == *cluster)
}

fn is_degraded(decision: &ClusterDecision) -> bool {
    !decision.changes_when.is_empty()
}

/// Returns why the active cluster gets most requests of a service, and what would change that.
pub(super) fn explain_active(
    tiers: &[TierDecision],
    traffic_split: &BTreeMap<ClusterName, f64>,
    active_cluster: Option<&ClusterName>,
) -> (String, String) {
    let explain = |degraded: &ClusterDecision| {
        (format!("{}: {}", degraded.cluster.name, degraded.reason), degraded.changes_when.clone())
    };
    let Some((index, tier, active)) = active_cluster.and_then(|cluster| locate(tiers, cluster)) else {
        let degraded = tiers.iter().flat_map(|tier| &tier.clusters).find(|decision| is_degraded(decision));
        return degraded.map_or_else(|| ("no cluster that may be used offers it".into(), String::new()), explain);
    };
    // The reason is a degraded cluster of an earlier tier, or one of the same tier with a higher weight.
    let earlier = tiers.iter().take(index).flat_map(|tier| &tier.clusters);
    let heavier = tier.clusters.iter().filter(|decision| decision.cluster.weight > active.cluster.weight);
    let mut preferred = earlier.chain(heavier).filter(|decision| decision.cluster.weight > 0);
    if let Some(degraded) = preferred.find(|decision| is_degraded(decision)) {
        return explain(degraded);
    }
    let has_traffic =
        |decision: &&ClusterDecision| traffic_split.get(&decision.cluster.name).is_some_and(|part| *part > 0.0);
    let prefix = if tier.clusters.iter().filter(has_traffic).count() > 1 { "by weight; " } else { "" };
    (format!("{prefix}{}", active.reason), active.changes_when.clone())
}

/// A move of most requests of a service from one cluster to another.
pub(super) struct TrafficMove<'a> {
    pub(super) service_failover: &'a ServiceFailover,
    pub(super) tiers: &'a [TierDecision],
    /// The policy at the previous decision; `None` at the first one.
    pub(super) before: Option<&'a PolicySnapshot>,
    pub(super) now: &'a PolicySnapshot,
}

impl TrafficMove<'_> {
    /// Returns the reason for the move. A change of the policy comes first, then the state of the cluster that lost the
    /// requests, then that of the one that got them.
    pub(super) fn reason(&self, from: &ClusterName, to: Option<&ClusterName>) -> String {
        if let Some(change) = self.before.and_then(|before| self.now.policy_change_since(before)) {
            return change;
        }
        if let Some(excluded) = self.service_failover.tier_list.excluded.get(from) {
            return excluded.clone();
        }
        let Some((from_index, _, source)) = locate(self.tiers, from) else {
            return format!("{from} does not offer it any more");
        };
        let Some((to_index, _, target)) = to.and_then(|to| locate(self.tiers, to)) else {
            return source.reason.clone();
        };
        if is_degraded(source) && to_index >= from_index {
            return source.reason.clone();
        }
        if to_index < from_index && self.before.is_some_and(|before| before.order() != self.now.order()) {
            return format!("the order of clusters changed: {} comes before {from} now", target.cluster.name);
        }
        if to_index == from_index {
            return format!("by weight; {}", target.reason);
        }
        target.reason.clone()
    }
}
