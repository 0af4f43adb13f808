//! Repair between simulated members: of statements, and of changes of the membership that are ahead of the log.
//!
//! A round reads the store of a connected peer directly, so it is never interrupted. `state::repair` tests the pages.

use std::sync::Arc;

use isthmus_federation::{
    repair::{self, Ahead, Pull},
    state::Command,
};

use crate::simulation::{
    member::Member,
    mesh::SimulatedMesh,
    network::Endpoint,
    types::{now, sleep_ms},
};

/// Lets each run of a cluster's member compare with a random peer a few times a second.
pub async fn run(mesh: Arc<SimulatedMesh>, at: usize) {
    while mesh.is_running() {
        sleep_ms(100).await;
        if let Some(member) = mesh.member(at) {
            repair_while_up(&mesh, &member).await;
        }
    }
}

async fn repair_while_up(mesh: &SimulatedMesh, member: &Member) {
    let mut ahead = Ahead::default();
    let mut pulls: Vec<_> = mesh.clusters.iter().map(|_| Pull::default()).collect();
    while mesh.is_running() && member.is_up() {
        let other = mesh.random_below(pulls.len() as u64) as usize;
        match mesh.member(other).filter(|peer| mesh.network.is_connected(member.cluster(), peer.cluster())) {
            Some(peer) => {
                merge_changes(member, &mut ahead, Some(&peer));
                fetch_statements(member, &mut pulls[other], &peer);
            }
            None => merge_changes(member, &mut ahead, None),
        }
        sleep_ms(300).await;
    }
}

fn merge_changes(member: &Member, ahead: &mut Ahead, peer: Option<&Member>) {
    let log = member.state_machine.with_state(Clone::clone);
    let changes_of = |peer: &Member| -> Vec<Command> {
        let known = log.membership_history().len();
        peer.state_machine.with_state(|state| state.membership_history().iter().skip(known).cloned().collect())
    };
    let records = ahead.merge(&log, peer.map(changes_of).unwrap_or_default(), peer.map(Member::cluster));
    member.store.set_members_ahead(&log, records);
}

fn fetch_statements(member: &Member, pull: &mut Pull, peer: &Member) {
    pull.begin();
    while let Some(request) = pull.next_request(&member.store, |_| true) {
        for statement in pull.handle_response(&member.store, repair::answer(&peer.store, &request), now()) {
            member.store.ingest(&statement);
        }
    }
}
