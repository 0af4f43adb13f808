//! Members that are 600 ms and more apart, which is several heartbeat intervals. They replicate as learners and as voters,
//! keep their leader, and replace a dead one.

use std::time::Duration;

use isthmus_federation::state::Command;

use crate::simulation::{
    context::{FREQUENT_SNAPSHOTS, RaftSettings},
    faults, fixtures,
    mesh::SimulatedMesh,
    network::Bandwidth,
    slow_link::{PRODUCTION, applied, export, join, simulate, wait_until},
    types::sleep_ms,
};

/// The timing of `isthmus up` and that of production, each with round trips in milliseconds.
const CASES: [(RaftSettings, u64); 4] =
    [(FREQUENT_SNAPSHOTS, 600), (FREQUENT_SNAPSHOTS, 1200), (PRODUCTION, 600), (PRODUCTION, 2000)];
const LIMIT: Duration = Duration::from_secs(60);

fn set_round_trip(mesh: &SimulatedMesh, pairs: &[[usize; 2]], round_trip_ms: u64) {
    let link = Bandwidth { bytes_per_second: 2_500_000, delay: Duration::from_millis(round_trip_ms / 2) };
    for [one, other] in pairs {
        mesh.network.set_bandwidth(mesh.name(*one), mesh.name(*other), link);
    }
}

fn term(mesh: &SimulatedMesh, at: usize) -> u64 {
    mesh.member(at).expect("it is up").metrics().current_term
}

/// Lets each of the members write after a pause in which only heartbeats keep the leader's lease. No write may fail, all
/// members get all writes, and no election takes place.
async fn assert_steady(mesh: &SimulatedMesh, members: &[usize], statements: &[Command]) {
    let first_term = term(mesh, members[0]);
    for (at, command) in members.iter().cycle().zip(statements) {
        sleep_ms(10_000).await;
        let written = mesh.member(*at).expect("it is up").write(command).await;
        assert_eq!(
            written,
            Ok(()),
            "at a round trip of {:?}",
            mesh.network.round_trip(mesh.name(members[0]), mesh.name(members[1]))
        );
    }
    let leader = mesh.leader().expect("there is a leader");
    let have_all = || members.iter().all(|at| applied(mesh, *at) == applied(mesh, leader));
    wait_until("all members have all writes", LIMIT, have_all).await;
    assert!(members.iter().all(|at| term(mesh, *at) == first_term), "there was an election");
}

fn writes(mesh: &SimulatedMesh) -> Vec<Command> {
    (0..3).map(|number| fixtures::statements(&[export(mesh, number)])).collect()
}

#[test]
fn a_distant_learner_replicates_and_writes() {
    for (settings, round_trip_ms) in CASES {
        simulate(settings, |mesh| async move {
            set_round_trip(&mesh, &[[0, 1]], round_trip_ms);
            mesh.bootstrap().await;
            join(&mesh, &[1]).await;
            assert_steady(&mesh, &[0, 1], &writes(&mesh)).await;
        });
    }
}

#[test]
fn voters_keep_their_leader_when_all_round_trips_jump() {
    for (settings, round_trip_ms) in CASES {
        simulate(settings, |mesh| async move {
            mesh.bootstrap().await;
            join(&mesh, &[1, 2]).await;
            wait_until("all members vote", LIMIT, || faults::is_stable(&mesh)).await;
            set_round_trip(&mesh, &[[0, 1], [0, 2], [1, 2]], round_trip_ms);
            assert_steady(&mesh, &[0, 1, 2], &writes(&mesh)).await;
        });
    }
}

#[test]
fn distant_members_become_voters_and_replace_a_dead_leader_in_few_terms() {
    for (settings, round_trip_ms) in CASES {
        simulate(settings, |mesh| async move {
            set_round_trip(&mesh, &[[0, 1], [0, 2], [1, 2]], round_trip_ms);
            mesh.bootstrap().await;
            join(&mesh, &[1, 2]).await;
            wait_until("all members vote", LIMIT, || faults::is_stable(&mesh)).await;
            sleep_ms(10_000).await;
            let statements = writes(&mesh);
            let first_term = term(&mesh, 0);
            mesh.clusters[0].context.disk.cut();
            wait_until("another member leads", LIMIT, || mesh.leader().is_some()).await;
            let elections = term(&mesh, 1) - first_term;
            assert!(elections <= 3, "{elections} elections at {round_trip_ms} ms");
            assert_steady(&mesh, &[1, 2], &statements).await;
        });
    }
}
