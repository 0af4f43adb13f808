//! Sequences of path reports and heartbeats, and the health that follows from them.

use isthmus_mesh::{model::RemoteCluster, statement::GatewayAddresses};
use isthmus_wire::feed::PathFinding;

use super::*;
use crate::remote_clusters::Membership;

fn west() -> ClusterName {
    "west".parse().unwrap()
}

fn remote_clusters() -> RemoteClusters {
    let member = Membership {
        trust_domain: "west.mesh.test".parse().unwrap(),
        roots: vec![],
        key: vec![],
        addresses: vec![],
        operator: false,
    };
    RemoteClusters { memberships: [(west(), member)].into(), ..RemoteClusters::default() }
}

fn with_member() -> Heartbeat {
    Heartbeat { federation_up: true, ..Heartbeat::default() }
}

fn path_report(state: &str, rtt_us: u64) -> PathReport {
    PathReport { cluster: "west".into(), state: state.into(), rtt_us, tunnels: 2, ..PathReport::default() }
}

/// Runs ticks of 500 ms. In each, the only gateway reports this state of its path, and a heartbeat arrives by tunnel.
fn run_ticks(health: &mut HealthTracker, from: u64, ticks: u64, path: &str) -> (u64, HealthRecord) {
    for tick in 1..=ticks {
        let now = from + tick * 500;
        health.record_path("gw", path_report(path, 1000), now);
        health.record_heartbeat(&west(), Version { epoch: 1, number: now }, &with_member(), Via::Tunnel, now);
        health.evaluate(&remote_clusters(), now);
    }
    (from + ticks * 500, health.records()[&west()])
}

#[test]
fn a_cluster_with_a_lost_path_gets_no_traffic_also_after_a_restart() {
    let mut health = HealthTracker::from_saved("east".parse().unwrap(), SavedState::new());
    let (now, record) = run_ticks(&mut health, 0, 4, "up");
    assert_eq!((record.share, record.health, record.rtt_us), (1.0, ClusterHealth::Healthy, 1000));
    let (now, record) = run_ticks(&mut health, now, 6, "suspect");
    assert_eq!((record.share, record.health), (0.0, ClusterHealth::PathDown));
    let mut restored = HealthTracker::from_saved("east".parse().unwrap(), health.take_changed().unwrap());
    restored.evaluate(&remote_clusters(), now);
    assert_eq!(restored.records()[&west()].share, 0.0, "a restarted control returns no traffic by itself");
}

const PATH_ERROR: &str = "certificate of west's gateway is not valid yet, for another 3540 s: is a clock wrong?";

/// Returns the row of west.
fn row(health: &HealthTracker, now: u64) -> crate::api::ClusterRow {
    let cluster = RemoteCluster {
        name: west(),
        region: "west".into(),
        trust_domain: "west.mesh.test".parse().unwrap(),
        gateways: GatewayAddresses::udp_and_tcp(vec!["127.2.3.1:15443".into()]),
        share: 1.0,
        health: ClusterHealth::Healthy,
        rtt_us: 0,
    };
    health.cluster_row(&cluster, Some(&remote_clusters()), now)
}

#[test]
fn the_error_of_a_lost_path_is_shown_and_changes_no_decision() {
    let east = || HealthTracker::from_saved("east".parse().unwrap(), SavedState::new());
    let (mut with_error, mut without_error) = (east(), east());
    for (from, path, error) in [(0, "up", ""), (2_000, "lost", PATH_ERROR), (10_000, "up", "")] {
        for now in (1..=16).map(|tick| from + tick * 500) {
            with_error.record_path("gw", PathReport { reason: error.into(), ..path_report(path, 1000) }, now);
            without_error.record_path("gw", path_report(path, 1000), now);
            with_error.evaluate(&remote_clusters(), now);
            without_error.evaluate(&remote_clusters(), now);
            assert_eq!(with_error.records(), without_error.records());
        }
        let (row, plain) = (row(&with_error, from + 8_000), row(&without_error, from + 8_000).reason);
        assert_eq!(row.paths[0].reason, error);
        assert_eq!(row.reason, if error.is_empty() { plain } else { format!("{plain} ({error})") });
    }
}

#[test]
fn a_path_error_of_one_gateway_is_hidden_while_another_has_a_path() {
    let mut health = HealthTracker::from_saved("east".parse().unwrap(), SavedState::new());
    let lost_with_error = || PathReport { reason: PATH_ERROR.into(), ..path_report("lost", 0) };
    health.record_path("gw-1", path_report("lost", 0), 0);
    health.record_path("gw-2", lost_with_error(), 0);
    health.evaluate(&remote_clusters(), 0);
    let explain = |health: &HealthTracker, reason: &str| health.add_error(&west(), reason, Duration::ZERO);
    let reason = health.health_of(&west()).unwrap().2;
    assert_eq!(explain(&health, reason), format!("{reason} ({PATH_ERROR})"), "from any gateway");
    health.record_path("gw-1", path_report("up", 1000), 0);
    assert_eq!(explain(&health, reason), reason);
}

#[test]
fn a_disconnected_local_gateway_does_not_change_the_health_of_a_remote_cluster() {
    let mut health = HealthTracker::from_saved("east".parse().unwrap(), SavedState::new());
    let (now, _) = run_ticks(&mut health, 0, 4, "up");
    health.remove_gateway("gw");
    for tick in 1..20 {
        let at = now + tick * 500;
        health.record_heartbeat(&west(), Version { epoch: 1, number: at }, &with_member(), Via::Member, at);
        health.evaluate(&remote_clusters(), at);
    }
    assert_eq!(health.records()[&west()].health, ClusterHealth::Healthy);
}

#[test]
fn the_higher_epoch_of_a_copy_does_not_silence_the_original() {
    let mut health = HealthTracker::from_saved("east".parse().unwrap(), SavedState::new());
    health.record_heartbeat(&west(), Version { epoch: 3, number: 1 }, &with_member(), Via::Tunnel, 0);
    assert!(health.record_heartbeat(&west(), Version { epoch: 2, number: 5 }, &with_member(), Via::Member, 1));
    assert!(health.record_heartbeat(&west(), Version { epoch: 2, number: 6 }, &with_member(), Via::Tunnel, 2));
}

#[test]
fn an_old_heartbeat_is_ignored_from_either_source() {
    let mut health = HealthTracker::from_saved("east".parse().unwrap(), SavedState::new());
    assert!(health.record_heartbeat(&west(), Version { epoch: 2, number: 5 }, &with_member(), Via::Member, 0));
    assert!(!health.record_heartbeat(&west(), Version { epoch: 2, number: 5 }, &with_member(), Via::Tunnel, 9));
    assert!(!health.record_heartbeat(&west(), Version { epoch: 1, number: 99 }, &with_member(), Via::Tunnel, 9));
    health.reset_version(&west());
    assert!(
        health.record_heartbeat(&west(), Version { epoch: 1, number: 1 }, &with_member(), Via::Tunnel, 9),
        "after a new installation"
    );
}

fn finding_kinds(health: &HealthTracker, now: u64) -> Vec<String> {
    row(health, now).findings.into_iter().map(|finding| finding.kind).collect()
}

#[test]
fn the_link_has_the_furthest_fallback_and_the_findings_of_all_gateways_within_limits() {
    let mut health = HealthTracker::from_saved("east".parse().unwrap(), SavedState::new());
    let report = |state, transport: &str, kinds: &[&str]| PathReport {
        transport: transport.into(),
        transport_age_ms: 7000,
        transport_reason: format!("why {transport}"),
        findings: kinds.iter().map(|kind| PathFinding { kind: (*kind).into(), message: "\n".repeat(9000) }).collect(),
        ..path_report(state, 600_000)
    };
    health.record_path("gw-1", report("up", "quic", &["flapping", "congested"]), 0);
    health.record_path("gw-2", report("up", "tcp", &["udpBlocked", "flapping"]), 0);
    health.record_path("gw-3", report("lost", "transit", &[]), 0);
    let merged = row(&health, 0);
    assert_eq!((merged.transport.as_str(), merged.transport_reason.as_str()), ("tcp", "why tcp"));
    assert_eq!((merged.transport_age_ms, merged.current_rtt_us), (Some(7000), 600_000));
    assert_eq!(finding_kinds(&health, 0), ["flapping", "udpBlocked", "congested"]);
    assert_eq!(merged.findings[0].message, " ".repeat(LinkFinding::MAX_MESSAGE));
    assert!(finding_kinds(&health, 5000).is_empty(), "the gateways have stopped reporting");
}

#[test]
fn a_cluster_without_a_path_has_no_transport() {
    let mut health = HealthTracker::from_saved("east".parse().unwrap(), SavedState::new());
    let transport = |health: &mut HealthTracker, state, now| {
        let report = PathReport { transport: "quic".into(), transport_age_ms: 7000, ..path_report(state, 1000) };
        health.record_path("gw", report, now);
        let row = row(health, now);
        (row.transport, row.transport_age_ms)
    };
    let (now, _) = run_ticks(&mut health, 0, 4, "up");
    assert_eq!(transport(&mut health, "suspect", now), ("quic".into(), Some(7000)), "one probe is late");
    assert_eq!(transport(&mut health, "lost", now), (String::new(), None));
    let (now, _) = run_ticks(&mut health, now, 6, "suspect");
    assert_eq!(transport(&mut health, "suspect", now), (String::new(), None));
}

#[test]
fn heartbeats_that_come_only_through_tunnels_are_a_finding() {
    let mut health = HealthTracker::from_saved("east".parse().unwrap(), SavedState::new());
    let (now, _) = run_ticks(&mut health, 0, 10, "up");
    assert!(finding_kinds(&health, now).is_empty());
    let (now, _) = run_ticks(&mut health, now, 10, "up");
    assert_eq!(finding_kinds(&health, now), [LinkFinding::NOT_REPLICATING]);
    let same_version = Version { epoch: 1, number: now };
    health.record_heartbeat(&west(), same_version, &with_member(), Via::Member, now);
    assert!(finding_kinds(&health, now).is_empty());
}

#[test]
fn the_error_of_a_stopped_member_arrives_with_its_heartbeats() {
    let mut health = HealthTracker::from_saved("east".parse().unwrap(), SavedState::new());
    let (now, _) = run_ticks(&mut health, 0, 4, "up");
    let stopped = Heartbeat { member_error: "No space left on device".into(), ..Heartbeat::default() };
    health.record_heartbeat(&west(), Version { epoch: 2, number: 1 }, &stopped, Via::Tunnel, now);
    health.evaluate(&remote_clusters(), now);
    assert!(row(&health, now).reason.ends_with("member is unreachable (No space left on device)"));
}

#[test]
fn a_missing_path_has_its_reason_at_once_and_a_returned_one_waits_longer_each_time() {
    let mut health = HealthTracker::from_saved("east".parse().unwrap(), SavedState::new());
    let (mut now, _) = run_ticks(&mut health, 0, 4, "up");
    health.record_path("gw", PathReport { reason: PATH_ERROR.into(), ..path_report("lost", 0) }, now);
    assert_eq!(row(&health, now).path_error, PATH_ERROR);
    for seconds in [3, 6, 12] {
        now = run_ticks(&mut health, now, 6, "lost").0;
        assert_eq!((health.stable_time(&west()).as_secs(), health.waiting().count()), (seconds, 0));
        now = run_ticks(&mut health, now, 2 * seconds, "up").0;
        assert_eq!(health.waiting().count(), 1);
        now = run_ticks(&mut health, now, 2, "up").0;
        assert_eq!(health.waiting().count(), 0);
    }
}

#[test]
fn the_dashboard_knows_the_words_for_an_unknown_root() {
    let refusal = isthmus_runtime::spiffe::PeerRefused::ForeignRoot {
        id: "spiffe://west.mesh.test/ns/isthmus-system/sa/gateway".parse().unwrap(),
        domain: "west.mesh.test".parse().unwrap(),
        roots: 1,
        reason: String::new(),
    };
    assert!(
        refusal.to_string().contains(&format!("{} west.", isthmus_mesh::internal::certificate_fault::UNKNOWN_ROOT)),
        "{refusal}"
    );
}
