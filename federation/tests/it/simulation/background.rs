//! The background tasks of a simulated member: it writes statements to the log in batches, and as the leader it keeps
//! the Raft membership up to date.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use isthmus_federation::{
    batch,
    raft::Node,
    voters::{self, Connectivity, Step, catch_up::CatchUp},
};
use openraft::ChangeMembers;

use crate::simulation::{
    fixtures,
    member::Member,
    network::Endpoint,
    sessions::{dial_members, share_log_state},
    types::{self, now, sleep_ms},
};

/// Starts the background tasks.
pub fn spawn(member: &Arc<Member>) {
    types::spawn(propose_batches(Arc::clone(member)));
    types::spawn(reconcile_membership(Arc::clone(member)));
    types::spawn(dial_members(Arc::clone(member)));
    types::spawn(share_log_state(Arc::clone(member)));
}

async fn propose_batches(member: Arc<Member>) {
    while member.is_up() {
        sleep_ms(200).await;
        let batch = batch::next(member.pending_statements.lock().statements());
        if !batch.is_empty() && member.has_due_statements() && member.write(&fixtures::statements(&batch)).await.is_ok()
        {
            for statement in &batch {
                member.pending_statements.lock().remove(statement);
            }
        }
    }
    // After a power cut the rest of the process has to end too.
    let _ = member.raft().shutdown().await;
}

async fn reconcile_membership(member: Arc<Member>) {
    let mut catch_up = CatchUp::default();
    while member.is_up() {
        sleep_ms(200).await;
        let caught_up = catch_up.observe(now(), &member.metrics());
        if !member.raft().is_leader() || member.sessions.exclusion(member.cluster()).is_some() {
            continue;
        }
        let members = member.store.members().into_iter().filter(|record| !record.ejected);
        let desired: BTreeMap<u64, Node> =
            members.map(|record| (record.raft_id, Node { cluster: record.cluster })).collect();
        if !desired.is_empty() {
            apply_next_step(&member, &desired, &caught_up).await;
        }
    }
}

async fn apply_next_step(member: &Member, desired: &BTreeMap<u64, Node>, caught_up: &BTreeSet<u64>) {
    let raft = member.raft();
    let metrics = member.metrics();
    let connectivity = |id, node: &Node| Connectivity {
        declines: false,
        reachable: node.cluster == member.cluster()
            || member.context.network.is_connected(member.cluster(), &node.cluster)
                && member.sessions.exclusion(&node.cluster).is_none(),
        // A run is shorter than the ten minutes after which this would matter.
        silent_for: Duration::ZERO,
        dialable: true,
        caught_up: caught_up.contains(&id),
    };
    let step = voters::next_step(metrics.membership_config.membership(), metrics.id, desired, connectivity);
    if let Some(step) = &step {
        member.context.checker.log(&format!("{} changes the membership: {step:?}", member.cluster()));
    }
    let _ = match step {
        Some(Step::AddLearner(id, node)) => raft.add_learner(id, node, false).await,
        Some(Step::ChangeVoters(voters)) => raft.change_membership(voters, true).await,
        Some(Step::RemoveMembers(removed)) => raft.change_membership(ChangeMembers::RemoveNodes(removed), false).await,
        None => return,
    };
}
