//! Estimates the requests a second that local clients would send to a cluster, if it had enough endpoints.
//!
//! That is what the cluster gets now, and what has no good place: the requests for which no cluster has a share, and those
//! that find all clusters full. Every permitted cluster is asked for these, because nobody knows which one can start pods.

use std::collections::BTreeMap;

use isthmus_mesh::{
    failover::{
        steering::{TierDecision, traffic_split},
        tiers::{PINNED_TIER, TierCluster, is_by_distance},
    },
    failover_policy::{FailoverPolicy, Spill},
    name::ClusterName,
};

use super::recent::{MAX_ENDPOINTS, Outcomes, Requests};

/// A cluster is full if a larger part of its requests fails or is declined, as for the sidecar of a single pod.
const MAX_BAD_RATIO: f64 = 0.2;
/// Declines count if this part of a cluster's endpoints declines. Otherwise its other endpoints take the requests.
const MIN_DECLINING_RATIO: f64 = 0.75;

/// The decision on a service, with the recent requests to it.
pub(super) struct Route<'a> {
    tiers: &'a [TierDecision],
    policy: &'a FailoverPolicy,
    requests: Requests,
    split: BTreeMap<ClusterName, f64>,
    /// The part of the requests for which no cluster has a share that it deserves.
    unassigned: f64,
}

impl<'a> Route<'a> {
    /// `is_kept` is true for a cluster that exceeds a limit, and has its share only for want of a better cluster.
    pub(super) fn new(
        tiers: &'a [TierDecision],
        policy: &'a FailoverPolicy,
        requests: Requests,
        is_kept: impl Fn(&ClusterName) -> bool,
    ) -> Self {
        let passed_on = |tier: &TierDecision| {
            let mut clusters = tier.clusters.clone();
            clusters.iter_mut().filter(|one| is_kept(&one.cluster.name)).for_each(|one| one.share = 0.0);
            1.0 - TierDecision::new("", clusters, policy.leave.healthy_share).share
        };
        let unassigned = tiers.iter().map(passed_on).product();
        Self { tiers, policy, requests, split: traffic_split(tiers, policy.when_nothing_healthy), unassigned }
    }

    /// Returns each cluster with the index of its tier.
    pub(super) fn clusters(&self) -> impl Iterator<Item = (usize, &'a TierCluster)> + use<'a> {
        let tiers = self.tiers.iter().enumerate();
        tiers.flat_map(|(index, tier)| tier.clusters.iter().map(move |decision| (index, &decision.cluster)))
    }

    /// Returns the rate for a cluster in the tier with this index. Operations leave it the share `remaining`.
    pub(super) fn would_send(&self, tier: usize, cluster: &TierCluster, remaining: f64) -> f64 {
        let total = self.total();
        let (served, capped) = self.outcomes(cluster).map_or((0.0, 0.0), |one| (one.calls, one.capped));
        let missing = (self.unassigned * total - served).max(self.part_passing(tier) * total);
        // A cluster without weight is only the last resort.
        let is_wanted = cluster.weight > 0 || self.split.values().all(|part| *part <= 0.0);
        let unmet = if is_wanted { missing + self.overflow(tier).max(capped) } else { 0.0 };
        // A cap that is a share of the capacity grows with the endpoints, so it must not keep a cluster at zero.
        let cap = self.policy.cap_for(&cluster.name).and_then(|cap| cap.requests_per_second);
        (served + unmet * remaining).min(total).min(cap.unwrap_or(f64::MAX))
    }

    fn outcomes(&self, cluster: &TierCluster) -> Option<&Outcomes> {
        self.requests.by_cluster.get(&cluster.name)
    }

    /// Returns the clusters that take requests, with the index of their tier.
    fn serving(&self) -> impl Iterator<Item = (usize, &'a TierCluster)> + use<'a> {
        let tiers = self.tiers.iter().enumerate();
        let decisions = tiers.flat_map(|(index, tier)| tier.clusters.iter().map(move |decision| (index, decision)));
        decisions.filter(|(_, one)| one.share > 0.0 && one.cluster.weight > 0).map(|(index, one)| (index, &one.cluster))
    }

    /// Returns the rate of all requests.
    fn total(&self) -> f64 {
        self.requests.by_cluster.values().fold(self.requests.refused, |sum, outcomes| sum + outcomes.calls)
    }

    /// Returns the part of the requests that goes to later tiers, if a policy or a pin prefers this tier. Being nearer is no
    /// reason to start pods.
    fn part_passing(&self, tier: usize) -> f64 {
        if self.tiers.get(tier).is_none_or(|tier| is_by_distance(&tier.name)) {
            return 0.0;
        }
        let later = self.clusters().filter(|(index, _)| *index > tier);
        later.filter_map(|(_, cluster)| self.split.get(&cluster.name)).sum()
    }

    /// Returns the rate that finds all clusters full, and may go on to this tier.
    fn overflow(&self, tier: usize) -> f64 {
        let spill = self.policy.effective_spill();
        let is_first_choice = |cluster: &TierCluster| self.split.get(&cluster.name).is_some_and(|part| *part > 0.0);
        let is_pinned = |index: usize| self.tiers.get(index).is_some_and(|tier| tier.name == PINNED_TIER);
        let may_spill = self.serving().filter(|(_, cluster)| is_first_choice(cluster)).any(|(index, _)| match spill {
            Spill::Mesh => index == tier || !is_pinned(index),
            Spill::Tier => index == tier,
            Spill::Never => false,
        });
        let excess = |cluster: &TierCluster| {
            let Some(outcomes) = self.outcomes(cluster) else { return 0.0 };
            outcomes.capped + if may_spill { unserved(cluster, outcomes) } else { 0.0 }
        };
        // Idle clusters of other tiers are no help to requests that stay in their tier.
        let is_reached = |index: usize| index == tier || !(may_spill && spill == Spill::Tier);
        let reached = self.serving().filter(|(index, _)| is_reached(*index));
        reached.map(|(_, cluster)| excess(cluster)).reduce(f64::min).unwrap_or(0.0)
    }
}

/// Returns the rate that a cluster declines or fails, if it is full, and else 0. Failures count too, because no pod declines
/// a request that has nowhere else to go.
fn unserved(cluster: &TierCluster, outcomes: &Outcomes) -> f64 {
    let endpoints = (f64::from(cluster.healthy) * MIN_DECLINING_RATIO).min(MAX_ENDPOINTS as f64);
    let declined = if outcomes.declining.len() as f64 >= endpoints { outcomes.declined } else { 0.0 };
    let bad = declined.max(outcomes.failed);
    if bad > MAX_BAD_RATIO * outcomes.calls { bad } else { 0.0 }
}
