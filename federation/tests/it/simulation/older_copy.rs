//! A member continues with an older copy of its files, such as a backup. No acknowledged write is lost, whether the
//! others run meanwhile or not.

use std::{sync::Arc, time::Duration};

use openraft::rt::AsyncRuntime;
use openraft_rt_sim::SimRuntime;

use crate::simulation::{
    bug::Bug,
    checker::TraceEvent,
    context::FREQUENT_SNAPSHOTS,
    disk::Copy,
    faults,
    fixtures::{self, JoinToken},
    mesh::SimulatedMesh,
    types::{now, sleep_ms},
};

const LIMIT: Duration = Duration::from_secs(30);

/// Runs a test with a mesh of three voters, and returns the name of the violated invariant.
fn simulate<F: Future<Output = ()>>(
    bug: Option<Bug>,
    test: impl FnOnce(Arc<SimulatedMesh>) -> F,
) -> Option<&'static str> {
    fastrand::seed(1);
    let mesh = SimulatedMesh::new(1, 3, bug, FREQUENT_SNAPSHOTS);
    SimRuntime::with_seed(1).block_on(async {
        mesh.bootstrap().await;
        for at in [1, 2] {
            while !mesh.join_cluster(at, 0, false).await {
                sleep_ms(50).await;
            }
        }
        wait_until("all members vote", || faults::is_stable(&mesh)).await;
        test(Arc::clone(&mesh)).await;
    });
    mesh.checker.violation().map(|violation| {
        println!("{}: {}", violation.invariant, violation.reason);
        violation.invariant
    })
}

async fn wait_until(description: &str, condition: impl Fn() -> bool) {
    let start = now();
    while !condition() {
        assert!(now() - start < LIMIT, "not within {LIMIT:?}: {description}");
        sleep_ms(20).await;
    }
}

/// Writes a join token to the log. Returns false without a quorum.
async fn issue_token(mesh: &SimulatedMesh, issuer: usize, id: &str) -> bool {
    let Some(member) = mesh.member(issuer) else { return false };
    let id = id.to_owned();
    let issuer = member.cluster().to_owned();
    let token = JoinToken { id, cluster: "ap-south".into(), issuer, secret: vec![] };
    member.write(&fixtures::token(&token, &member.key)).await.is_ok()
}

fn has_token(mesh: &SimulatedMesh, at: usize, id: &str) -> bool {
    mesh.member(at).is_some_and(|member| member.state_machine.with_state(|state| state.token(id).is_some()))
}

fn is_excluded(mesh: &SimulatedMesh, at: usize) -> bool {
    mesh.member(at).is_some_and(|member| member.sessions.check.local_exclusion().is_some())
}

fn restore(mesh: &SimulatedMesh, at: usize, copy: &Copy) {
    mesh.checker.record(&TraceEvent::CopyRestored { cluster: mesh.name(at) });
    mesh.clusters[at].context.disk.restore(copy);
}

async fn start(mesh: &SimulatedMesh, clusters: &[usize]) {
    for at in clusters {
        mesh.start_member(*at).await.expect("the files are not damaged");
    }
}

#[test]
fn a_copy_is_excluded_while_the_others_run_and_its_cluster_joins_again() {
    let violation = simulate(None, |mesh| async move {
        let copy = mesh.clusters[1].context.disk.copy();
        assert!(issue_token(&mesh, 0, "first").await);
        sleep_ms(1000).await;
        restore(&mesh, 1, &copy);
        start(&mesh, &[1]).await;
        wait_until("it excludes itself", || is_excluded(&mesh, 1)).await;
        let knows = |at: usize| mesh.member(at).is_some_and(|member| member.sessions.exclusion(mesh.name(1)).is_some());
        wait_until("the others know", || knows(0) && knows(2)).await;
        assert!(issue_token(&mesh, 2, "second").await, "the others have a quorum");

        mesh.clusters[1].context.disk.cut();
        start(&mesh, &[1]).await;
        assert!(is_excluded(&mesh, 1), "another start changes nothing");
        mesh.reinstall(1, false).await;
        wait_until("it has everything", || has_token(&mesh, 1, "second")).await;
        wait_until("all members vote", || faults::is_stable(&mesh)).await;
    });
    assert_eq!(violation, None);
}

/// The second member acknowledges a write while the third one is away. Then all stop, and the second one continues with
/// a copy from before.
async fn forget_a_write(mesh: Arc<SimulatedMesh>) {
    let cut = |clusters: &[usize]| clusters.iter().for_each(|at| mesh.clusters[*at].context.disk.cut());
    let copy = mesh.clusters[1].context.disk.copy();
    cut(&[1]);
    start(&mesh, &[1]).await;
    wait_until("all members run", || faults::is_stable(&mesh)).await;
    sleep_ms(1000).await;
    cut(&[2]);
    while !issue_token(&mesh, 0, "acknowledged").await {
        sleep_ms(100).await;
    }
    cut(&[0, 1]);
    restore(&mesh, 1, &copy);
    start(&mesh, &[1, 2]).await;
    wait_until("it is noticed", || is_excluded(&mesh, 1) || mesh.checker.violation().is_some()).await;
    if mesh.checker.violation().is_some() {
        return;
    }
    assert!(!issue_token(&mesh, 2, "other").await, "one member of three is no majority");
    start(&mesh, &[0]).await;
    wait_until("the third member has the write", || has_token(&mesh, 2, "acknowledged")).await;
}

#[test]
fn a_copy_forms_no_majority_without_the_member_that_has_the_last_write() {
    assert_eq!(simulate(None, forget_a_write), None);
}

#[test]
fn a_copy_that_takes_part_is_detected() {
    let violation = simulate(Some(Bug::OlderCopyAccepted), forget_a_write);
    assert!(matches!(violation, Some("one_entry_per_index" | "committed_writes_survive")), "{violation:?}");
}
