//! The clusters of a service that get requests only after many others have failed.
//!
//! In a fleet, most clusters of a service are such reserves. Proxies know them all. But while a reserve gets no requests,
//! a wait or a ramp would protect nothing, so its share follows its signals at once and needs no state.

use super::{ClusterDecision, TierDecision};

/// The number of clusters with their full share that come before the first reserve.
pub const CLUSTERS_BEFORE_RESERVES: usize = 8;

/// Returns the tiers before the reserves, and the tiers of the reserves.
#[must_use]
pub fn split_off_reserves(tiers: &[TierDecision]) -> (&[TierDecision], &[TierDecision]) {
    let is_whole = |one: &&ClusterDecision| one.share >= 1.0 && one.cluster.weight > 0;
    let mut whole = 0;
    let last = tiers.iter().position(|tier| {
        whole += tier.clusters.iter().filter(is_whole).count();
        // A tier with a smaller share passes requests on, however many clusters it has.
        whole >= CLUSTERS_BEFORE_RESERVES && tier.share >= 1.0
    });
    tiers.split_at(last.map_or(tiers.len(), |last| last + 1))
}
