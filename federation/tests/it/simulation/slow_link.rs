//! A distant member, with 20 Mbit/s and 150 ms of round trip. It gets what it missed from the log or by a snapshot,
//! heartbeats on the same session arrive in time, and writes do not wait for it.

use std::{sync::Arc, time::Duration};

use isthmus_federation::Timing;
use isthmus_types::statement::{Consumers, Content, Export, Version};
use isthmus_wire::federation::SignedStatement;
use openraft::rt::AsyncRuntime;
use openraft_rt_sim::SimRuntime;

use crate::simulation::{
    checker::TraceEvent,
    context::RaftSettings,
    faults, fixtures,
    member::Member,
    mesh::SimulatedMesh,
    network::Bandwidth,
    types::{now, sleep_ms, spawn},
};

const LINK: Bandwidth = Bandwidth { bytes_per_second: 2_500_000, delay: Duration::from_millis(75) };
/// The settings of production.
pub const PRODUCTION: RaftSettings = RaftSettings {
    timing: Timing { heartbeat_ms: 500, election_min_ms: 3000, election_max_ms: 6000 },
    snapshot_interval: 2000,
    kept_entries: 1000,
};
/// A heartbeat is sent every 500 ms, and may wait this long for other messages.
const MAX_WAIT: Duration = Duration::from_millis(300);

/// Runs a test with clusters that do not belong to a mesh yet.
pub fn simulate<F: Future<Output = ()>>(settings: RaftSettings, test: impl FnOnce(Arc<SimulatedMesh>) -> F) {
    fastrand::seed(1);
    let mesh = SimulatedMesh::new(1, 3, None, settings);
    SimRuntime::with_seed(1).block_on(test(Arc::clone(&mesh)));
    assert_eq!(mesh.checker.violation(), None);
}

pub async fn wait_until(description: &str, limit: Duration, condition: impl Fn() -> bool) {
    let start = now();
    while !condition() {
        assert!(now() - start < limit, "not within {limit:?}: {description}");
        sleep_ms(20).await;
    }
}

pub async fn join(mesh: &SimulatedMesh, clusters: &[usize]) {
    for at in clusters {
        while !mesh.join_cluster(*at, 0, false).await {
            sleep_ms(50).await;
        }
    }
}

fn first(mesh: &SimulatedMesh) -> Arc<Member> {
    mesh.member(0).expect("it is up")
}

/// Signs the export of a service, with about 1 KB.
pub fn export(mesh: &SimulatedMesh, number: u64) -> SignedStatement {
    let member = first(mesh);
    let content = Content::Export(Export {
        service: format!("shop/service-{number}").parse().expect("it is a valid name"),
        ports: vec![],
        consumers: Consumers::All,
        labels: [("description".to_owned(), "x".repeat(700))].into(),
        capacity: None,
        details: None,
    });
    let statement =
        fixtures::statement(member.cluster(), &content, Version { epoch: 1, number: number + 1 }, &member.key);
    mesh.checker.record(&TraceEvent::StatementSigned(&statement));
    statement
}

/// Publishes statements in the first cluster, and waits until they are committed.
async fn publish(mesh: &SimulatedMesh, count: u64) {
    let member = first(mesh);
    (0..count).for_each(|number| member.publish(&export(mesh, number)));
    wait_until("all are committed", Duration::from_secs(60), || member.pending_statements.lock().is_empty()).await;
}

pub fn applied(mesh: &SimulatedMesh, at: usize) -> Option<u64> {
    mesh.member(at)?.metrics().last_applied.map(|id| id.index)
}

/// Returns the number of snapshots that members have installed.
fn installed_snapshots(mesh: &SimulatedMesh) -> usize {
    mesh.checker.trace().iter().filter(|line| line.contains("installed a snapshot")).count()
}

/// Cuts the last cluster off, publishes statements, and connects it again by a slow link. Returns the number of snapshots
/// that it installs until it has everything.
async fn catch_up_after(mesh: &SimulatedMesh, count: u64) -> usize {
    join(mesh, &[1, 2]).await;
    wait_until("all members vote", Duration::from_secs(30), || faults::is_stable(mesh)).await;
    for other in [0, 1] {
        mesh.network.cut(mesh.name(other), mesh.name(2));
    }
    publish(mesh, count).await;
    let term = first(mesh).metrics().current_term;
    let installed = installed_snapshots(mesh);
    for other in [0, 1] {
        mesh.network.set_bandwidth(mesh.name(other), mesh.name(2), LINK);
    }
    mesh.network.heal();
    let has_all = || applied(mesh, 2) == applied(mesh, 0);
    wait_until("the member has caught up", Duration::from_secs(15), has_all).await;
    assert_eq!(first(mesh).metrics().current_term, term, "the leader stays the leader");
    assert!(mesh.network.longest_wait() < MAX_WAIT, "a message waited for {:?}", mesh.network.longest_wait());
    installed_snapshots(mesh) - installed
}

#[test]
fn a_member_that_missed_5000_statements_gets_them_from_the_log() {
    simulate(PRODUCTION, |mesh| async move {
        mesh.bootstrap().await;
        assert_eq!(catch_up_after(&mesh, 5000).await, 0);
    });
}

#[test]
fn a_member_that_missed_more_than_the_log_has_gets_a_snapshot() {
    simulate(RaftSettings { snapshot_interval: 2, kept_entries: 1, ..PRODUCTION }, |mesh| async move {
        mesh.bootstrap().await;
        assert!(catch_up_after(&mesh, 3000).await > 0);
    });
}

#[test]
fn writes_do_not_wait_for_new_members_that_have_no_log_yet() {
    simulate(PRODUCTION, |mesh| async move {
        mesh.bootstrap().await;
        publish(&mesh, 2000).await;
        for at in [1, 2] {
            mesh.network.set_bandwidth(mesh.name(0), mesh.name(at), LINK);
        }
        let joining = Arc::clone(&mesh);
        spawn(async move { join(&joining, &[1, 2]).await });
        let member = first(&mesh);
        let start = now();
        let mut number = 2000;
        while !(mesh.member(2).is_some() && faults::is_stable(&mesh)) {
            assert!(now() - start < Duration::from_secs(60), "the new members do not vote");
            let written_at = now();
            member.write(&fixtures::statements(&[export(&mesh, number)])).await.expect("there is a quorum");
            assert!(now() - written_at < Duration::from_secs(1), "a write took {:?}", now() - written_at);
            number += 1;
            sleep_ms(300).await;
        }
        assert_eq!(member.metrics().membership_config.membership().voter_ids().count(), 3);
    });
}
