//! One service with clients in the cluster east, through errors, changes of its policy, and restarts of control.

mod zone_drains;

use std::sync::Arc;

use isthmus_config::compile::ServiceFailover;
use isthmus_mesh::{
    failover::tiers::{Tier, TierCluster, TierList},
    failover_policy::FailoverPolicy,
    name::ServiceName,
    objective::Indicator,
};
use isthmus_wire::feed::PathReport;

use super::*;
use crate::health::HealthRecord;

fn name(text: &str) -> ClusterName {
    text.parse().unwrap()
}

fn service() -> ServiceName {
    ServiceName::new("shop", "cart").unwrap()
}

fn tier_cluster(cluster: &str, weight: u32) -> TierCluster {
    TierCluster { name: name(cluster), weight, healthy: 2, total: 2, capacity: None, limit: None }
}

/// Returns tiers of clusters with weights, and a policy with this name and spec.
fn service_failover(tiers: &[&[(&str, u32)]], policy_name: Option<&str>, spec: &str) -> ServiceFailover {
    let tier = |(index, clusters): (usize, &&[(&str, u32)])| Tier {
        name: format!("tier {}", index + 1),
        clusters: clusters.iter().map(|(cluster, weight)| tier_cluster(cluster, *weight)).collect(),
    };
    let policy: FailoverPolicy = serde_json::from_str(spec).unwrap();
    ServiceFailover {
        tier_list: TierList { tiers: tiers.iter().enumerate().map(tier).collect(), ..TierList::default() }.into(),
        policy: policy.into(),
        policies: policy_name.into_iter().map(ToOwned::to_owned).collect(),
        ..ServiceFailover::default()
    }
}

/// Control of the cluster east, in virtual time.
struct VirtualControl {
    failover: Failover,
    now: Duration,
}

impl VirtualControl {
    fn new() -> Self {
        Self { failover: Failover::from_saved(name("east"), SavedFailover::default()), now: Duration::ZERO }
    }

    /// Runs ticks with ten requests to west each, of which `errors` fail.
    fn run(&mut self, ticks: u32, service_failover: &ServiceFailover, errors: u64) {
        let health = HealthTracker::from_saved(name("east"), BTreeMap::new());
        self.run_with_health(&health, ticks, service_failover, errors);
    }

    /// Runs one tick without requests.
    fn run_without_requests(&mut self, service_failover: &ServiceFailover) {
        self.now += isthmus_mesh::failover::TICK;
        self.failover.decide(&DecisionInputs {
            at: Timestamps { now: self.now, unix_ms: 1 },
            failover_by_service: &[(service(), service_failover.clone())].into(),
            health: &HealthTracker::from_saved(name("east"), BTreeMap::new()),
            proxies: &BTreeSet::new(),
        });
    }

    /// Does the same with this health of other clusters.
    fn run_with_health(&mut self, health: &HealthTracker, ticks: u32, service_failover: &ServiceFailover, errors: u64) {
        let failover_by_service = [(service(), service_failover.clone())].into();
        for _ in 0..ticks {
            self.now += isthmus_mesh::failover::TICK;
            let report = ServiceLoadReport {
                service: service().to_string(),
                cluster: "west".into(),
                requests: 10,
                errors,
                latency: [10].into(),
                ..ServiceLoadReport::default()
            };
            self.failover.record_load("proxy", &report, self.now);
            self.failover.decide(&DecisionInputs {
                at: Timestamps { now: self.now, unix_ms: 1 },
                failover_by_service: &failover_by_service,
                health,
                proxies: &BTreeSet::new(),
            });
        }
    }

    /// Restarts control with its saved state.
    fn restart(&mut self) {
        let saved = serde_json::to_string(&self.failover.to_saved()).unwrap();
        self.failover = Failover::from_saved(name("east"), serde_json::from_str(&saved).unwrap());
        self.now = Duration::from_secs(2);
    }

    fn row(&self, service_failover: &ServiceFailover) -> crate::api::FailoverRow {
        let others = ["west", "north", "south"].map(|other| (name(other), HealthRecord::default())).into();
        self.row_with_health(service_failover, &HealthTracker::from_saved(name("east"), others))
    }

    fn row_with_health(&self, service_failover: &ServiceFailover, health: &HealthTracker) -> crate::api::FailoverRow {
        self.failover.rows(&[(service(), service_failover.clone())].into(), health, self.now).remove(0)
    }

    /// Returns the last move of traffic and its reason.
    fn last_move(&self) -> (String, String) {
        let last = self.failover.history.iter().last().unwrap();
        (last.change.clone(), last.reason.clone())
    }
}

const STRICT: &str = r#"{"leave": {"errorRate": {"above": 0.2}}, "failback": {"after": "2m"}}"#;

#[test]
fn ejections_survive_a_restart_and_older_state_files_are_read() {
    let two_tiers = service_failover(&[&[("west", 1)], &[("north", 1)]], Some("p"), STRICT);
    let mut control = VirtualControl::new();
    control.run(4, &two_tiers, 9);
    let before = control.row(&two_tiers);
    assert_eq!((before.active_cluster.as_str(), before.clusters[0].share), ("north", 0.0), "{before:?}");
    control.restart();
    control.run(4, &two_tiers, 0);
    let after = control.row(&two_tiers);
    assert_eq!((after.active_cluster.as_str(), &after.reason), ("north", &before.reason), "{after:?}");
    assert!(after.changes_when.starts_with("it is retried in 11"), "{after:?}");
    let older_state: SavedFailover =
        serde_json::from_str(r#"{"shares": {"shop/cart": {"west": 0.0, "north": 1.0}}}"#).unwrap();
    let mut control =
        VirtualControl { failover: Failover::from_saved(name("east"), older_state), ..VirtualControl::new() };
    control.run(1, &two_tiers, 0);
    let row = control.row(&two_tiers);
    assert!(row.clusters[0].share <= 0.02, "it returns along the ramp: {row:?}");
}

#[test]
fn pending_ramps_are_persisted_and_unchanged_state_is_not_rewritten() {
    let two_tiers = service_failover(&[&[("west", 1)], &[("north", 1)]], Some("p"), STRICT);
    let mut control = VirtualControl::new();
    control.run(1, &two_tiers, 0);
    control.failover.mark_saved(control.failover.to_saved());
    control.run(20, &two_tiers, 0);
    assert_eq!(control.failover.unsaved_state(), None);
    control.run(20, &two_tiers, 9);
    assert!(control.failover.unsaved_state().is_some());
}

#[test]
fn a_weighted_tier_names_a_degraded_cluster_only_if_it_would_get_more_traffic() {
    let weighted = service_failover(&[&[("west", 1), ("north", 3)], &[("south", 1)]], Some("p"), STRICT);
    let mut control = VirtualControl::new();
    control.run(4, &weighted, 0);
    let row = control.row(&weighted);
    assert_eq!((row.active_cluster.as_str(), row.reason.as_str()), ("north", "by weight; 2 of 2 endpoints healthy"));
    control.run(8, &weighted, 9);
    let row = control.row(&weighted);
    assert_eq!((row.active_cluster.as_str(), row.reason.as_str()), ("north", "2 of 2 endpoints healthy"), "{row:?}");
    let west_heavier = service_failover(&[&[("west", 3), ("north", 1)], &[("south", 1)]], Some("p"), STRICT);
    control.run(1, &west_heavier, 9);
    let row = control.row(&west_heavier);
    assert!(row.reason.starts_with("west: 22 % of its requests fail"), "{row:?}");
}

#[test]
fn the_path_error_is_part_of_the_reason_for_a_failover() {
    let two_tiers = service_failover(&[&[("west", 1)], &[("north", 1)]], None, "{}");
    let cut_off = HealthRecord { share: 0.0, health: model::ClusterHealth::PathDown, ..HealthRecord::default() };
    let mut health = HealthTracker::from_saved(name("east"), [(name("west"), cut_off)].into());
    let mut control = VirtualControl::new();
    control.run_with_health(&health, 1, &two_tiers, 0);
    let before = control.row_with_health(&two_tiers, &health);
    let error = "is a clock wrong?".to_owned();
    let report = PathReport { cluster: "west".into(), state: "lost".into(), reason: error, ..PathReport::default() };
    health.record_path("gw", report, 0);
    control.run_with_health(&health, 1, &two_tiers, 0);
    let row = control.row_with_health(&two_tiers, &health);
    assert_eq!(
        (row.active_cluster.as_str(), &row.reason),
        ("north", &format!("{} (is a clock wrong?)", before.reason))
    );
    assert_eq!(row.clusters[0].reason, format!("{} (is a clock wrong?)", before.clusters[0].reason));
    assert_eq!(
        (&row.clusters[1].reason, &row.clusters[0].since_seconds),
        (&before.clusters[1].reason, &0),
        "the error changes nothing else"
    );
}

#[test]
fn a_traffic_move_records_its_cause() {
    let west_first = |policy, spec| service_failover(&[&[("west", 1)], &[("north", 1)]], policy, spec);
    let mut control = VirtualControl::new();
    control.run(2, &west_first(None, "{}"), 0);
    control.run(1, &service_failover(&[&[("north", 1)], &[("west", 1)]], Some("shop/p of east"), "{}"), 0);
    assert_eq!(control.last_move(), ("west → north".into(), "policy shop/p of east applies now".into()));
    control.run(1, &west_first(Some("shop/p of east"), STRICT), 0);
    assert_eq!(control.last_move(), ("north → west".into(), "policy shop/p of east was changed".into()));
    control.run(8, &west_first(Some("shop/p of east"), STRICT), 9);
    assert_eq!(control.last_move(), ("west → north".into(), "22 % of its requests fail, more than 20 %".into()));
    let south_first = service_failover(&[&[("south", 1)], &[("north", 1)]], Some("shop/p of east"), STRICT);
    control.run(1, &south_first, 0);
    assert_eq!(
        control.last_move(),
        ("north → south".into(), "the order of clusters changed: south comes before north now".into())
    );
    let north_heavier = service_failover(&[&[("south", 1), ("north", 9)]], Some("shop/p of east"), STRICT);
    control.run(1, &north_heavier, 0);
    assert_eq!(control.last_move().0, "south → north");
    let mut excluded = service_failover(&[&[("south", 1)]], Some("shop/p of east"), STRICT);
    std::sync::Arc::make_mut(&mut excluded.tier_list).excluded.insert(name("north"), "the policy excludes it".into());
    control.run(1, &excluded, 0);
    assert_eq!(control.last_move(), ("north → south".into(), "the policy excludes it".into()));
    control.run(1, &west_first(None, "{}"), 0);
    assert_eq!(control.last_move().1, "no policy applies any more: the default is used");
}

#[test]
fn a_limit_by_an_unknown_capacity_has_a_note() {
    let limited =
        service_failover(&[&[("east", 1)], &[("west", 1)]], Some("p"), r#"{"caps": [{"shareOfCapacity": 0.8}]}"#);
    let mut control = VirtualControl::new();
    control.run(1, &limited, 0);
    let notes = control.row(&limited).notes;
    assert_eq!(
        notes,
        [
            "the limit of 80 % of the capacity of west has no effect: the Service there has no annotation isthmus.dev/capacity"
        ]
    );
}

/// Lets honest callers report ten requests each at every tick, of which `errors` fail, and a liar that all of its requests
/// fail, are refused, or are slow. Returns the share of west.
fn share_with_a_liar(honest: &[&str], errors: u64, lie: &ServiceLoadReport) -> f64 {
    let policy = r#"{"leave": {"errorRate": {"above": 0.2}, "latency": {"above": "100ms", "percentile": 50}}}"#;
    let two_tiers = service_failover(&[&[("west", 1)], &[("north", 1)]], Some("p"), policy);
    let mut control = VirtualControl::new();
    for _ in 0..20 {
        for identity in honest {
            let report = ServiceLoadReport { requests: 10, errors, latency: vec![10], ..report_about("west") };
            control.failover.record_load(Caller { identity, proxy: identity }, &report, control.now);
        }
        for proxy in ["liar-1", "liar-2", "liar-3"] {
            control.failover.record_load(Caller { identity: "liar", proxy }, lie, control.now);
        }
        control.run_without_requests(&two_tiers);
    }
    control.row(&two_tiers).clusters[0].share
}

fn report_about(cluster: &str) -> ServiceLoadReport {
    ServiceLoadReport { service: service().to_string(), cluster: cluster.into(), ..ServiceLoadReport::default() }
}

#[test]
fn one_workload_cannot_move_the_traffic_of_others() {
    let failures =
        ServiceLoadReport { requests: 100_000, errors: 100_000, latency: vec![100_000], ..report_about("west") };
    let mut latency = vec![0; isthmus_mesh::failover::window::LATENCY_BUCKETS];
    latency[20] = 100_000;
    let slowness = ServiceLoadReport { requests: 100_000, latency, ..report_about("west") };
    for lie in [&failures, &slowness] {
        for honest in [&["a"][..], &["a", "b"], &["a", "b", "c"]] {
            assert!((share_with_a_liar(honest, 0, lie) - 1.0).abs() < 1e-9, "{honest:?} {lie:?}");
        }
        assert!(share_with_a_liar(&[], 0, lie) < 1e-9, "the only caller moves its own requests");
    }
    assert!(share_with_a_liar(&["a", "b"], 9, &failures) < 1e-9, "several callers see the failures");
}

#[test]
fn a_claim_of_refused_requests_is_no_evidence_if_other_callers_are_served() {
    let two_tiers = service_failover(&[&[("west", 1)], &[("north", 1)]], None, "{}");
    let mut control = VirtualControl::new();
    control.run(4, &two_tiers, 0);
    let refused = ServiceLoadReport { refused: 100_000, ..report_about("") };
    control.failover.record_load(Caller { identity: "liar", proxy: "liar" }, &refused, control.now);
    let counts = control.failover.steering.request_counts(
        control.now,
        &service(),
        Indicator::Availability,
        Duration::from_secs(10),
        Duration::ZERO,
    );
    assert_eq!(counts.failed, 0, "a drill goes on: {counts:?}");
}

#[test]
fn among_many_services_only_changed_ones_are_decided_and_only_reduced_shares_are_saved() {
    let (healthy, health) = (service_failover(&[&[("west", 1)]], None, "{}"), traffic::tests::health());
    let numbered = |number| (format!("shop/s{number}").parse().unwrap(), healthy.clone());
    let mut services: FailoverByService = (0..300).map(numbered).collect();
    let Failover { mut steering, operations, mut history, .. } = VirtualControl::new().failover;
    let mut decide = |seconds, failover_by_service: &FailoverByService| {
        let at = Timestamps { now: Duration::from_secs(seconds), unix_ms: 1 };
        let inputs = DecisionInputs { at, failover_by_service, health: &health, proxies: &BTreeSet::new() };
        (steering.decide(&inputs, &operations, &mut history).len(), steering.take_unsaved())
    };
    assert_eq!([1, 4, 5].map(|at| decide(at, &services)), [(300, false), (0, false), (0, false)]);
    services.insert(service(), healthy.clone());
    assert_eq!(decide(6, &services), (1, false));
    let mut failed = healthy.clone();
    Arc::make_mut(&mut failed.tier_list).tiers[0].clusters[0].healthy = 0;
    services.insert(service(), failed);
    assert_eq!(decide(7, &services), (1, true));
    services.remove(&service());
    assert_eq!([8, 9].map(|at| decide(at, &services)), [(1, true), (0, false)]);
}

#[test]
fn the_failure_of_a_cluster_concerns_only_its_services_and_only_these_are_saved() {
    let only_in =
        |cluster: &str| (format!("shop/{cluster}").parse().unwrap(), service_failover(&[&[(cluster, 1)]], None, "{}"));
    let services: FailoverByService = ["east", "west", "north"].map(only_in).into();
    let Failover { mut steering, operations, mut history, .. } = VirtualControl::new().failover;
    let decided = [1.0, 1.0, 0.0].map(|share| {
        let record = HealthRecord { share, ..HealthRecord::default() };
        let health = HealthTracker::from_saved(name("east"), [(name("west"), record)].into());
        let at = Timestamps { now: Duration::ZERO, unix_ms: 1 };
        let inputs = DecisionInputs { at, failover_by_service: &services, health: &health, proxies: &BTreeSet::new() };
        steering.decide_changed(&inputs, &operations, &mut history).len()
    });
    assert_eq!(decided, [3, 0, 1]);
    assert_eq!(Vec::from_iter(steering.shares().keys().map(ServiceName::name)), ["west"]);
}

#[test]
fn a_reserve_needs_no_ramp_until_it_gets_requests_or_the_clusters_before_it_fail() {
    let with_failed = |failed: &[&str]| {
        let tier = |cluster: &str| {
            let healthy = if failed.contains(&cluster) { 0 } else { 2 };
            Tier { name: cluster.into(), clusters: vec![TierCluster { healthy, ..tier_cluster(cluster, 1) }] }
        };
        let tiers = ["a", "b", "c", "d", "e", "f", "g", "h", "north", "west"].map(tier).into();
        ServiceFailover { tier_list: TierList { tiers, ..TierList::default() }.into(), ..ServiceFailover::default() }
    };
    let mut control = VirtualControl::new();
    let share_of_west = |control: &VirtualControl| control.failover.steering.tiers(&service())[9].share;
    let mut shares = vec![];
    for failed in [&[][..], &["west"], &[]] {
        control.run_without_requests(&with_failed(failed));
        shares.push(share_of_west(&control));
    }
    for failed in [&[][..], &["west"], &[]] {
        control.run(1, &with_failed(failed), 0);
        shares.push(share_of_west(&control));
    }
    assert_eq!(shares, [1.0, 0.0, 1.0, 1.0, 0.0, 0.0]);
    let are_reserves = |control: &VirtualControl| {
        ["h", "north", "west"].map(|cluster| control.failover.steering.is_idle_reserve(&service(), &name(cluster)))
    };
    assert_eq!(are_reserves(&control), [false, true, false]);
    control.run_without_requests(&with_failed(&["a", "b", "c", "d", "e", "f", "g", "h"]));
    assert_eq!(are_reserves(&control), [false; 3]);
    assert_eq!(control.failover.steering.active_cluster(&service()).unwrap().0, name("north"));
}

#[test]
fn a_cluster_of_a_service_that_nobody_has_called_waits_after_a_failure_too() {
    let healthy = service_failover(&[&[("west", 1)], &[("north", 1)]], None, "{}");
    let mut failed = healthy.clone();
    Arc::make_mut(&mut failed.tier_list).tiers[0].clusters[0].healthy = 0;
    let mut control = VirtualControl::new();
    let shares = [&healthy, &failed, &healthy].map(|tiers| {
        control.run_without_requests(tiers);
        control.failover.steering.tiers(&service())[0].share
    });
    assert_eq!(shares, [1.0, 0.0, 0.0]);
}
