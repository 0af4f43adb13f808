//! The leader keeps the Raft membership equal to the members of the mesh, with the right number of voters.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use isthmus_wire::federation::MemberRecord;
use openraft::ChangeMembers;
use tokio::time::Instant;

use super::{Member, compaction::prepare_snapshot_for_learner, intervals::POLL_INTERVAL, raft_metrics};
use crate::{
    raft::{Node, Raft},
    voters::{self, Connectivity, Step, catch_up::CatchUp},
};

/// For each cluster, the time when it last had a session, or when it was first seen without one.
type LastConnected = BTreeMap<String, Instant>;

fn update_last_connected(member: &Member, last_connected: &mut LastConnected) {
    let now = Instant::now();
    for cluster in member.store.clusters() {
        let last = last_connected.entry(cluster.clone()).or_insert(now);
        if member.replicates_with(&cluster) {
            *last = now;
        }
    }
}

/// Changes the Raft membership step by step while this member is the leader.
pub(super) async fn reconcile_membership(member: Arc<Member>) {
    let mut last_connected = LastConnected::new();
    let mut catch_up = CatchUp::default();
    let start = Instant::now();
    while member.drain.unless_draining(tokio::time::sleep(POLL_INTERVAL)).await.is_some() {
        update_last_connected(&member, &mut last_connected);
        let Some(raft) = member.raft() else { continue };
        let caught_up = catch_up.observe(start.elapsed(), &raft_metrics(raft));
        if !raft.is_leader() || member.local_exclusion().is_some() {
            continue;
        }
        resume_replication(raft, &member).await;
        let first_id = member.generation().first_raft_id;
        let members = member.store.members().into_iter();
        let members = members.filter(|record| !record.ejected && record.raft_id >= first_id);
        let desired: BTreeMap<u64, Node> =
            members.map(|record| (record.raft_id, Node { cluster: record.cluster })).collect();
        if desired.is_empty() {
            continue;
        }
        if let Err(error) = apply_next_step(raft, &desired, &member, &last_connected, &caught_up).await {
            tracing::debug!(error, "the Raft membership is not changed yet");
        }
    }
}

/// Ends the long pause in the replication to learners that had no session and have one now.
async fn resume_replication(raft: &Raft, member: &Member) {
    let config = Arc::clone(&raft_metrics(raft).membership_config);
    let connected: Vec<u64> = config
        .membership()
        .nodes()
        .filter_map(|(id, node)| member.replicates_with(&node.cluster).then_some(*id))
        .collect();
    // An empty list would mean all members.
    if !connected.is_empty() {
        // It fails only if Raft has stopped, which ends the member.
        let _ = raft.trigger().reset_backoff(connected).await;
    }
}

async fn apply_next_step(
    raft: &Raft,
    desired: &BTreeMap<u64, Node>,
    member: &Member,
    last_connected: &LastConnected,
    caught_up: &BTreeSet<u64>,
) -> Result<(), String> {
    let _guard = member.membership_lock.lock().await;
    let metrics = raft_metrics(raft);
    let records = member.store.members();
    let has_address = |cluster: &str| {
        let in_record = |record: &MemberRecord| record.cluster == cluster && !record.addresses.is_empty();
        !member.store.gateway_addresses(cluster).gateways.is_empty() || records.iter().any(in_record)
    };
    let any_accepts =
        desired.values().any(|node| !member.store.declines_vote(&node.cluster) && !member.is_leaving(&node.cluster));
    let connectivity = |id, node: &Node| Connectivity {
        reachable: node.cluster == member.cluster() || member.replicates_with(&node.cluster),
        silent_for: last_connected.get(&node.cluster).map_or(Duration::ZERO, Instant::elapsed),
        dialable: has_address(&node.cluster),
        caught_up: caught_up.contains(&id),
        // If no member accepts a vote, those that stay have to take it.
        declines: member.is_leaving(&node.cluster) || any_accepts && member.store.declines_vote(&node.cluster),
    };
    let changed = match voters::next_step(metrics.membership_config.membership(), metrics.id, desired, connectivity) {
        Some(Step::AddLearner(id, node)) => {
            tracing::info!(cluster = node.cluster, id, "adding a Raft learner");
            prepare_snapshot_for_learner(member).await;
            raft.add_learner(id, node, false).await
        }
        Some(Step::ChangeVoters(voters)) => {
            tracing::info!(?voters, "changing the Raft voters");
            raft.change_membership(voters, true).await
        }
        Some(Step::RemoveMembers(removed)) => raft.change_membership(ChangeMembers::RemoveNodes(removed), false).await,
        None => return Ok(()),
    };
    changed.map(drop).map_err(|error| error.to_string())
}
