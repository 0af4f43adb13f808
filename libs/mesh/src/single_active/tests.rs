//! Single switchovers in the mesh of the simulation.

use super::{
    Access, Command, Gate, Refusal,
    simulation::{Mesh, name},
};
use crate::statement::single_active::Record;

/// Returns the clusters that accept writes after a command.
fn after(mesh: &mut Mesh, at: usize, command: &Command) -> Vec<usize> {
    mesh.command(at, command).unwrap();
    mesh.settle();
    mesh.writers()
}

#[test]
fn a_switchover_excludes_a_second_one_and_can_be_taken_back() {
    let mut mesh = Mesh::new(1);
    mesh.command(0, &Command::Begin(name(1))).unwrap();
    assert_eq!(mesh.command(0, &Command::Abort), Err(Refusal::Unstored));
    mesh.store(0);
    assert!(matches!(mesh.command(0, &Command::Begin(name(2))), Err(Refusal::Outdated(_))));
    assert_eq!(after(&mut mesh, 0, &Command::Abort), [0]);
    assert!(after(&mut mesh, 0, &Command::Begin(name(1))).is_empty());
    assert_eq!(after(&mut mesh, 1, &Command::Abort), [0]);
}

#[test]
fn a_forced_switchover_closes_the_lost_cluster_when_it_returns() {
    let mut mesh = Mesh::new(1);
    mesh.clusters[0].is_cut = true;
    mesh.clusters[2].is_cut = true;
    for command in [Command::Begin(name(2)), Command::Abort].iter().cycle().take(6) {
        after(&mut mesh, 0, command);
    }
    after(&mut mesh, 1, &Command::Force);
    assert_eq!(after(&mut mesh, 1, &Command::Release), [0, 1]);
    mesh.clusters[0].is_cut = false;
    mesh.settle();
    assert_eq!(mesh.writers(), [1]);
}

#[test]
fn the_active_cluster_survives_restarts_without_the_federation() {
    let mut mesh = Mesh::new(1);
    mesh.clusters[0].is_cut = true;
    mesh.restart(0, Record::initial(name(0)));
    mesh.clusters[0].gates[0] = Gate::default();
    mesh.settle();
    assert_eq!(mesh.clusters[0].gates.map(|gate| gate.access()), [Access::Open; 2]);
}

#[test]
fn the_active_cluster_opens_alone_after_all_its_processes_have_restarted() {
    let mut mesh = Mesh::new(1);
    after(&mut mesh, 0, &Command::Begin(name(1)));
    after(&mut mesh, 1, &Command::Release);
    for (at, access) in [(0, Access::Closed), (1, Access::Open)] {
        mesh.clusters[at].is_cut = true;
        mesh.clusters[at].gates = Default::default();
        mesh.restart(at, Record::initial(name(0)));
        mesh.settle();
        assert_ne!(mesh.clusters[at].gates[0].access(), Access::Open, "it may have missed a forced switchover");
        mesh.clusters[at].around.has_waited = true;
        mesh.settle();
        assert_eq!(mesh.clusters[at].gates[0].access(), access);
    }
}

#[test]
fn a_handover_that_was_not_stored_cannot_be_taken_back() {
    let mut mesh = Mesh::new(1);
    mesh.command(0, &Command::Begin(name(1))).unwrap();
    let closing = mesh.clusters[0].control.record().clone();
    mesh.settle();
    mesh.clusters[0].is_cut = true;
    mesh.clusters[0].store = closing;
    mesh.restart(0, Record::initial(name(0)));
    mesh.clusters[0].around.has_waited = true;
    mesh.settle();
    assert_eq!(mesh.command(0, &Command::Abort), Err(Refusal::Unconfirmed));
}

#[test]
fn a_switchover_to_a_cluster_that_does_not_hear_of_it_can_be_taken_back() {
    let mut mesh = Mesh::new(1);
    mesh.clusters[1].is_cut = true;
    assert!(after(&mut mesh, 0, &Command::Begin(name(1))).is_empty());
    assert_eq!(after(&mut mesh, 0, &Command::Abort), [0]);
}

#[test]
fn only_a_single_ready_cluster_takes_over() {
    let mut mesh = Mesh::new(1);
    for (ready, active) in [(vec![0, 1], 0), (vec![], 0), (vec![1, 2], 0), (vec![1], 1), (vec![0, 1], 1)] {
        for cluster in &mut mesh.clusters {
            cluster.around.ready = ready.iter().copied().map(name).collect();
        }
        mesh.settle();
        assert_eq!(mesh.writers(), [active], "{ready:?}");
    }
}
