//! Picks the priority and the endpoint of an attempt by the traffic policy.

use std::{
    borrow::Cow,
    net::SocketAddr,
    sync::{Arc, atomic::Ordering},
};

use isthmus_mesh::{
    hash::mix,
    model::Algorithm,
    name::ClusterName,
    request::{
        balance::{self, Choice},
        hash_table::HashTable,
        priority::{FailedParts, Parts, Priority, PriorityList, health_share},
    },
};

use super::Target;
use crate::{
    snapshot::{Balancer, Priorities},
    upstream::endpoint_stats::EndpointStats,
};

/// The upstreams that one request was sent to in a priority.
#[derive(Default)]
pub(crate) struct TriedUpstreams {
    /// Local endpoints, by index.
    pub(crate) local: Vec<usize>,
    pub(super) remote: Vec<Arc<EndpointStats>>,
    /// Remote gateways to which the path was lost during an attempt.
    pub(super) lost_gateways: Vec<String>,
    /// True if the last sidecar that has answered could not connect to its application.
    pub(super) is_last_closed: bool,
    /// True if the next attempt goes to one of them when no other is left.
    pub(super) may_repeat: bool,
    /// The part of a remote cluster's split that the last attempt went to.
    pub(super) part: Option<usize>,
    pub(super) failed_parts: FailedParts,
    /// The endpoints that have declined the request.
    pub(super) declined: u32,
    /// Picks the part of a remote cluster's split. It stays after a decline, which must not change the share of a canary.
    pub(super) part_seed: Option<u64>,
}

impl TriedUpstreams {
    /// Lets the next attempt pick the endpoint of the last one again.
    pub(super) fn forget_last(&mut self) {
        self.local.pop();
        self.remote.pop();
    }
}

/// Returns the priority of the first attempt; the same for the same hash. `None` if no endpoint is usable.
fn choose_priority(target: &Target<'_>, priorities: &Priorities, hash: Option<u64>) -> Option<usize> {
    // The hash is inverted, so that this choice does not depend on that of the endpoint.
    let list = &priorities.list;
    let random = hash.map_or_else(|| fastrand::u64(..), |hash| mix(!hash));
    let chosen = list.choose(random)?;
    if hash.is_some() {
        return Some(chosen);
    }
    if target.policy.outlier_detection.rules.is_none() {
        return Some(unless_all_ejected(target, list, chosen));
    }
    // Ejected endpoints lower the share of their priority, as unready ones do.
    let priority = list.priorities().get(chosen)?;
    let ejected = priority.endpoints.iter().filter(|index| target.is_ejected(**index)).count();
    let healthy = priority.usable.saturating_sub(u32::try_from(ejected).unwrap_or(u32::MAX));
    if fastrand::f64() * health_share(priority.usable, priority.total) < health_share(healthy, priority.total) {
        return Some(chosen);
    }
    let has_share = |index: &usize| list.priorities().get(*index).is_some_and(|next| next.share > 0.0);
    Some(list.fallbacks(chosen).next().filter(has_share).unwrap_or(chosen))
}

/// Leaves a zone whose endpoints the default outlier detection has all ejected, for another one of the local cluster. That
/// detection never ejects a whole cluster.
fn unless_all_ejected(target: &Target<'_>, list: &PriorityList, chosen: usize) -> usize {
    let endpoints = |index: usize| list.priorities().get(index).map_or(&[][..], |priority| &priority.endpoints);
    let is_in_service = |index: &usize| endpoints(*index).iter().any(|endpoint| !target.is_ejected(*endpoint));
    if endpoints(chosen).is_empty() || is_in_service(&chosen) {
        return chosen;
    }
    list.spill_targets(chosen).find(is_in_service).unwrap_or(chosen)
}

impl<'a> Target<'a> {
    /// Returns its priorities, and the one that a call tries first.
    pub(super) fn choose_priority(&self, hash: Option<u64>) -> Option<(&'a Priorities, usize)> {
        let priorities = self.priorities?;
        Some((priorities, choose_priority(self, priorities, hash)?))
    }
}

/// Picks the part of an attempt, if its priority is that of a remote cluster with a split. Returns the index of
/// the part and its priority. Each attempt picks anew, unless a hash binds the request to one part.
#[inline]
pub(super) fn choose_part<'a>(
    target: &Target<'_>,
    parts: Option<&'a Parts>,
    failed: &FailedParts,
    hash: Option<u64>,
) -> Option<(usize, &'a Priority)> {
    let parts = parts?;
    // The hash is rotated, so that this choice depends on neither that of the priority nor that of the endpoint.
    let random = hash.map_or_else(|| fastrand::u64(..), |hash| mix(hash.rotate_left(32)));
    parts.pick(target.remote_port(), failed, random)
}

/// How well an endpoint suits an attempt. The least rank is the best, so an ejected endpoint comes after a tried one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    is_ejected: bool,
    is_tried: bool,
}

/// The endpoints of one priority, for one request or connection.
#[derive(Clone, Copy)]
pub(crate) struct Candidates<'a> {
    pub(crate) target: &'a Target<'a>,
    pub(crate) priority: &'a Priority,
    pub(crate) balancer: Option<&'a Arc<Balancer>>,
    pub(crate) hash: Option<u64>,
}

impl Candidates<'_> {
    /// Returns how an attempt without a hash picks its endpoint.
    pub(super) fn choice(&self) -> Choice {
        match (&self.target.policy.load_balancer.algorithm, self.balancer) {
            (Algorithm::LeastRequest, _) => Choice::LeastRequest(fastrand::u64(..)),
            (Algorithm::RoundRobin, Some(balancer)) => Choice::Turn(balancer.turn.fetch_add(1, Ordering::Relaxed)),
            _ => Choice::Random(fastrand::u64(..)),
        }
    }

    /// Returns true if a remote cluster has an endpoint that is neither among those that were tried, nor ejected.
    pub(super) fn has_untried_in_service(&self, cluster: &ClusterName, tried: &[Arc<EndpointStats>]) -> bool {
        let tried_in_service = tried.iter().filter(|stats| !stats.is_ejected()).count();
        tried_in_service + self.target.state.remote_endpoints.ejected_count(cluster) < self.priority.usable as usize
    }

    /// Returns true if only ejected endpoints of a remote cluster have not been tried, and one of them may be.
    pub(super) fn has_only_ejected_left(&self, cluster: &ClusterName, tried: &[Arc<EndpointStats>]) -> bool {
        // Only the outlier detection of a DestinationRule forbids an ejected endpoint.
        let may_use_ejected = self.target.policy.outlier_detection.rules.is_none();
        if !may_use_ejected || tried.is_empty() || self.has_untried_in_service(cluster, tried) {
            return false;
        }
        // The number of usable endpoints does not tell, because it may already lack those that were tried.
        let tried_ejected = tried.iter().filter(|stats| stats.is_ejected()).count();
        tried_ejected < self.target.state.remote_endpoints.ejected_count(cluster)
    }

    /// Picks a local endpoint, and returns its index. `None` means that all are tried or ejected.
    pub(crate) fn pick_local(&self, tried: &TriedUpstreams) -> Option<usize> {
        self.pick::<false>(tried)
    }

    /// As [`Self::pick_local`], for a TCP connection.
    pub(super) fn pick_local_for_connection(&self, tried: &TriedUpstreams) -> Option<usize> {
        self.pick::<true>(tried)
    }

    fn pick<const IS_CONNECTION: bool>(&self, tried: &TriedUpstreams) -> Option<usize> {
        let eligible = self.eligible(tried)?;
        let Target { state, policy, .. } = self.target;
        let load = |position: usize| {
            let index = eligible.get(position).copied().unwrap_or_default();
            let endpoint = state.endpoints.local.get(index).zip(state.endpoint_stats.get(index));
            let warmup = policy.load_balancer.warmup.as_ref();
            endpoint.map(|(endpoint, stats)| stats.load(endpoint.weight, warmup)).unwrap_or_default()
        };
        self.determined(&eligible).or_else(|| {
            let position = match self.choice() {
                Choice::LeastRequest(random) if IS_CONNECTION => {
                    balance::pick_for_connection(eligible.len(), load, random)
                }
                choice => choice.pick(eligible.len(), load),
            };
            eligible.get(position?).copied()
        })
    }

    /// Returns the endpoints that are neither ejected nor tried, or else the next best ones, in ascending order.
    fn eligible(&self, tried: &TriedUpstreams) -> Option<Cow<'_, [usize]>> {
        let all = &self.priority.endpoints;
        let target = self.target;
        if tried.local.is_empty() && !all.iter().any(|index| target.is_ejected(*index)) {
            return Some(all.into());
        }
        let ignores_ejections = target.is_below_min_health();
        // Only the outlier detection of a DestinationRule forbids an ejected endpoint.
        let may_use_ejected = target.policy.outlier_detection.rules.is_none();
        let rank_of = |index: usize| Rank {
            is_ejected: !ignores_ejections && target.is_ejected(index),
            is_tried: tried.local.contains(&index),
        };
        let is_allowed = |rank: &Rank| (may_use_ejected || !rank.is_ejected) && (tried.may_repeat || !rank.is_tried);
        let ranked: Vec<_> = all.iter().map(|index| (rank_of(*index), *index)).collect();
        let best = ranked.iter().map(|(rank, _)| *rank).filter(is_allowed).min()?;
        Some(ranked.into_iter().filter(|(rank, _)| *rank == best).map(|(_, index)| index).collect())
    }

    /// Returns the endpoint that the request itself determines, by its hash or by the address that it called.
    fn determined(&self, eligible: &[usize]) -> Option<usize> {
        let members = &self.priority.endpoints;
        let endpoints = &self.target.state.endpoints.local;
        match &self.target.policy.load_balancer.algorithm {
            Algorithm::Hash(hashing) => {
                let weights =
                    members.iter().filter_map(|index| endpoints.get(*index)).map(|one| (one.id.as_str(), one.weight));
                let table = self.balancer?.table.get_or_init(|| HashTable::new(hashing.table, weights));
                let is_eligible =
                    |position| members.get(position).is_some_and(|index| eligible.binary_search(index).is_ok());
                members.get(table.find(self.hash?, is_eligible)?).copied()
            }
            Algorithm::Passthrough => {
                let called = self.target.downstream()?.local.parse::<SocketAddr>().ok()?.ip();
                eligible
                    .iter()
                    .copied()
                    .find(|index| endpoints.get(*index).is_some_and(|one| one.address.ip() == called))
            }
            _ => None,
        }
    }
}
