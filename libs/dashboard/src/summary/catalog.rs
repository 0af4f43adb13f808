//! The services of a cluster: their local endpoints, and where its clients send their requests. It has enough of each
//! decision for another cluster to repeat it in a simulation.

use isthmus_mesh::{
    failover::steering::{ClusterDecision, TierDecision, split_off_reserves, traffic_split},
    failover_policy::{FailoverPolicy, WhenNothingHealthy},
};
use prost::{Enumeration, Message};

/// The number of services in a summary.
pub const MAX_SERVICES: usize = 2000;
/// The part of a service's requests that must be elsewhere before they count as moved.
const MIN_MOVED: f64 = 0.005;

/// The services of a cluster.
#[derive(Clone, PartialEq, Message)]
pub struct Catalog {
    /// The clusters that places refer to.
    #[prost(string, repeated, tag = "1")]
    pub clusters: Vec<String>,
    /// At most [`MAX_SERVICES`] services, the most important first.
    #[prost(message, repeated, tag = "2")]
    pub entries: Vec<Entry>,
    /// The number of services with local endpoints that are left out.
    #[prost(uint64, tag = "3")]
    pub omitted: u64,
}

/// A service in a cluster.
#[derive(Clone, PartialEq, Message)]
pub struct Entry {
    /// `namespace/name`.
    #[prost(string, tag = "1")]
    pub service: String,
    /// The usable local endpoints.
    #[prost(uint32, tag = "2")]
    pub healthy: u32,
    /// All local endpoints.
    #[prost(uint32, tag = "3")]
    pub total: u32,
    /// The requests a second that they can handle.
    #[prost(double, optional, tag = "4")]
    pub capacity: Option<f64>,
    /// The versions that they run.
    #[prost(string, repeated, tag = "5")]
    pub versions: Vec<String>,
    /// `all` or names of clusters; empty if it is not exported.
    #[prost(string, tag = "6")]
    pub exported_to: String,
    /// Its policy as `namespace/name of cluster`; empty for the default.
    #[prost(string, tag = "7")]
    pub policy: String,
    /// The policy's `healthyShare`.
    #[prost(double, tag = "8")]
    pub healthy_share: f64,
    /// The policy's `whenNothingHealthy`.
    #[prost(bool, optional, tag = "9")]
    pub tries_all: Option<bool>,
    /// Why requests go where they go.
    #[prost(string, tag = "10")]
    pub reason: String,
    /// What would change that.
    #[prost(string, tag = "11")]
    pub next: String,
    /// The clusters that may be used, tier by tier.
    #[prost(message, repeated, tag = "12")]
    pub places: Vec<Place>,
    /// The state of the route.
    #[prost(enumeration = "RouteState", tag = "13")]
    pub state: i32,
    /// Its service level objectives.
    #[prost(message, repeated, tag = "14")]
    pub objectives: Vec<Target>,
    /// The ports with which it is exported, in ascending order. Earlier releases send none.
    #[prost(uint32, repeated, tag = "15")]
    pub ports: Vec<u32>,
    /// The further services of the pods whose calls are counted under its name. Earlier releases send none.
    #[prost(string, repeated, tag = "16")]
    pub also_served: Vec<String>,
    /// The clusters that follow the places, one in each tier, as indexes into [`Catalog::clusters`]. They get no requests,
    /// and their own summaries have their endpoints. Earlier releases list them as places.
    #[prost(bytes, tag = "17")]
    pub reserves: Vec<u8>,
    /// True if the cluster neither has the service nor has called it lately. Earlier releases do not say.
    #[prost(bool, tag = "18")]
    pub is_unused: bool,
}

/// A service level objective.
#[derive(Clone, PartialEq, Message)]
pub struct Target {
    /// The percentage of requests that must be good.
    #[prost(double, tag = "1")]
    pub percent: f64,
    /// The latency up to which a request is good; `None` for availability.
    #[prost(uint64, optional, tag = "2")]
    pub threshold_ms: Option<u64>,
}

/// A cluster in a route.
#[derive(Clone, PartialEq, Message)]
pub struct Place {
    /// Its index in [`Catalog::clusters`].
    #[prost(uint32, tag = "1")]
    pub cluster: u32,
    /// The index of its tier.
    #[prost(uint32, tag = "2")]
    pub tier: u32,
    /// Its weight in the tier.
    #[prost(uint32, tag = "3")]
    pub weight: u32,
    /// Its usable endpoints.
    #[prost(uint32, tag = "4")]
    pub healthy: u32,
    /// All its endpoints.
    #[prost(uint32, tag = "5")]
    pub total: u32,
    /// The part of all requests that it gets, 0 to 1.
    #[prost(float, tag = "6")]
    pub traffic: f32,
    /// What its share lacks once all ramps are over, 0 to 1.
    #[prost(float, tag = "7")]
    pub withheld: f32,
    /// The limit on requests from all other clusters.
    #[prost(float, optional, tag = "8")]
    pub limit: Option<f32>,
    /// Why its share is reduced.
    #[prost(enumeration = "Cause", tag = "9")]
    pub cause: i32,
    /// True if it gets less than it would if all were well.
    #[prost(bool, tag = "10")]
    pub left: bool,
}

/// Why the share of a cluster is reduced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Enumeration)]
#[repr(i32)]
pub enum Cause {
    /// It is not.
    None = 0,
    /// The trouble is over, and the share rises.
    Returning = 1,
    /// A drain or a drill.
    Operation = 2,
    /// Its endpoints are unready, fail or are slow.
    Unhealthy = 3,
    /// There is no path to it.
    Unreachable = 4,
}

/// The state of a route, best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Enumeration)]
#[repr(i32)]
pub enum RouteState {
    /// Requests go where the policy prefers.
    Normal = 0,
    /// They stay in a drained cluster, because no other can serve them.
    Staying = 1,
    /// An operation moves them.
    Draining = 2,
    /// They return.
    Returning = 3,
    /// A failure has moved them.
    FailedOver = 4,
    /// No cluster can serve them.
    Nowhere = 5,
}

impl Catalog {
    /// Adds a service with its route. `outlook` returns the cause of a reduced share, and its value after all ramps.
    pub fn push(
        &mut self,
        mut entry: Entry,
        (tiers, policy): (&[TierDecision], &FailoverPolicy),
        outlook: impl Fn(&ClusterDecision) -> (Cause, f64),
    ) {
        let (tiers, reserves) = split_off_plain_reserves(tiers);
        let split = traffic_split(tiers, policy.when_nothing_healthy);
        let is_reduced = tiers.iter().flat_map(|tier| &tier.clusters).any(|decision| decision.share < 1.0);
        let normal = if is_reduced { traffic_split(&all_healthy(tiers), None) } else { Default::default() };
        for (tier, decision) in (0..).zip(tiers).flat_map(|(n, tier)| tier.clusters.iter().map(move |one| (n, one))) {
            let cluster = &decision.cluster;
            let (cause, target) = if decision.share < 1.0 { outlook(decision) } else { (Cause::None, 1.0) };
            // As a last resort sidecars try a cluster without a path, which serves nothing.
            let traffic = split.get(&cluster.name).copied().filter(|_| cause != Cause::Unreachable).unwrap_or_default();
            entry.places.push(Place {
                cluster: self.index_of(cluster.name.as_str()),
                tier,
                weight: cluster.weight,
                healthy: cluster.healthy,
                total: cluster.total,
                traffic: traffic.clamp(0.0, 1.0) as f32,
                withheld: (1.0 - target).clamp(0.0, 1.0) as f32,
                limit: cluster.limit.map(|limit| limit as f32),
                cause: cause.into(),
                left: normal.get(&cluster.name).is_some_and(|normal| normal - traffic > MIN_MOVED),
            });
        }
        let reserves = reserves.iter().flat_map(|tier| &tier.clusters);
        entry.reserves =
            reserves.filter_map(|one| u8::try_from(self.index_of(one.cluster.name.as_str())).ok()).collect();
        entry.healthy_share = policy.leave.healthy_share;
        entry.tries_all = policy.when_nothing_healthy.map(|when| when == WhenNothingHealthy::TryAll);
        entry.set_state(route_state(&entry.places));
        self.entries.push(entry);
    }

    fn index_of(&mut self, cluster: &str) -> u32 {
        let index = self.clusters.iter().position(|known| known == cluster).unwrap_or_else(|| {
            self.clusters.push(cluster.to_owned());
            self.clusters.len() - 1
        });
        index as u32
    }

    /// Returns the cluster of a place.
    pub(crate) fn name(&self, place: &Place) -> &str {
        self.clusters.get(place.cluster as usize).map_or("", String::as_str)
    }
}

/// Splits off the last reserves that their names describe, because each is alone in its tier and has no limit.
fn split_off_plain_reserves(tiers: &[TierDecision]) -> (&[TierDecision], &[TierDecision]) {
    let is_plain = |tier: &&TierDecision| matches!(tier.clusters.as_slice(), [one] if one.cluster.limit.is_none() && one.cluster.weight > 0);
    let (_, reserves) = split_off_reserves(tiers);
    tiers.split_at(tiers.len() - reserves.iter().rev().take_while(is_plain).count())
}

/// Returns the tiers as they would be without failures and operations.
fn all_healthy(tiers: &[TierDecision]) -> Vec<TierDecision> {
    let heal = |mut decision: ClusterDecision| {
        (decision.share, decision.cluster.healthy) = (1.0, decision.cluster.total);
        decision
    };
    tiers.iter().map(|tier| TierDecision::new("", tier.clusters.iter().cloned().map(heal).collect(), 1.0)).collect()
}

fn route_state(places: &[Place]) -> RouteState {
    if places.iter().any(|place| place.total > 0) && places.iter().all(|place| place.traffic <= 0.0) {
        return RouteState::Nowhere;
    }
    let has_alternative = places.iter().any(|place| place.healthy > 0 && place.withheld < 1.0);
    let state = |place: &Place| match place.cause() {
        Cause::Operation if place.traffic > 0.0 && !has_alternative => RouteState::Staying,
        Cause::Operation if place.left => RouteState::Draining,
        Cause::Returning if place.left => RouteState::Returning,
        Cause::Unhealthy | Cause::Unreachable if place.left => RouteState::FailedOver,
        _ => RouteState::Normal,
    };
    places.iter().map(state).max().unwrap_or_default()
}

impl Entry {
    /// The number of versions of a service in a summary.
    pub const MAX_VERSIONS: usize = 8;
    /// The number of its ports.
    pub const MAX_PORTS: usize = 32;
    /// The number of further services of its pods.
    pub const MAX_ALSO_SERVED: usize = 32;
}
