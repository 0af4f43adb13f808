//! Injects faults: cut links, power cuts, a bad network, wiped disks and ejections.

use std::sync::Arc;

use isthmus_federation::voters;

use crate::simulation::{
    checker::TraceEvent,
    fixtures,
    mesh::SimulatedMesh,
    network::{Conditions, HEALTHY},
    types::sleep_ms,
};

/// The faults of a run.
#[derive(Clone, Copy, Debug)]
pub struct Faults {
    /// The longest pause between two faults, in milliseconds.
    pub max_pause_ms: u64,
    /// True if clusters may be wiped and ejected.
    pub reinstalls: bool,
}

/// Injects one fault after the other until the phase with faults ends.
pub async fn inject(mesh: Arc<SimulatedMesh>, faults: Faults) {
    while mesh.is_running() && !mesh.is_healed() {
        sleep_ms(50 + mesh.random_below(faults.max_pause_ms)).await;
        match mesh.random_below(20) {
            0..=4 => cut_power(&mesh),
            5..=6 => partition(&mesh),
            7..=8 => cut_one_direction(&mesh),
            9..=10 => isolate_leader(&mesh),
            11..=12 => degrade_network(&mesh),
            13 => elect(&mesh).await,
            14..=15 if faults.reinstalls => reinstall(&mesh).await,
            16 if faults.reinstalls => eject(&mesh).await,
            17 if faults.reinstalls => restore_copy(&mesh).await,
            _ => {
                mesh.network.heal();
                mesh.network.set_conditions(HEALTHY);
                mesh.checker.log("all links work again");
            }
        }
    }
}

fn any_cluster(mesh: &SimulatedMesh) -> usize {
    mesh.random_below(mesh.clusters.len() as u64) as usize
}

fn cut_power(mesh: &SimulatedMesh) {
    let at = match mesh.leader() {
        Some(leader) if mesh.random_below(3) == 0 => leader,
        _ => any_cluster(mesh),
    };
    let disk = &mesh.clusters[at].context.disk;
    if mesh.random_below(2) == 0 {
        disk.cut();
    } else {
        disk.cut_after(mesh.random_below(4) as u32);
    }
}

fn partition(mesh: &SimulatedMesh) {
    let side = mesh.random_below(1 << mesh.clusters.len());
    for from in 0..mesh.clusters.len() {
        for to in 0..mesh.clusters.len() {
            if side >> from & 1 != side >> to & 1 {
                mesh.network.cut(mesh.name(from), mesh.name(to));
            }
        }
    }
    mesh.checker.log(&format!("partition by {side:b}"));
}

fn cut_one_direction(mesh: &SimulatedMesh) {
    let from = any_cluster(mesh);
    let to = any_cluster(mesh);
    mesh.network.cut(mesh.name(from), mesh.name(to));
    mesh.checker.log(&format!("messages from {} to {} are lost", mesh.name(from), mesh.name(to)));
}

fn isolate_leader(mesh: &SimulatedMesh) {
    let Some(leader) = mesh.leader() else { return };
    for other in (0..mesh.clusters.len()).filter(|other| *other != leader) {
        mesh.network.cut(mesh.name(leader), mesh.name(other));
        mesh.network.cut(mesh.name(other), mesh.name(leader));
    }
    mesh.checker.log(&format!("the leader, {}, is isolated", mesh.name(leader)));
}

fn degrade_network(mesh: &SimulatedMesh) {
    let conditions = Conditions {
        lost_per_mille: mesh.random_below(300) as u32,
        duplicated_per_mille: mesh.random_below(200) as u32,
        max_delay_ms: 20 + mesh.random_below(400),
    };
    mesh.network.set_conditions(conditions);
    mesh.checker.log(&format!("{conditions:?}"));
}

async fn elect(mesh: &SimulatedMesh) {
    if let Some(member) = mesh.member(any_cluster(mesh)) {
        let _ = member.raft().trigger().elect(false).await;
    }
}

/// Reinstalls a cluster only if the others have a quorum, because the wiped disk may have voted.
async fn reinstall(mesh: &SimulatedMesh) {
    let at = any_cluster(mesh);
    let members = mesh.active_clusters();
    if at == 0 || members.len() < 3 || !members.contains(&at) || !is_stable(mesh) {
        return;
    }
    let race = mesh.random_below(2) == 0;
    mesh.reinstall(at, race).await;
    wait_until_stable(mesh).await;
}

/// Replaces the files of a member by a copy from before its last start. It must not take part with them, and joins again
/// with an empty disk.
async fn restore_copy(mesh: &SimulatedMesh) {
    let at = any_cluster(mesh);
    if at == 0 || mesh.active_clusters().len() < 3 || mesh.is_ejected(at) || !is_stable(mesh) {
        return;
    }
    let disk = &mesh.clusters[at].context.disk;
    let copy = disk.copy();
    disk.cut();
    if !wait_until_stable(mesh).await {
        return;
    }
    mesh.checker.record(&TraceEvent::CopyRestored { cluster: mesh.name(at) });
    disk.restore(&copy);
    for _ in 0..100 {
        sleep_ms(50).await;
        if mesh.member(at).is_some_and(|member| member.sessions.exclusion(member.cluster()).is_some()) {
            mesh.reinstall(at, false).await;
            break;
        }
    }
    wait_until_stable(mesh).await;
}

async fn wait_until_stable(mesh: &SimulatedMesh) -> bool {
    for _ in 0..400 {
        if is_stable(mesh) || !mesh.is_running() {
            return mesh.is_running();
        }
        sleep_ms(50).await;
    }
    false
}

async fn eject(mesh: &SimulatedMesh) {
    let at = any_cluster(mesh);
    let Some(operator) = mesh.member(0) else { return };
    if at == 0 || mesh.active_clusters().len() < 4 || mesh.is_ejected(at) || !is_stable(mesh) {
        return;
    }
    let Some(record) = operator.store.members().into_iter().find(|record| record.cluster == mesh.name(at)) else {
        return;
    };
    mesh.checker.record(&TraceEvent::EjectionStarted { cluster: mesh.name(at) });
    mesh.set_ejected(at);
    // Without a response the command may be committed or not. The operator repeats it until it gets one.
    while mesh.is_running()
        && operator.write(&fixtures::eject(&record, operator.cluster(), &operator.key)).await.is_err()
    {
        sleep_ms(200).await;
    }
}

const CONNECTED: voters::Connectivity = voters::Connectivity {
    reachable: true,
    silent_for: std::time::Duration::ZERO,
    dialable: true,
    caught_up: true,
    declines: false,
};

/// Returns true if every member is up and the Raft membership needs no change.
pub fn is_stable(mesh: &SimulatedMesh) -> bool {
    let Some(leader) = mesh.leader().and_then(|at| mesh.member(at)) else { return false };
    let members = leader.store.members().into_iter().filter(|record| !record.ejected);
    let desired = members.map(|record| (record.raft_id, isthmus_federation::raft::Node { cluster: record.cluster }));
    let metrics = leader.metrics();
    let all_up = mesh.active_clusters().into_iter().all(|at| mesh.member(at).is_some());
    let membership = metrics.membership_config.membership();
    all_up
        && membership.get_joint_config().len() == 1
        && metrics.last_applied.map(|id| id.index) == metrics.last_log_index
        && voters::next_step(membership, metrics.id, &desired.collect(), |_, _| CONNECTED).is_none()
}
