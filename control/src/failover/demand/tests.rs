//! Clients in the cluster east call a service that runs there, and has a standby.

use isthmus_config::compile::ServiceFailover;
use isthmus_mesh::{
    failover::{
        TICK,
        tiers::{self, Exporter},
    },
    failover_policy::FailoverPolicy,
};
use isthmus_wire::feed::Declines;

use super::*;
use crate::{
    failover::{DecisionInputs, Failover, SavedFailover, Timestamps},
    health::HealthTracker,
};

const CLUSTERS: [&str; 3] = ["east", "standby", "far"];

fn name(text: &str) -> ClusterName {
    text.parse().unwrap()
}

fn service(index: usize) -> ServiceName {
    ServiceName::new("shop", &format!("cart-{index}")).unwrap()
}

/// Returns the tiers of a policy for these healthy endpoints in [`CLUSTERS`], which are sorted by distance.
fn failover(policy: &str, healthy: [u32; 3]) -> ServiceFailover {
    let policy: FailoverPolicy = serde_json::from_str(policy).unwrap();
    let exporter = |(index, (cluster, healthy)): (u64, (&str, u32))| Exporter {
        name: name(cluster),
        properties: Default::default(),
        rtt_us: 20_000 * index,
        healthy,
        total: healthy,
        capacity: Some(10.0),
    };
    let exporters: Vec<_> = (0..).zip(CLUSTERS.into_iter().zip(healthy)).map(exporter).collect();
    let properties = &BTreeMap::new();
    let inputs =
        tiers::Inputs { policy: &policy, importer: &name("east"), properties, exporters: &exporters, pins: &[] };
    ServiceFailover { tier_list: tiers::build(&inputs).into(), policy: policy.into(), ..ServiceFailover::default() }
}

/// Returns the heartbeat after twelve seconds in which each service has these reports at every tick.
fn heartbeat(failover: &ServiceFailover, services: usize, reports: &[ServiceLoadReport]) -> Heartbeat {
    let failover_by_service: &FailoverByService = &(0..services).map(|nth| (service(nth), failover.clone())).collect();
    let mut control = Failover::from_saved(name("east"), SavedFailover::default());
    let health = &HealthTracker::from_saved(name("east"), BTreeMap::new());
    for tick in 0..24 {
        let at = Timestamps { now: TICK * tick, unix_ms: 1 };
        control.decide(&DecisionInputs { at, failover_by_service, health, proxies: &BTreeSet::new() });
        for (index, report) in (0..services).flat_map(|index| reports.iter().map(move |report| (index, report))) {
            let report = ServiceLoadReport { service: service(index).to_string(), ..report.clone() };
            control.record_load("proxy", &report, at.now);
        }
    }
    control.heartbeat(TICK * 24 - Duration::from_millis(1), failover_by_service, &BTreeSet::new())
}

/// Returns the demand that the standby learns of.
fn demand(policy: &str, healthy: [u32; 3], reports: &[ServiceLoadReport]) -> f64 {
    let mut standby = Demand::new(name("standby"));
    standby.on_heartbeat(&name("east"), &heartbeat(&failover(policy, healthy), 1, reports));
    standby.of_importers(&service(0), |_| true).round()
}

fn served(cluster: &str, rate: u64) -> ServiceLoadReport {
    ServiceLoadReport { cluster: cluster.into(), requests: rate / 2, ..ServiceLoadReport::default() }
}

fn refused(rate: u64) -> ServiceLoadReport {
    ServiceLoadReport { refused: rate / 2, ..ServiceLoadReport::default() }
}

/// Returns a report of east, in which these endpoints decline 20 requests a second each.
fn declined_by(endpoints: &[&str]) -> ServiceLoadReport {
    let declines = |id: &&str| Declines { endpoint: (*id).into(), overloaded: 10, ..Declines::default() };
    ServiceLoadReport { declines: endpoints.iter().map(declines).collect(), ..served("east", 60) }
}

#[test]
fn a_standby_is_needed_from_the_loss_of_the_service_for_as_long_as_it_serves() {
    assert_eq!(demand("{}", [2, 0, 0], &[served("east", 60)]), 0.0);
    assert_eq!(demand("{}", [0, 0, 0], &[refused(60)]), 60.0);
    assert_eq!(demand("{}", [0, 1, 0], &[served("standby", 60)]), 60.0);
    assert_eq!(demand("{}", [2, 1, 0], &[served("east", 60)]), 0.0);
}

#[test]
fn a_standby_is_needed_beside_a_working_cluster_only_if_a_policy_prefers_it() {
    assert_eq!(demand("{}", [0, 0, 2], &[served("far", 60)]), 0.0);
    let preferred = r#"{"tiers": [{"clusters": ["east"]}, {"clusters": ["standby"]}]}"#;
    assert_eq!(demand(preferred, [0, 0, 2], &[served("far", 60)]), 60.0);
    assert_eq!(demand(preferred, [2, 0, 2], &[served("east", 60)]), 0.0);
}

#[test]
fn a_standby_is_needed_if_all_clusters_are_full_and_requests_may_spill() {
    let full = [declined_by(&["a", "b"])];
    assert_eq!(demand("{}", [2, 0, 0], &full), 40.0);
    assert_eq!(demand("{}", [2, 0, 0], &[declined_by(&["a"])]), 0.0, "the other endpoint has room");
    assert_eq!(demand("{}", [2, 0, 2], &[declined_by(&["a", "b"]), served("far", 20)]), 0.0, "far has room");
    assert_eq!(demand(r#"{"tiers": [{"clusters": ["east"]}]}"#, [2, 0, 0], &full), 0.0);
    assert_eq!(demand(r#"{"tiers": [{"clusters": ["east", "standby"]}]}"#, [2, 0, 2], &full), 40.0);
    assert_eq!(demand(r#"{"spill": "Never"}"#, [2, 0, 0], &full), 0.0);
    let capped = ServiceLoadReport { rate_limited: 15, ..served("far", 10) };
    assert_eq!(demand(r#"{"spill": "Never"}"#, [0, 0, 2], &[capped, refused(30)]), 30.0);
}

#[test]
fn a_standby_is_needed_while_a_cluster_is_kept_for_want_of_another() {
    let policy = r#"{"spill": "Never", "leave": {"errorRate": {"above": 0.2}}}"#;
    assert_eq!(demand(policy, [2, 0, 0], &[ServiceLoadReport { errors: 10, ..served("east", 60) }]), 60.0);
}

#[test]
fn constraints_and_fixed_caps_bound_the_demand() {
    let with = |policy| demand(policy, [0, 0, 0], &[refused(60)]);
    assert_eq!(with(r#"{"constraints": {"never": ["standby"]}}"#), 0.0);
    assert_eq!(with(r#"{"caps": [{"requestsPerSecond": 25}]}"#), 25.0);
    assert_eq!(with(r#"{"caps": [{"shareOfCapacity": 0.8}]}"#), 60.0);
}

#[test]
fn a_heartbeat_stays_small_and_names_clusters_without_endpoints_first() {
    let report = ServiceLoadReport { errors: 15, ..served("far", 60) };
    let heartbeat = heartbeat(&failover("{}", [0, 0, 2]), 400, &[report]);
    assert!(serde_json::to_vec(&heartbeat).unwrap().len() <= MAX_SIZE);
    assert_eq!(heartbeat.would_send.keys().collect::<Vec<_>>(), [&name("standby")]);
}

#[test]
fn rates_that_are_negative_or_absurd_are_ignored() {
    let mut standby = Demand::new(name("standby"));
    for (importer, rate) in [("a", -5.0), ("b", 1e300), ("c", 2.0), ("d", 3.0)] {
        let would_send = [(name("standby"), [(service(0), rate)].into())].into();
        standby.on_heartbeat(&name(importer), &Heartbeat { would_send, ..Heartbeat::default() });
    }
    assert_eq!(standby.of_importers(&service(0), |importer| *importer != name("d")), 2.0);
}
