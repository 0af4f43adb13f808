//! Decides to which other priorities a request may spill when its first choice has declined it.
//!
//! Control sends [`SpillRules`] only if they say more than the failover decision does, and an older control never sends
//! them. Without them, the decision is read cautiously: a tier that a policy has named keeps its requests, and a cluster
//! whose share is lower than its endpoints explain gets none from other clusters.

use super::{Priority, PriorityList, Scope, inputs::Inputs, locality::Place};
use crate::{
    failover::tiers,
    failover_policy::{Spill, WhenFull},
    model::{FailoverCluster, FailoverTier, LocalityOrder, SpillRules},
    name::ClusterName,
};

/// Control rounds shares to thousandths.
const SHARE_PRECISION: f64 = 0.001;

/// What a list knows about spilling. It is computed once, because each request asks.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Spilling {
    extent: Spill,
    fails_when_full: bool,
    /// One for each priority.
    positions: Box<[Position]>,
}

/// Where a priority is in the failover decision.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Position {
    /// The index of its tier.
    tier: u16,
    /// The index of its cluster within the tier.
    cluster: u16,
    is_pinned: bool,
    /// True if it has usable endpoints and a share, and the locality setting allows it.
    is_usable: bool,
    /// True if its cluster gets no more than its share, as in a gradual drain.
    is_held: bool,
}

/// The client of a list, with its locality setting.
pub(super) struct Client<'a> {
    pub(super) inputs: &'a Inputs<'a>,
    pub(super) place: Place<'a>,
    pub(super) order: Option<&'a LocalityOrder>,
}

impl PriorityList {
    /// Returns the other priorities, in order of preference, to which a request may be offered after `chosen` has
    /// declined it.
    pub fn spill_targets(&self, chosen: usize) -> impl Iterator<Item = usize> {
        let Spilling { extent, positions, .. } = &self.spilling;
        let from = positions.get(chosen);
        let is_target =
            move |index: usize, to: &Position| index != chosen && from.is_some_and(|from| from.spills_to(*to, *extent));
        positions.iter().enumerate().filter(move |(index, to)| is_target(*index, to)).map(|(index, _)| index)
    }

    /// Returns false if no request is an offer, not even among the endpoints of one priority.
    #[must_use]
    pub fn spills(&self) -> bool {
        self.spilling.extent != Spill::Never
    }

    /// Returns true if a request fails at once when all have declined it and its first choice is behind.
    #[must_use]
    pub fn fails_when_full(&self) -> bool {
        self.spilling.fails_when_full
    }
}

impl Position {
    fn spills_to(self, to: Self, extent: Spill) -> bool {
        let is_same_tier = self.tier == to.tier;
        let is_in_reach = match extent {
            Spill::Mesh => is_same_tier || !self.is_pinned,
            Spill::Tier => is_same_tier,
            Spill::Never => false,
        };
        // A request that moves between the zones of a held cluster does not add to that cluster's traffic.
        let is_same_cluster = is_same_tier && self.cluster == to.cluster;
        is_in_reach && to.is_usable && (is_same_cluster || !to.is_held)
    }
}

impl Spilling {
    pub(super) fn new(
        priorities: &[Priority],
        decided: &[FailoverTier],
        rules: Option<&SpillRules>,
        client: &Client<'_>,
    ) -> Self {
        let is_of_policy = |tier: &FailoverTier| !tiers::is_by_distance(&tier.name) && tier.name != tiers::PINNED_TIER;
        let by_tiers = if decided.iter().any(is_of_policy) { Spill::Tier } else { Spill::Mesh };
        let position = |priority| client.position(priority, decided, rules).unwrap_or_default();
        Self {
            extent: rules.and_then(|rules| rules.spill).unwrap_or(by_tiers),
            fails_when_full: rules.is_some_and(|rules| rules.when_full == Some(WhenFull::Fail)),
            positions: priorities.iter().map(position).collect(),
        }
    }
}

impl Client<'_> {
    fn position(&self, priority: &Priority, decided: &[FailoverTier], rules: Option<&SpillRules>) -> Option<Position> {
        let name = match &priority.scope {
            Scope::Remote(name) => name,
            _ => self.inputs.local_cluster,
        };
        decided.iter().zip(0..=u16::MAX).find_map(|(tier, tier_index)| {
            let mut clusters = tier.clusters.iter().zip(0..=u16::MAX);
            let (cluster, cluster_index) = clusters.find(|(cluster, _)| cluster.name == *name)?;
            Some(Position {
                tier: tier_index,
                cluster: cluster_index,
                is_pinned: tier.name == tiers::PINNED_TIER,
                is_usable: priority.usable > 0 && priority.share > 0.0 && self.is_distributed_to(priority, name),
                is_held: rules.map_or_else(|| self.seems_held(cluster), |rules| rules.held.contains(name)),
            })
        })
    }

    /// Returns true if the share of a cluster is lower than its endpoints explain. The decision has only the product of
    /// that share and a weight, which is a whole number.
    fn seems_held(&self, cluster: &FailoverCluster) -> bool {
        let highest_share = cluster.weight / cluster.weight.ceil().max(1.0);
        highest_share + SHARE_PRECISION < self.inputs.health_of(&cluster.name)
    }

    /// Returns false if `distribute` gives nothing to the endpoints of a priority.
    fn is_distributed_to(&self, priority: &Priority, cluster: &ClusterName) -> bool {
        let Some(order @ LocalityOrder::Distribute(_)) = self.order else { return true };
        let gets_requests = |place: Place<'_>| {
            let preference = self.place.preference(order, &place);
            preference.is_some_and(|preference| preference.portion.is_none_or(|(_, percent)| percent > 0))
        };
        let local = priority.endpoints.iter().filter_map(|index| self.inputs.endpoints.local.get(*index));
        let zone = priority.selector.as_ref().map_or("", |selector| &selector.zone);
        let remote = self.inputs.groups_of(cluster).map(|(_, place)| place);
        let remote = remote.filter(|place| zone.is_empty() || place.zone == zone);
        local.map(|endpoint| self.inputs.place_of(endpoint)).chain(remote).any(gets_requests)
    }
}

#[cfg(test)]
mod tests;
