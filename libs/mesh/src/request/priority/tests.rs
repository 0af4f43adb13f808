use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::*;
use crate::{
    failover_policy::WhenNothingHealthy,
    model::{
        Endpoint, EndpointState, Endpoints, Failover, FailoverCluster, FailoverTier, Group, ProxyQuotas, RemoteCluster,
    },
    name::{Locality, ServiceName},
};

/// Tiers, and what to do if nothing is healthy.
type Decision = (Vec<FailoverTier>, Option<WhenNothingHealthy>);

pub(super) fn endpoint(id: &str, zone: &str, state: EndpointState) -> Endpoint {
    Endpoint {
        id: id.parse().unwrap(),
        address: "127.0.0.1:15006".parse().unwrap(),
        locality: Locality { region: "east".into(), zone: zone.into() },
        labels: BTreeMap::new(),
        identity: "spiffe://east.mesh/ns/a/sa/b".parse().unwrap(),
        weight: 1,
        state,
        targets: BTreeMap::new(),
        reach: Default::default(),
    }
}

pub(super) fn remote_cluster(name: &str) -> (ClusterName, RemoteCluster) {
    let name: ClusterName = name.parse().unwrap();
    let cluster = RemoteCluster {
        region: name.to_string(),
        trust_domain: format!("{name}.mesh").parse().unwrap(),
        name: name.clone(),
        gateways: crate::statement::GatewayAddresses::default(),
        share: 1.0,
        health: ClusterHealth::Healthy,
        rtt_us: 100,
    };
    (name, cluster)
}

pub(super) fn group(usable: u32, total: u32) -> Group {
    Group { zone: "z".into(), labels: BTreeMap::new(), identities: BTreeSet::new(), usable, total, weight: usable }
}

pub(super) fn cluster(name: &str, weight: f64) -> FailoverCluster {
    FailoverCluster { name: name.parse().unwrap(), weight, proxy_quotas: None }
}

fn tier(share: f64, clusters: Vec<FailoverCluster>) -> FailoverTier {
    FailoverTier { name: String::new(), share, clusters }
}

/// Builds the list for a client in the cluster `own`. Each remote cluster has a name and the number of its usable
/// endpoints (of two).
fn priority_list(local: Vec<Endpoint>, remote: &[(&str, u32)], decision: Option<Decision>) -> PriorityList {
    let groups = remote.iter().map(|(name, usable)| (name.parse().unwrap(), vec![group(*usable, 2)])).collect();
    let service = ServiceName::new("a", "b").unwrap();
    let endpoints = Endpoints { service: service.clone(), local, remote: groups };
    let failover = decision.map(|(tiers, when_nothing_healthy)| Failover { service, tiers, when_nothing_healthy });
    PriorityList::new(&Inputs {
        client: "curl",
        local_cluster: &"own".parse().unwrap(),
        locality: &Locality { region: "east".into(), zone: "a".into() },
        endpoints: &endpoints,
        failover: failover.as_ref(),
        remote_clusters: &remote.iter().map(|(name, _)| remote_cluster(name)).collect(),
        labels: &BTreeMap::new(),
        allow_remote: true,
    })
}

fn one_per_tier(clusters: &[(&str, f64)]) -> Option<Decision> {
    Some((clusters.iter().map(|(name, share)| tier(*share, vec![cluster(name, 1.0)])).collect(), None))
}

fn scopes(list: &PriorityList) -> Vec<String> {
    list.priorities().iter().map(|priority| priority.scope.to_string()).collect()
}

/// Returns the scope and the local endpoints of the priority that gets the requests.
fn chosen(list: &PriorityList) -> Option<(Scope, Vec<usize>)> {
    let priority = &list.priorities()[list.choose(0)?];
    Some((priority.scope.clone(), priority.endpoints.clone()))
}

#[test]
fn a_terminating_pod_serves_only_while_no_endpoint_is_ready_in_any_cluster_that_takes_requests() {
    use EndpointState::{Draining, Ready, Terminating, Unready};
    let list = |other: EndpointState, usable_in_west: u32, west_share: f64, when_nothing_healthy| {
        let own_share = if other == Ready { 0.7 } else { 0.0 };
        let tiers =
            vec![tier(own_share, vec![cluster("own", own_share)]), tier(west_share, vec![cluster("west", west_share)])];
        let local = vec![endpoint("old", "a", Terminating), endpoint("new", "b", other)];
        chosen(&priority_list(local, &[("west", usable_in_west)], Some((tiers, when_nothing_healthy))))
    };
    let terminating = Some((Scope::Zone, vec![0]));
    assert_eq!(list(Ready, 0, 0.0, None), Some((Scope::Region, vec![1])));
    assert_eq!(list(Unready, 2, 1.0, None), Some((Scope::Remote("west".parse().unwrap()), vec![])));
    assert_eq!(list(Unready, 2, 0.0, None), terminating, "the other cluster is down");
    assert_eq!(list(Draining, 0, 0.0, None), terminating);
    assert_eq!(list(Unready, 0, 0.0, Some(WhenNothingHealthy::TryAll)), terminating);
    assert_eq!(list(Unready, 0, 0.0, Some(WhenNothingHealthy::Fail)), None);
    assert_eq!(chosen(&priority_list(vec![endpoint("old", "a", Terminating)], &[], None)), terminating);
    assert_eq!(chosen(&priority_list(vec![endpoint("old", "a", Draining)], &[], None)), None);
}

#[test]
fn localities_of_the_local_cluster_come_first_and_remote_clusters_follow_as_decided() {
    let local = || vec![endpoint("b", "b", EndpointState::Ready), endpoint("a", "a", EndpointState::Ready)];
    let list = |decision| priority_list(local(), &[("far", 2), ("near", 2)], decision);
    let all = list(one_per_tier(&[("own", 1.0), ("near", 1.0), ("far", 1.0)]));
    assert_eq!(scopes(&all), ["same zone", "same region", "cluster near", "cluster far"]);
    assert_eq!(all.choose(u64::MAX), Some(0));
    assert_eq!(all.fallbacks(0).collect::<Vec<_>>(), [1, 2, 3]);
    assert_eq!(scopes(&list(None)), ["same zone", "same region"], "without a decision, requests stay local");
    let constrained = list(one_per_tier(&[("near", 1.0)]));
    assert_eq!(scopes(&constrained), ["cluster near"], "a cluster that is in no tier has no priority");
}

#[test]
fn a_priority_takes_its_share_and_passes_on_the_rest() {
    let list = priority_list(vec![], &[("a", 2), ("b", 2)], one_per_tier(&[("a", 0.2), ("b", 1.0)]));
    assert!((list.traffic(0) - 0.2).abs() < 1e-6 && (list.traffic(1) - 0.8).abs() < 1e-6);
}

#[test]
fn weights_divide_a_tier_and_localities_divide_the_local_part() {
    let local = vec![
        endpoint("a", "a", EndpointState::Ready),
        endpoint("b", "a", EndpointState::Unready),
        endpoint("c", "b", EndpointState::Ready),
    ];
    let decision = (vec![tier(1.0, vec![cluster("a", 1.0), cluster("own", 3.0)])], None);
    let list = priority_list(local, &[("a", 2)], Some(decision));
    assert_eq!(scopes(&list), ["cluster a", "same zone", "same region"]);
    assert!((list.traffic(0) - 0.25).abs() < 1e-6);
    assert!((list.traffic(1) - 0.75 * 0.5 / 0.7).abs() < 1e-6, "{}", list.traffic(1));
}

#[test]
fn the_last_healthy_cluster_is_used_without_a_share_unless_the_policy_forbids_it() {
    let without_share = |when| {
        let (tiers, _) = one_per_tier(&[("a", 0.0), ("b", 0.0)]).unwrap();
        priority_list(vec![], &[("a", 0), ("b", 2)], Some((tiers, when)))
    };
    assert_eq!(without_share(None).choose(1 << 40), Some(1));
    assert_eq!(without_share(Some(WhenNothingHealthy::Fail)).choose(1 << 40), None);
    let unready = |when| {
        let (tiers, _) = one_per_tier(&[("own", 1.0), ("a", 1.0)]).unwrap();
        priority_list(vec![endpoint("x", "a", EndpointState::Unready)], &[("a", 0)], Some((tiers, when)))
    };
    assert_eq!(unready(None).choose(5), None);
    assert_eq!(unready(Some(WhenNothingHealthy::TryAll)).choose(5), Some(0));
}

#[test]
fn the_limit_is_the_quota_of_the_client() {
    let mut limited = cluster("a", 1.0);
    limited.proxy_quotas = Some(ProxyQuotas { per_proxy: [("curl".to_owned(), 7.0)].into(), default: 1.0 });
    let list = priority_list(vec![], &[("a", 2)], Some((vec![tier(1.0, vec![limited])], None)));
    assert_eq!(list.priorities()[0].limit, Some(7.0));
}

proptest! {
    #[test]
    fn traffic_sums_to_one_and_a_cluster_without_a_share_gets_none_while_another_is_healthy(
        clusters in proptest::collection::vec((0.0f64..=1.0, any::<bool>(), 0u32..3), 1..6), random in any::<u64>(),
    ) {
        let names = ["a", "b", "c", "d", "e", "f"];
        let remote: Vec<_> = clusters.iter().zip(names).map(|((_, _, usable), name)| (name, *usable)).collect();
        let share = |share: f64, is_down: bool| if is_down { 0.0 } else { share };
        let shares: Vec<_> = clusters.iter().zip(names).map(|((s, down, _), name)| (name, share(*s, *down))).collect();
        let list = priority_list(vec![], &remote, one_per_tier(&shares));
        let is_any_usable = clusters.iter().any(|(_, _, usable)| *usable > 0);
        let has_any_share = clusters.iter().any(|(s, down, usable)| *usable > 0 && share(*s, *down) > 1e-6);
        let sum: f64 = (0..list.priorities().len()).map(|index| list.traffic(index)).sum();
        prop_assert!((sum - f64::from(u8::from(is_any_usable))).abs() < 1e-6);
        match list.choose(random) {
            Some(chosen) => {
                prop_assert!(list.priorities()[chosen].usable > 0);
                prop_assert!(!has_any_share || list.priorities()[chosen].share > 0.0);
            }
            None => prop_assert!(!is_any_usable),
        }
    }
}
