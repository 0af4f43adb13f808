use std::collections::{BTreeMap, BTreeSet};

use super::*;
use crate::{
    model::{Distribution, EndpointState, Endpoints, Failover, LocalitySetting, TrafficPolicy},
    name::Locality,
    request::priority::{
        locality::NODE_LABEL,
        tests::{cluster, endpoint, group, remote_cluster},
    },
};

/// A client in zone `a` of the cluster `own`. Its priorities are zone `a`, zone `b`, and `near` and `far` as decided.
struct Case {
    tiers: Vec<FailoverTier>,
    rules: Option<SpillRules>,
    policy: TrafficPolicy,
    usable_in_near: u32,
}

impl Case {
    /// Each tier is its name, and its clusters with their shares.
    fn new(tiers: &[(&str, &[(&str, f64)])]) -> Self {
        let tier = |(name, clusters): &(&str, &[(&str, f64)])| FailoverTier {
            name: (*name).into(),
            share: clusters.iter().map(|(_, share)| *share).fold(0.0, f64::max),
            clusters: clusters.iter().map(|(name, share)| cluster(name, *share)).collect(),
        };
        Self {
            tiers: tiers.iter().map(tier).collect(),
            rules: None,
            policy: TrafficPolicy::default(),
            usable_in_near: 2,
        }
    }

    fn by_distance([own, near, far]: [f64; 3]) -> Self {
        Self::new(&[("local cluster", &[("own", own)]), ("nearest", &[("near", near)]), ("nearest", &[("far", far)])])
    }

    fn with_rules(self, spill: Option<Spill>, held: &[&str]) -> Self {
        let held: BTreeSet<_> = held.iter().map(|name| name.parse().unwrap()).collect();
        Self { rules: Some(SpillRules { service: "a/b".parse().unwrap(), spill, when_full: None, held }), ..self }
    }

    fn list(&self) -> PriorityList {
        let on_node = BTreeMap::from([(NODE_LABEL.to_owned(), "n1".to_owned())]);
        let mut local = vec![endpoint("a", "a", EndpointState::Ready), endpoint("b", "b", EndpointState::Ready)];
        local[0].labels = on_node.clone();
        let remote = [("near", self.usable_in_near), ("far", 2)];
        let remote = remote.map(|(name, usable)| (name.parse().unwrap(), vec![group(usable, 2)])).into();
        let endpoints = Endpoints { service: "a/b".parse().unwrap(), local, remote };
        let failover =
            Failover { service: endpoints.service.clone(), tiers: self.tiers.clone(), when_nothing_healthy: None };
        let inputs = Inputs {
            client: "curl",
            local_cluster: &"own".parse().unwrap(),
            locality: &Locality { region: "east".into(), zone: "a".into() },
            endpoints: &endpoints,
            failover: Some(&failover),
            remote_clusters: &["near", "far"].map(remote_cluster).into(),
            labels: &BTreeMap::new(),
            allow_remote: true,
        };
        PriorityList::with_spill_rules(&inputs, &self.policy, &on_node, self.rules.as_ref())
    }

    fn targets(&self, chosen: usize) -> Vec<usize> {
        self.list().spill_targets(chosen).collect()
    }
}

#[test]
fn without_a_policy_a_request_spills_to_every_priority_with_a_share_and_endpoints() {
    assert_eq!(Case::by_distance([1.0; 3]).targets(0), [1, 2, 3]);
    assert_eq!(Case::by_distance([1.0; 3]).targets(2), [0, 1, 3]);
    assert_eq!(Case::by_distance([1.0, 0.0, 1.0]).targets(0), [1, 3]);
    assert_eq!(Case { usable_in_near: 0, ..Case::by_distance([1.0; 3]) }.targets(0), [1, 3]);
    assert!(Case::by_distance([1.0; 3]).targets(9).is_empty());
}

#[test]
fn a_request_leaves_the_tier_of_a_policy_only_if_control_says_so() {
    let standby = || Case::new(&[("primary", &[("own", 1.0), ("near", 1.0)]), ("nearest", &[("far", 1.0)])]);
    assert_eq!(standby().targets(0), [1, 2]);
    assert!(standby().targets(3).is_empty());
    assert_eq!(standby().with_rules(Some(Spill::Mesh), &[]).targets(0), [1, 2, 3]);
    assert_eq!(Case::by_distance([1.0; 3]).with_rules(Some(Spill::Tier), &[]).targets(0), [1]);
}

#[test]
fn never_turns_spilling_off_and_when_full_is_no_default() {
    let never = Case::by_distance([1.0; 3]).with_rules(Some(Spill::Never), &[]);
    assert!(!never.list().spills() && never.targets(0).is_empty());
    let mut case = Case::by_distance([1.0; 3]).with_rules(None, &[]);
    assert!(case.list().spills() && !case.list().fails_when_full());
    case.rules.as_mut().unwrap().when_full = Some(WhenFull::Fail);
    assert!(case.list().fails_when_full());
}

#[test]
fn no_request_spills_out_of_a_pinned_cluster() {
    let pinned = || Case::new(&[("pinned", &[("own", 1.0)]), ("nearest", &[("near", 1.0)])]);
    assert_eq!(pinned().targets(0), [1]);
    assert_eq!(pinned().with_rules(Some(Spill::Mesh), &[]).targets(0), [1]);
}

#[test]
fn spilling_does_not_undo_a_gradual_drain() {
    let draining = || Case::by_distance([0.5, 1.0, 1.0]);
    for case in [draining(), draining().with_rules(None, &["own"])] {
        assert_eq!(case.targets(2), [3]);
        assert_eq!(case.targets(0), [1, 2, 3], "the cluster keeps the requests of its own share");
    }
    assert_eq!(draining().with_rules(None, &[]).targets(2), [0, 1, 3], "control knows that it is no drain");
    assert_eq!(Case { usable_in_near: 1, ..Case::by_distance([1.0, 0.714, 1.0]) }.targets(0), [1, 2, 3]);
}

#[test]
fn node_local_requests_do_not_spill() {
    let mut case = Case::by_distance([1.0; 3]);
    case.policy.load_balancer.node_local = true;
    assert!(case.targets(0).is_empty());
}

#[test]
fn a_locality_that_distribute_gives_nothing_gets_nothing() {
    let mut case = Case::by_distance([1.0; 3]);
    let to = [("east/a", 60), ("east/b", 0), ("far", 40)].map(|(locality, percent)| (locality.to_owned(), percent));
    let order = LocalityOrder::Distribute(vec![Distribution { from: "east".into(), to: to.into() }]);
    case.policy.load_balancer.locality = Some(Box::new(LocalitySetting { source: String::new(), order }));
    let list = case.list();
    let chosen = list.priorities().iter().position(|priority| priority.scope == Scope::Zone).unwrap();
    let targets: Vec<_> = list.spill_targets(chosen).map(|index| list.priorities()[index].scope.to_string()).collect();
    assert_eq!(targets, ["cluster far"]);
}
