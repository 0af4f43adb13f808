//! Builds the priorities of a service from the failover decision and the current endpoints.

use std::collections::BTreeMap;

use super::{
    ALL_TRAFFIC, Priority, PriorityList, Scope,
    inputs::{EndpointFilter, Inputs, health_share},
    locality::{NODE_LABEL, Place},
    preferred::Preferences,
    spill::{Client, Spilling},
};
use crate::{
    failover::{
        shares::{self, WeightedTarget},
        tiers,
    },
    failover_policy::WhenNothingHealthy,
    model::{Algorithm, EndpointState, FailoverCluster, FailoverTier, SpillRules, TrafficPolicy},
    name::Locality,
};

/// Priorities, each with its part of the requests for all of them.
type Divided = Vec<(Priority, f64)>;

struct Builder<'a> {
    inputs: &'a Inputs<'a>,
    policy: &'a TrafficPolicy,
    client: Place<'a>,
    filter: EndpointFilter,
    spill_rules: Option<&'a SpillRules>,
}

impl PriorityList {
    /// Builds the list for the default policy. Priorities without endpoints are left out.
    #[must_use]
    pub fn new(inputs: &Inputs<'_>) -> Self {
        Self::with_policy(inputs, &TrafficPolicy::default(), &BTreeMap::new())
    }

    /// Builds the list for a policy, and a client with these labels.
    #[must_use]
    pub fn with_policy(inputs: &Inputs<'_>, policy: &TrafficPolicy, labels: &BTreeMap<String, String>) -> Self {
        Self::with_spill_rules(inputs, policy, labels, None)
    }

    /// As [`PriorityList::with_policy`], with the service's rules for spilling if control has sent any.
    #[must_use]
    pub fn with_spill_rules(
        inputs: &Inputs<'_>,
        policy: &TrafficPolicy,
        labels: &BTreeMap<String, String>,
        spill_rules: Option<&SpillRules>,
    ) -> Self {
        // A proxy on a host has no node, and so no endpoints on it.
        let node = labels.get(NODE_LABEL).filter(|node| policy.load_balancer.node_local && !node.is_empty());
        let Some(node) = node else { return Self::of_best_endpoints(inputs, policy, labels, spill_rules) };
        let mut on_node = inputs.labels.clone();
        on_node.insert(NODE_LABEL.into(), node.clone());
        Self::of_best_endpoints(
            &Inputs { labels: &on_node, allow_remote: false, ..*inputs },
            policy,
            labels,
            spill_rules,
        )
    }

    /// Builds the list of the healthy endpoints. If there are none, it has the terminating endpoints of the local cluster
    /// that still serve, and else the unready ones if the policy says so.
    fn of_best_endpoints(
        inputs: &Inputs<'_>,
        policy: &TrafficPolicy,
        labels: &BTreeMap<String, String>,
        spill_rules: Option<&SpillRules>,
    ) -> Self {
        let Locality { region, zone } = inputs.locality;
        let client = Place { cluster: inputs.local_cluster.as_str(), region, zone, labels };
        let build = |filter| Builder { inputs, policy, client, filter, spill_rules }.build();
        let healthy = build(EndpointFilter::Healthy);
        let has_terminating = || inputs.local_endpoints().any(|(_, one)| one.state == EndpointState::Terminating);
        // A remote cluster without a share is down or was left on purpose, so a pod that still serves here is better.
        let takes_requests = |priority: &Priority| {
            priority.usable > 0 && (priority.share > 0.0 || !matches!(priority.scope, Scope::Remote(_)))
        };
        if !healthy.priorities.iter().any(takes_requests) && has_terminating() {
            let serving = build(EndpointFilter::Serving);
            // A locality setting or a constraint may exclude the terminating endpoints.
            if serving.priorities.iter().any(takes_requests) {
                return serving;
            }
        }
        let when_nothing_healthy = inputs.failover.and_then(|failover| failover.when_nothing_healthy);
        let is_nothing_healthy = healthy.priorities.iter().all(|priority| priority.usable == 0);
        if is_nothing_healthy && when_nothing_healthy == Some(WhenNothingHealthy::TryAll) {
            build(EndpointFilter::NotDraining)
        } else {
            healthy
        }
    }
}

impl Builder<'_> {
    fn build(&self) -> PriorityList {
        let Inputs { failover, local_cluster, .. } = *self.inputs;
        let clusters = vec![FailoverCluster { name: local_cluster.clone(), weight: 1.0, proxy_quotas: None }];
        let only_local = [FailoverTier { name: tiers::LOCAL_TIER.into(), share: 1.0, clusters }];
        let decided = failover.map_or(&only_local[..], |failover| &failover.tiers);
        let tiers = self.tiers(decided);
        let allow_last_resort =
            failover.is_none_or(|failover| failover.when_nothing_healthy != Some(WhenNothingHealthy::Fail));
        let target = |(weight, divided): &(f64, Divided)| WeightedTarget {
            weight: *weight,
            usable: divided.iter().any(|(priority, _)| priority.usable > 0),
        };
        let targets: Vec<_> =
            tiers.iter().map(|(share, members)| (*share, members.iter().map(target).collect())).collect();
        let split = shares::traffic_split(&targets, allow_last_resort).concat();
        let members = tiers.into_iter().flat_map(|(_, members)| members).zip(split);
        let (priorities, traffic): (Vec<_>, Vec<_>) = members
            .flat_map(|((_, divided), traffic)| {
                divided.into_iter().map(move |(priority, part)| (priority, part * traffic))
            })
            .unzip();
        let order = self.policy.load_balancer.locality.as_ref().map(|setting| &setting.order);
        let client = Client { inputs: self.inputs, place: self.client, order };
        let spilling = Spilling::new(&priorities, decided, self.spill_rules, &client);
        PriorityList { cumulative: cumulative(&traffic), priorities, allow_last_resort, spilling }
    }

    /// Returns the share of each tier, and its members with their weights. A member is a cluster, or all clusters that
    /// the locality setting orders.
    fn tiers(&self, decided: &[FailoverTier]) -> Vec<(f64, Vec<(f64, Divided)>)> {
        let Self { inputs, client, filter, .. } = *self;
        let setting = self.policy.load_balancer.locality.as_ref();
        let is_hashed = matches!(self.policy.load_balancer.algorithm, Algorithm::Hash(_));
        let preferences =
            setting.map(|setting| Preferences { inputs, order: &setting.order, client, filter, is_hashed });
        let (mut tiers, mut unordered) = (vec![], vec![]);
        for tier in decided {
            let clusters = tier.clusters.iter().filter(|one| inputs.allow_remote || one.name == *inputs.local_cluster);
            let clusters = clusters.map(|cluster| (cluster, if cluster.weight > 0.0 { tier.share } else { 0.0 }));
            if preferences.is_some() && tiers::is_by_distance(&tier.name) {
                unordered.extend(clusters);
                continue;
            }
            let members = clusters.map(|(cluster, share)| {
                let preferred = preferences.map(|preferences| preferences.priorities(&[(cluster, share)]));
                (
                    cluster.weight,
                    preferred.filter(|all| !all.is_empty()).unwrap_or_else(|| self.by_default(cluster, share)),
                )
            });
            tiers.push((tier.share, members.collect()));
        }
        if let Some(divided) = preferences.map(|preferences| preferences.priorities(&unordered)) {
            let usable = divided.iter().filter(|(priority, _)| priority.usable > 0);
            let passed_on: f64 = usable.map(|(priority, _)| 1.0 - priority.share).product();
            tiers.push((1.0 - passed_on, vec![(1.0, divided)]));
        }
        tiers
    }

    /// Returns the priorities of a cluster without a locality setting.
    fn by_default(&self, cluster: &FailoverCluster, share: f64) -> Divided {
        let Self { inputs, filter, .. } = *self;
        if cluster.name != *inputs.local_cluster {
            let groups: Vec<_> = inputs.groups_of(&cluster.name).map(|(group, _)| group).collect();
            return Vec::from_iter(
                inputs.remote_priority(cluster, &groups, share, filter).map(|priority| (priority, 1.0)),
            );
        }
        let mut by_scope = BTreeMap::<_, Vec<_>>::new();
        for (index, endpoint) in inputs.local_endpoints() {
            let scope = if self.prefers_zone() { inputs.scope_of(&endpoint.locality) } else { Scope::Cluster };
            by_scope.entry(scope).or_default().push((index, endpoint));
        }
        let priorities: Vec<_> =
            by_scope.values().filter_map(|all| inputs.local_priority(all, share, filter)).collect();
        let traffic = split_by_locality(&priorities);
        priorities.into_iter().zip(traffic).collect()
    }

    /// Returns true if the client's zone comes first. A key must reach the same endpoint from every zone, and Istio
    /// spreads over all zones unless there is outlier detection.
    fn prefers_zone(&self) -> bool {
        match self.policy.load_balancer.algorithm {
            Algorithm::LeastRequest => true,
            Algorithm::RoundRobin | Algorithm::Random => self.policy.outlier_detection.rules.is_some(),
            Algorithm::Hash(_) | Algorithm::Passthrough => false,
        }
    }
}

/// Returns the cumulative sums, of [`ALL_TRAFFIC`]. The last priority with traffic ends at exactly that.
fn cumulative(traffic: &[f64]) -> Vec<u64> {
    let last = traffic.iter().rposition(|share| *share > 0.0);
    let mut sum = 0.0f64;
    let end = |(index, share): (usize, &f64)| {
        sum += share;
        if last.is_some_and(|last| index >= last) {
            ALL_TRAFFIC
        } else {
            ((sum * ALL_TRAFFIC as f64) as u64).min(ALL_TRAFFIC)
        }
    };
    traffic.iter().enumerate().map(end).collect()
}

/// Divides the traffic of a cluster among its priorities. Each takes what its healthy endpoints can carry, and passes
/// on the rest.
fn split_by_locality(priorities: &[Priority]) -> Vec<f64> {
    let target = |priority: &Priority| {
        let share = if priorities.len() == 1 { 1.0 } else { health_share(priority.usable, priority.total) };
        (share, vec![WeightedTarget { weight: 1.0, usable: priority.usable > 0 }])
    };
    shares::traffic_split(&priorities.iter().map(target).collect::<Vec<_>>(), true).concat()
}
