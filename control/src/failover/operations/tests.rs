mod recovery;

use std::{cell::RefCell, sync::Arc};

use isthmus_mesh::{
    failover::drill::RequestCounts,
    name::ServiceName,
    objective::{Indicator, Objective},
    statement::{ClusterInfo, Content, annex::Annex, operation::Ended},
};

use super::*;
use crate::{api::Event, remote_clusters::Membership};

fn name(text: &str) -> ClusterName {
    text.parse().unwrap()
}

fn drain(over_seconds: u64, duration_seconds: u64) -> Operation {
    let action = Action::Drain { cluster: name("eu"), over: Duration::from_secs(over_seconds) };
    let duration = Duration::from_secs(duration_seconds);
    let (elapsed, ended) = Default::default();
    Operation {
        name: action.operation_name(),
        action,
        duration,
        author: "ann".into(),
        reason: "kernel".into(),
        created_ms: 1,
        elapsed,
        ended,
        close_connections: false,
    }
}

fn drill(duration_seconds: u64) -> Operation {
    let action = Action::Drill { cluster: name("eu") };
    Operation { name: action.operation_name(), action, ..drain(0, duration_seconds) }
}

fn cancelled_by(author: &str, reason: &str) -> Ended {
    Ended { cancelled_by: Some(author.into()), reason: reason.into() }
}

fn service() -> ServiceName {
    ServiceName::new("a", "b").unwrap()
}

/// The results of requests to one service.
#[derive(Default)]
struct FakeTraffic {
    baseline: RequestCounts,
    now: RefCell<RequestCounts>,
    unroutable: RefCell<bool>,
    only_eu_serves: bool,
    objectives: Vec<Objective>,
    slow: RequestCounts,
}

impl Traffic for FakeTraffic {
    fn baselines(&self) -> Baselines {
        [(
            service(),
            Baseline { requests: self.baseline, slow: Some(self.baseline), routable: !*self.unroutable.borrow() },
        )]
        .into()
    }

    fn services(&self) -> Vec<ServiceName> {
        vec![service()]
    }

    fn objectives(&self, _: &ServiceName) -> &[Objective] {
        &self.objectives
    }

    fn request_counts(&self, _: &ServiceName, indicator: Indicator, since: Duration) -> Vec<RequestCounts> {
        assert!(since > Duration::from_secs(1), "requests before the drill do not count");
        vec![if indicator == Indicator::Availability { *self.now.borrow() } else { self.slow }]
    }

    fn is_routable(&self, _: &ServiceName) -> bool {
        !*self.unroutable.borrow()
    }

    fn depends_on(&self, _: &ServiceName, cluster: &ClusterName) -> bool {
        self.only_eu_serves && *cluster == name("eu")
    }
}

/// The operations of one cluster in virtual time. Its wall clock may jump.
struct VirtualControl {
    operations: Operations,
    history: History,
    remote_clusters: RemoteClusters,
    at: Timestamps,
    traffic: FakeTraffic,
}

impl VirtualControl {
    fn new() -> Self {
        let operations = Operations::from_saved(name("east"), SavedState::default());
        let at = Timestamps { now: Duration::from_secs(1), unix_ms: 1_000_000 };
        let (history, mut remote_clusters, traffic) = <(History, RemoteClusters, FakeTraffic)>::default();
        for other in ["us", "eu", "stranger"] {
            let (roots, key, addresses, operator) = Default::default();
            let trust_domain = name(other).trust_domain(&"mesh.test".parse().unwrap());
            remote_clusters
                .memberships
                .insert(name(other), Membership { trust_domain, roots, key, addresses, operator });
        }
        Self { operations, history, remote_clusters, at, traffic }
    }

    /// Restarts control with its saved state.
    fn restart(&mut self) {
        self.operations = Operations::from_saved(name("east"), self.operations.to_saved());
        self.at.now = Duration::from_secs(1);
        self.refresh(true);
    }

    fn advance(&mut self, seconds: u64) {
        self.at.now += Duration::from_secs(seconds);
        self.at.unix_ms += seconds * 1000;
        self.refresh(true);
    }

    /// Refreshes the operations. `is_committed`: the local ones are in the federation's log.
    fn refresh(&mut self, is_committed: bool) -> bool {
        let operators = [name("east"), name("us")];
        let committed: Vec<_> = self.operations.local().filter(|_| is_committed).cloned().collect();
        let inputs = RefreshInputs {
            at: self.at,
            remote_clusters: &self.remote_clusters,
            operators: &operators,
            committed: &committed,
            traffic: &self.traffic,
        };
        self.operations.refresh(&inputs, &mut self.history)
    }

    /// Receives an operation that another cluster publishes.
    fn receive(&mut self, from: &str, operation: Operation) {
        let content = Content::Operation(operation);
        let contents = self.remote_clusters.contents.entry(name(from)).or_default();
        Arc::make_mut(contents).insert(Arc::new(content));
    }

    fn remaining_share(&self) -> f64 {
        self.operations.remaining_share(self.at.now, &service(), &name("eu")).0
    }

    fn changes(&self) -> Vec<&str> {
        self.history.iter().map(|event| event.change.as_str()).collect()
    }

    fn last_event(&self) -> &Event {
        self.history.iter().last().unwrap()
    }

    /// Removes everything that another cluster publishes.
    fn withdraw(&mut self, from: &str) {
        self.remote_clusters.contents.remove(&name(from));
    }
}

#[test]
fn the_drain_of_a_lost_operator_goes_on_for_the_rest_of_its_time() {
    let mut control = VirtualControl::new();
    control.receive("us", drain(100, 300));
    control.refresh(true);
    control.advance(200);
    control.operations.inherit(&[name("us")], control.at.now);
    control.withdraw("us");
    control.refresh(true);
    assert!(control.remaining_share().abs() < 1e-9);
    control.advance(101);
    assert!((control.remaining_share() - 1.0).abs() < 1e-9);
}

#[test]
fn a_drain_reduces_the_share_gradually_expires_and_is_in_the_history() {
    let mut control = VirtualControl::new();
    control.operations.add(drain(100, 300));
    assert!(control.refresh(false));
    control.advance(50);
    assert!((control.remaining_share() - 0.5).abs() < 0.02, "{}", control.remaining_share());
    control.advance(200);
    assert!(control.remaining_share().abs() < 1e-9);
    control.advance(50);
    control.advance(1);
    assert!((control.remaining_share() - 1.0).abs() < 1e-9 && control.operations.list(control.at.now).count() == 0);
    assert_eq!(control.changes(), ["started for 5m", "expired"]);
    assert_eq!(control.last_event().author, "", "no operator cancelled it");
    assert!(
        control.operations.local().any(|operation| operation.ended == Some(Ended::default())),
        "its end is published"
    );
    control.advance(3601);
    assert_eq!(control.operations.local().count(), 0, "its end is published for an hour");
}

#[test]
fn a_wall_clock_jump_changes_no_operation_and_a_restart_continues_its_count() {
    let mut control = VirtualControl::new();
    control.receive("us", drain(100, 300));
    control.refresh(true);
    control.at.unix_ms += 3_600_000;
    control.advance(50);
    assert!(
        (control.remaining_share() - 0.5).abs() < 0.02,
        "the local clock jumped by an hour: {}",
        control.remaining_share()
    );
    control.at.unix_ms -= 3_600_000;
    control.restart();
    assert!((control.remaining_share() - 0.5).abs() < 0.02, "after a restart: {}", control.remaining_share());
    assert_eq!(control.changes(), ["started for 5m"], "a restart is not recorded as a start");
}

#[test]
fn operations_of_a_non_operator_apply_to_none_but_a_cluster_may_drain_itself() {
    let mut control = VirtualControl::new();
    control.receive("stranger", drain(0, 300));
    control.advance(1);
    assert!((control.remaining_share() - 1.0).abs() < 1e-9);
    let event = control.last_event();
    assert_eq!(event.change, "started for 5m, but not here");
    assert_eq!(event.reason, "kernel (stranger is not an operator of east)");
    control.receive("eu", drain(0, 300));
    control.advance(1);
    assert!(control.remaining_share().abs() < 1e-9, "its own drain");
}

#[test]
fn an_operation_is_uncommitted_until_it_is_in_the_log_and_so_is_its_end() {
    let mut control = VirtualControl::new();
    control.operations.add(drain(0, 300));
    control.refresh(false);
    let is_uncommitted =
        |control: &VirtualControl| control.operations.list(control.at.now).all(|active| active.uncommitted);
    control.at.now += Duration::from_secs(5);
    control.refresh(false);
    assert!(is_uncommitted(&control), "no quorum");
    control.refresh(true);
    assert!(!is_uncommitted(&control));
    control.refresh(false);
    assert!(!is_uncommitted(&control), "an operation stays committed");
    control.operations.cancel("drain-eu", cancelled_by("bob", ""));
    control.refresh(false);
    assert!(!control.operations.is_committed("drain-eu"));
    control.refresh(true);
    assert!(control.operations.is_committed("drain-eu"));
}

#[test]
fn a_drill_is_aborted_for_good_when_requests_of_a_service_fail() {
    let mut control = VirtualControl::new();
    control.traffic.baseline = RequestCounts { requests: 100, failed: 1 };
    control.operations.add(drill(300));
    control.refresh(true);
    *control.traffic.now.borrow_mut() = RequestCounts { requests: 100, failed: 2 };
    control.advance(1);
    assert!(control.remaining_share().abs() < 1e-9, "the errors are as frequent as before");
    *control.traffic.now.borrow_mut() = RequestCounts { requests: 100, failed: 30 };
    assert!(control.refresh(true), "the remaining share changes");
    assert!((control.remaining_share() - 1.0).abs() < 1e-9);
    control.advance(1);
    control.restart();
    assert_eq!(control.changes(), ["started for 5m", "stopped"]);
    assert_eq!(control.last_event().reason, "a/b: 30.0 % of requests fail, 1.0 % before the drill (30 of 100)");
    assert!(control.operations.cancel("drill-eu", cancelled_by("bob", "it was stopped")));
    control.refresh(true);
    assert_eq!(
        (control.last_event().change.as_str(), control.last_event().author.as_str()),
        ("cancelled", "bob at east")
    );
}

#[test]
fn a_drill_is_aborted_when_slow_requests_miss_an_objective() {
    let mut control = VirtualControl::new();
    control.traffic.baseline = RequestCounts { requests: 1000, failed: 1 };
    control.operations.add(drill(300));
    control.refresh(true);
    control.traffic.slow = RequestCounts { requests: 100, failed: 30 };
    control.advance(1);
    assert_eq!(control.changes(), ["started for 5m"], "without an objective, slow requests do no harm");
    let indicator = Indicator::Latency(Duration::from_millis(50));
    control.traffic.objectives = vec![Objective { indicator, percent: 99.0 }];
    control.advance(1);
    assert_eq!(
        control.last_event().reason,
        "a/b: the burn rate of the objective \"99 % within 50ms\" is 30.0, 0.1 before the drill"
    );
}

#[test]
fn an_operation_is_not_listed_after_its_duration_even_before_the_next_refresh() {
    let mut control = VirtualControl::new();
    control.operations.add(drill(5));
    control.receive("us", drain(0, 5));
    control.refresh(true);
    let listed_after = |seconds| control.operations.list(control.at.now + Duration::from_secs(seconds)).count();
    assert_eq!([listed_after(4), listed_after(5)], [2, 0]);
}

/// Returns drills of us, eu and east that differ only in their cluster and their start. That of eu does harm.
fn similar_drills() -> [Operation; 3] {
    [("us", 1), ("eu", 2), ("east", 3)].map(|(cluster, created_ms)| {
        let action = Action::Drill { cluster: name(cluster) };
        Operation { name: action.operation_name(), action, created_ms, ..drill(300) }
    })
}

fn running_drills(control: &VirtualControl) -> Vec<&str> {
    let running = control.operations.list(control.at.now).filter(|active| active.aborted.is_none());
    running.map(|active| active.operation.name.as_str()).collect()
}

#[test]
fn a_drill_stops_those_of_its_group_and_no_other_that_looks_the_same() {
    let mut origin = VirtualControl::new();
    let mut other = VirtualControl::new();
    for (drill, group) in similar_drills().into_iter().zip([7, 7, 8]) {
        origin.operations.add(drill.clone());
        origin.operations.set_group(&drill.name, group);
        other.receive("us", drill);
    }
    origin.refresh(true);
    origin.restart();
    let mut annex = Annex::default();
    annex.drill_groups = origin.operations.local_groups();
    let contents = Arc::make_mut(other.remote_clusters.contents.get_mut(&name("us")).unwrap());
    contents.insert(Arc::new(Content::ClusterInfo(ClusterInfo::default())));
    contents.set_annex(Some(annex));
    for mut control in [origin, other] {
        control.traffic.only_eu_serves = true;
        control.refresh(true);
        assert_eq!(running_drills(&control), ["drill-east"]);
        control.advance(300);
        control.remote_clusters.contents.clear();
        control.refresh(true);
        assert!(control.operations.saved.groups.is_empty());
    }
}

#[test]
fn drills_without_a_group_stop_together_if_they_look_like_one_command() {
    let mut control = VirtualControl::new();
    control.traffic.only_eu_serves = true;
    for (cluster, created_ms) in [("us", 1), ("eu", 2), ("east", 900), ("stranger", 60_000)] {
        let action = Action::Drill { cluster: name(cluster) };
        control.operations.add(Operation { name: action.operation_name(), action, created_ms, ..drill(300) });
        control.refresh(true);
    }
    let running = control.operations.list(control.at.now).filter(|active| active.aborted.is_none());
    assert_eq!(running.map(|active| active.operation.name.as_str()).collect::<Vec<_>>(), ["drill-stranger"]);
}

#[test]
fn the_baseline_of_a_drill_survives_a_restart() {
    let mut control = VirtualControl::new();
    control.traffic.baseline = RequestCounts { requests: 100, failed: 30 };
    control.operations.add(drill(300));
    control.refresh(true);
    control.traffic.baseline = RequestCounts::default();
    *control.traffic.now.borrow_mut() = RequestCounts { requests: 100, failed: 30 };
    control.restart();
    assert_eq!(control.changes(), ["started for 5m"], "as many requests failed before the drill");
}

#[test]
fn a_drill_is_aborted_before_or_when_a_service_becomes_unroutable() {
    let mut control = VirtualControl::new();
    control.traffic.only_eu_serves = true;
    control.operations.add(drill(300));
    control.refresh(true);
    assert!((control.remaining_share() - 1.0).abs() < 1e-9, "the drill stops before a request is refused");
    assert_eq!(control.last_event().reason, "only eu can serve a/b");
    let mut control = VirtualControl::new();
    control.operations.add(drill(300));
    control.refresh(true);
    assert_eq!(control.changes(), ["started for 5m"]);
    *control.traffic.unroutable.borrow_mut() = true;
    control.advance(1);
    assert_eq!(control.last_event().reason, "no cluster can serve a/b any more");
    let mut control = VirtualControl::new();
    *control.traffic.unroutable.borrow_mut() = true;
    control.operations.add(drill(300));
    control.advance(1);
    assert_eq!(control.changes(), ["started for 5m"], "it was not routable before either");
}

#[test]
fn all_clusters_record_who_cancelled_an_operation_and_why() {
    let mut control = VirtualControl::new();
    control.operations.add(drain(0, 300));
    control.refresh(true);
    assert!(control.operations.cancel("drain-eu", cancelled_by("bob", "the kernel is new")));
    assert!(!control.operations.cancel("drain-eu", cancelled_by("cid", "")), "it is cancelled already");
    control.refresh(false);
    assert!((control.remaining_share() - 1.0).abs() < 1e-9 && !control.operations.is_committed("drain-eu"));
    let published: Vec<_> = control.operations.local().cloned().collect();
    let mut other = VirtualControl::new();
    other.receive("us", drain(0, 300));
    other.refresh(true);
    other.operations = Operations::from_saved(name("east"), other.operations.to_saved());
    other.receive("us", published[0].clone());
    other.refresh(true);
    other.refresh(true);
    for (control, at) in [(&control, "east"), (&other, "us")] {
        assert_eq!(control.changes(), ["started for 5m", "cancelled"]);
        let last = control.last_event();
        assert_eq!((last.reason.as_str(), last.author.clone()), ("the kernel is new", format!("bob at {at}")));
    }
}

#[test]
fn a_repeated_operation_replaces_the_last() {
    let mut control = VirtualControl::new();
    control.receive("us", drain(0, 300));
    control.refresh(true);
    control.receive("us", Operation { created_ms: 2, ..drain(0, 600) });
    control.refresh(true);
    assert_eq!(control.changes(), ["started for 5m", "replaced", "started for 10m"]);
    control.withdraw("us");
    control.refresh(true);
    assert_eq!(
        (control.last_event().change.as_str(), control.last_event().reason.as_str()),
        ("ended", "us no longer publishes it")
    );
}

#[test]
fn an_operation_whose_origin_failed_expires_locally_and_is_recorded_once() {
    let mut control = VirtualControl::new();
    control.receive("us", drain(0, 300));
    control.refresh(true);
    control.advance(299);
    assert!(control.remaining_share().abs() < 1e-9);
    control.advance(1);
    assert_eq!(control.operations.list(control.at.now).count(), 0, "it is no longer listed");
    control.restart();
    control.receive("us", Operation { ended: Some(Ended::default()), ..drain(0, 300) });
    control.refresh(true);
    assert_eq!(control.changes(), ["started for 5m", "expired"]);
}

#[test]
fn an_operation_received_late_keeps_its_elapsed_time() {
    let mut origin = VirtualControl::new();
    origin.operations.add(drain(0, 300));
    origin.refresh(true);
    origin.advance(100);
    let published: Vec<_> = origin.operations.local().cloned().collect();
    assert_eq!(published[0].elapsed, Duration::from_secs(100));
    let mut late = VirtualControl::new();
    late.receive("us", published[0].clone());
    late.refresh(true);
    late.advance(199);
    assert!(late.remaining_share().abs() < 1e-9);
    late.advance(1);
    assert_eq!(late.changes(), ["started for 5m", "expired"], "when its origin ends it too");
}

fn operation_of(action: Action) -> Operation {
    Operation { name: action.operation_name(), action, ..drain(0, 300) }
}

#[test]
fn the_drain_of_a_zone_survives_a_restart_and_lowers_a_share_only_for_services_without_another_zone() {
    let mut control = VirtualControl::new();
    control.remote_clusters.operators = vec![name("east")];
    control.operations.add(operation_of(Action::DrainZone { cluster: name("eu"), zone: "a".into() }));
    control.refresh(true);
    let saved = serde_json::to_value(control.operations.to_saved()).unwrap();
    assert_eq!(saved["own"], serde_json::json!({}), "earlier releases would refuse it there");
    control.restart();
    assert_eq!(control.operations.drained_zones(control.at.now), [(name("eu"), ["a".to_owned()].into())].into());
    assert!(control.remaining_share() > 0.99);
    control.operations.confined = [(name("eu"), [service()].into())].into();
    assert!(control.remaining_share() < 0.01);
}

#[test]
fn only_the_operators_of_a_cluster_drain_its_zones() {
    for (origin, is_followed) in [("us", true), ("stranger", false)] {
        let mut control = VirtualControl::new();
        let drain = operation_of(Action::DrainZone { cluster: name("east"), zone: "a".into() });
        let info = Content::ClusterInfo(ClusterInfo { zone_drains: Some(vec![drain]), ..ClusterInfo::default() });
        Arc::make_mut(control.remote_clusters.contents.entry(name(origin)).or_default()).insert(Arc::new(info));
        control.refresh(true);
        assert_eq!(control.operations.drained_zones(control.at.now).contains_key(&name("east")), is_followed);
        assert_eq!(control.operations.drained(control.at.now).cluster, None);
    }
}

#[test]
fn load_balancers_are_told_of_a_drain_of_the_local_cluster_once_it_is_complete() {
    let mut control = VirtualControl::new();
    control.operations.add(drain(0, 300));
    control.operations.add(operation_of(Action::Drain { cluster: name("east"), over: Duration::from_secs(60) }));
    control.refresh(true);
    control.advance(59);
    assert_eq!(control.operations.drained(control.at.now).cluster, None);
    control.advance(1);
    assert_eq!(control.operations.drained(control.at.now).cluster.as_deref(), Some("drain-east"));
}
