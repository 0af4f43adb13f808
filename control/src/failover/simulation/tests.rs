use isthmus_config::compile::FailoverByService;
use isthmus_mesh::{
    failover::{
        TICK,
        tiers::{Tier, TierCluster, TierList},
    },
    model::ClusterHealth,
    statement::operation::{Action, Operation},
};
use isthmus_wire::feed::ServiceLoadReport;
use proptest::prelude::*;

use super::*;
use crate::{
    failover::{OperationInputs, SavedFailover, Timestamps},
    health::{HealthRecord, HealthTracker},
    remote_clusters::RemoteClusters,
};

fn name(text: &str) -> ClusterName {
    text.parse().unwrap()
}

fn service() -> ServiceName {
    ServiceName::new("shop", "cart").unwrap()
}

/// A cluster of a tier: its name, its weight, how many of its four endpoints are healthy, and its limit.
type TierClusterSpec = (&'static str, u32, u32, Option<f64>);

fn failover_by_service(tiers: &[Vec<TierClusterSpec>]) -> FailoverByService {
    let tier_cluster = |(cluster, weight, healthy, limit): &TierClusterSpec| TierCluster {
        name: name(cluster),
        weight: *weight,
        healthy: *healthy,
        total: 4,
        capacity: None,
        limit: *limit,
    };
    let tier = |clusters: &Vec<TierClusterSpec>| Tier {
        name: "t".into(),
        clusters: clusters.iter().map(tier_cluster).collect(),
    };
    let tier_list = TierList { tiers: tiers.iter().map(tier).collect(), ..TierList::default() };
    [(service(), ServiceFailover { tier_list: tier_list.into(), ..ServiceFailover::default() })].into()
}

/// Control of the cluster us-east, in virtual time.
struct VirtualControl {
    failover: Failover,
    health: HealthTracker,
    failover_by_service: FailoverByService,
    now: Duration,
}

impl VirtualControl {
    fn new(tiers: &[Vec<TierClusterSpec>]) -> Self {
        let local_cluster = name("us-east");
        let mut control = Self {
            failover: Failover::from_saved(local_cluster.clone(), SavedFailover::default()),
            health: HealthTracker::from_saved(local_cluster, BTreeMap::new()),
            failover_by_service: failover_by_service(tiers),
            now: Duration::ZERO,
        };
        control.run_ticks(2);
        control
    }

    fn run_ticks(&mut self, ticks: u32) {
        for _ in 0..ticks {
            self.now += TICK;
            let at = Timestamps { now: self.now, unix_ms: 0 };
            let (remote_clusters, operators) = (RemoteClusters::default(), [name("us-east")]);
            self.failover.refresh_operations(
                &OperationInputs { at, remote_clusters: &remote_clusters, operators: &operators, committed: &[] },
                &self.failover_by_service,
            );
            let proxies = BTreeSet::new();
            self.failover.decide(&DecisionInputs {
                at,
                failover_by_service: &self.failover_by_service,
                health: &self.health,
                proxies: &proxies,
            });
        }
    }

    fn simulate(&self, down: &[&str], drained: &[&str]) -> ServiceForecast {
        let names = |clusters: &[&str]| clusters.iter().map(|cluster| name(cluster)).collect();
        let (at, proxies) = (Timestamps { now: self.now, unix_ms: 0 }, BTreeSet::new());
        let inputs = DecisionInputs {
            at,
            failover_by_service: &self.failover_by_service,
            health: &self.health,
            proxies: &proxies,
        };
        simulate(&self.failover, &inputs, &Scenario { down: names(down), drained: names(drained) }).remove(0)
    }

    fn drain(&mut self, cluster: &str, over: Duration) {
        let action = Action::Drain { cluster: name(cluster), over };
        let (author, reason, elapsed, ended) = Default::default();
        let duration = Duration::from_secs(9999);
        let operation = Operation {
            name: action.operation_name(),
            action,
            duration,
            author,
            reason,
            created_ms: 0,
            elapsed,
            ended,
            close_connections: false,
        };
        self.failover.operations.add(operation);
    }

    fn kill(&mut self, cluster: &str) {
        let record = HealthRecord { health: ClusterHealth::Down, share: 0.0, ..HealthRecord::default() };
        self.health = HealthTracker::from_saved(name("us-east"), [(name(cluster), record)].into());
    }

    /// Reports the requests of local clients to a cluster.
    fn report(&mut self, cluster: &str, requests: u64, rate_limited: u64) {
        let (service, cluster) = (service().to_string(), cluster.to_owned());
        let report = ServiceLoadReport {
            service,
            cluster,
            requests,
            rate_limited,
            demand: requests + rate_limited,
            ..ServiceLoadReport::default()
        };
        self.failover.record_load("proxy", &report, self.now);
    }
}

fn tiers() -> Vec<Vec<TierClusterSpec>> {
    vec![vec![("eu-west", 1, 4, None)], vec![("us-west", 1, 4, Some(1.0))], vec![("us-east", 1, 4, None)]]
}

fn traffic(targets: &[ForecastTarget]) -> Vec<(&str, f64)> {
    targets.iter().map(|target| (target.cluster.as_str(), (target.traffic * 1e6).round() / 1e6)).collect()
}

#[test]
fn all_clusters_that_can_take_overflow_are_listed_in_order() {
    let simulated = VirtualControl::new(&tiers()).simulate(&["eu-west"], &[]);
    assert_eq!(traffic(&simulated.current), [("eu-west", 1.0), ("us-west", 0.0), ("us-east", 0.0)]);
    assert_eq!(traffic(&simulated.then), [("us-west", 1.0), ("us-east", 0.0)]);
    assert_eq!(simulated.then[0].limit, Some(1.0));
    assert!(simulated.ramping.is_empty(), "{simulated:?}");
}

#[test]
fn a_dead_last_cluster_gets_nothing_and_a_drained_last_cluster_keeps_its_traffic() {
    let control = VirtualControl::new(&[vec![("eu-west", 1, 4, None)]]);
    assert!(control.simulate(&["eu-west"], &[]).then.is_empty());
    assert_eq!(traffic(&control.simulate(&[], &["eu-west"]).then), [("eu-west", 1.0)]);
}

#[test]
fn ramping_shares_are_listed_and_predicted_at_their_target() {
    let mut control = VirtualControl::new(&tiers());
    control.kill("eu-west");
    control.run_ticks(4);
    control.health = HealthTracker::from_saved(name("us-east"), BTreeMap::new());
    control.run_ticks(4);
    let simulated = control.simulate(&["us-west"], &[]);
    assert!(simulated.current[0].traffic < 0.3, "it is in the middle of its ramp: {simulated:?}");
    assert_eq!(traffic(&simulated.then), [("eu-west", 1.0), ("us-east", 0.0)]);
    assert_eq!(simulated.ramping[&name("eu-west")].target, 1.0);
    control.drain("us-west", Duration::from_secs(600));
    control.run_ticks(60);
    let simulated = control.simulate(&["eu-west"], &[]);
    assert_eq!(traffic(&simulated.then), [("us-east", 1.0)], "the drain of us-west is complete");
    assert_eq!(simulated.ramping[&name("us-west")].target, 0.0);
}

#[test]
fn a_request_that_a_limit_diverts_is_counted_once() {
    let mut control = VirtualControl::new(&tiers()[1..]);
    control.report("us-west", 4, 24);
    control.report("us-east", 24, 0);
    assert_eq!(control.simulate(&["eu-west"], &[]).requests_per_second, 7.0);
    // Without another cluster, rate-limited requests are refused.
    let mut control = VirtualControl::new(&tiers()[1..2]);
    control.report("us-west", 4, 24);
    assert_eq!(control.simulate(&["eu-west"], &[]).requests_per_second, 7.0);
}

#[test]
fn a_steady_rate_is_right_at_any_time_within_a_second() {
    let mut control = VirtualControl::new(&tiers()[1..]);
    for tick in 0..14 {
        control.report("us-west", 5, 0);
        control.run_ticks(1);
        if tick >= 10 {
            assert_eq!(control.simulate(&[], &[]).requests_per_second, 10.0);
        }
    }
}

fn any_tiers() -> impl Strategy<Value = Vec<Vec<TierClusterSpec>>> {
    let cluster = |name: &'static str| (Just(name), 0u32..3, 0u32..=4, Just(None));
    let clusters = (cluster("us-east"), cluster("us-west"), cluster("eu-west"), cluster("ap-south"));
    (clusters, 1usize..4, any::<bool>()).prop_map(|((a, b, c, d), first_tier_len, is_reversed)| {
        let mut first_tier = vec![a, b, c, d];
        if is_reversed {
            first_tier.reverse();
        }
        let second_tier = first_tier.split_off(first_tier_len);
        vec![first_tier, second_tier]
    })
}

proptest! {
    #[test]
    fn a_simulation_predicts_the_effect_of_a_drain_and_of_a_failure(tiers in any_tiers(), before in 1u32..30) {
        for simulate_and_do in [VirtualControl::drained, VirtualControl::killed] {
            let mut control = VirtualControl::new(&tiers);
            // Another drain is in progress already.
            control.drain("ap-south", Duration::from_secs(10));
            control.run_ticks(before);
            let (simulated, actual) = simulate_and_do(&mut control);
            prop_assert_eq!(traffic(&simulated.then), traffic(&actual.current), "{:?}", tiers);
        }
    }
}

impl VirtualControl {
    fn drained(&mut self) -> (ServiceForecast, ServiceForecast) {
        let simulated = self.simulate(&[], &["eu-west"]);
        self.drain("eu-west", Duration::ZERO);
        self.run_ticks(100);
        (simulated, self.simulate(&[], &[]))
    }

    fn killed(&mut self) -> (ServiceForecast, ServiceForecast) {
        let simulated = self.simulate(&["eu-west"], &[]);
        self.kill("eu-west");
        self.run_ticks(100);
        let mut actual = self.simulate(&[], &[]);
        // If no cluster has a share, a sidecar may try the dead one first, and then goes on to the next.
        let (dead, mut others): (Vec<_>, Vec<_>) =
            actual.current.into_iter().partition(|target| target.cluster == name("eu-west"));
        if let Some(first) = others.first_mut() {
            first.traffic += dead.iter().map(|target| target.traffic).sum::<f64>();
        }
        actual.current = others;
        (simulated, actual)
    }
}
