//! The background tasks of a member. They run from its start until the drain.

use std::{sync::Arc, time::Duration};

use futures_util::FutureExt;
use isthmus_wire::federation::SignedStatement;
use prost::Message;
use tokio::{sync::mpsc, time::Instant};

use super::{
    Member,
    ahead::settle_changes_ahead,
    compaction::compact_log,
    departure::eject_leaving_members,
    details::refresh_details,
    dial::dial_members,
    exclusion::share_log_state,
    intervals::{POLL_INTERVAL, STATUS_INTERVAL},
    pruning::prune_history,
    raft_membership::reconcile_membership,
    repair::repair_with_peers,
    standing::watch_standing,
    summaries::share_summaries,
    takeover::advance_takeover,
};
use crate::{
    batch,
    config::BATCH_INTERVAL,
    raft::state_machine::StateEvent,
    state::{Blob, Command},
};

/// Control publishes a heartbeat every second. After this time without one, other members need another sign of life.
const HEARTBEAT_OVERDUE: Duration = Duration::from_millis(1100);

pub(super) fn spawn(member: &Arc<Member>, events: mpsc::UnboundedReceiver<StateEvent>) {
    // Tokio's code for a task is compiled once for each type of future, so all of these get one type.
    let tasks = [
        handle_state_events(Arc::clone(member), events).boxed(),
        propose_batches(Arc::clone(member)).boxed(),
        compact_log(Arc::clone(member)).boxed(),
        dial_members(Arc::clone(member)).boxed(),
        repair_with_peers(Arc::clone(member)).boxed(),
        settle_changes_ahead(Arc::clone(member)).boxed(),
        reconcile_membership(Arc::clone(member)).boxed(),
        send_status(Arc::clone(member)).boxed(),
        send_reachability(Arc::clone(member)).boxed(),
        propose_local_ejections(Arc::clone(member)).boxed(),
        advance_takeover(Arc::clone(member)).boxed(),
        watch_standing(Arc::clone(member)).boxed(),
        eject_leaving_members(Arc::clone(member)).boxed(),
        prune_history(Arc::clone(member)).boxed(),
        share_log_state(Arc::clone(member)).boxed(),
        share_summaries(Arc::clone(member)).boxed(),
        refresh_details(Arc::clone(member)).boxed(),
    ];
    for task in tasks {
        tokio::spawn(task);
    }
}

async fn handle_state_events(member: Arc<Member>, mut events: mpsc::UnboundedReceiver<StateEvent>) {
    while let Some(Some(event)) = member.drain.unless_draining(events.recv()).await {
        member.handle_state_event(event);
    }
}

async fn propose_local_ejections(member: Arc<Member>) {
    while member.drain.unless_draining(tokio::time::sleep(POLL_INTERVAL)).await.is_some() {
        member.propose_local_ejections().await;
    }
}

/// Writes published statements to the log in batches. Those that cannot be written stay for the next batch.
async fn propose_batches(member: Arc<Member>) {
    while member.drain.unless_draining(tokio::time::sleep(BATCH_INTERVAL)).await.is_some() {
        if member.has_due_statements() {
            while !member.drain.is_draining() && propose_batch(&member).await {}
        }
    }
}

/// Returns true if a batch was written that had no room for all waiting statements.
async fn propose_batch(member: &Member) -> bool {
    let waiting = member.pending_statements.lock().statements().len();
    let batch = batch::next(member.pending_statements.lock().statements());
    // Statements that were published meanwhile wait for their turn, or a busy cluster would write without a pause.
    write_batch(member, &batch).await && batch.len() < waiting
}

/// Returns true if the batch has statements and is committed.
async fn write_batch(member: &Member, batch: &[SignedStatement]) -> bool {
    // A batch that got into the log before the entry that starts the mesh would be skipped: it is from no member.
    if batch.is_empty() || member.with_state(|state| state.mesh().is_empty()).unwrap_or(true) {
        return false;
    }
    let statements = batch.iter().map(|statement| Blob(statement.encode_to_vec())).collect();
    if let Err(refusal) = member.write(Command::Statements { statements }).await {
        tracing::debug!(%refusal, count = batch.len(), "statements are not committed yet");
        return false;
    }
    for statement in batch {
        member.pending_statements.lock().remove(statement);
    }
    true
}

/// Tells other members from which clusters this one receives, whenever that changes. They also get a sign of life every
/// second while the local control sends no heartbeats.
async fn send_reachability(member: Arc<Member>) {
    let mut clusters: Arc<[String]> = Arc::default();
    let mut signalled_at = Instant::now();
    while member.drain.unless_draining(tokio::time::sleep(POLL_INTERVAL)).await.is_some() {
        let live = member.sessions.live_clusters();
        if *clusters != *live {
            clusters = live.into();
        }
        let has_heartbeats = member.last_heartbeat.lock().is_some_and(|sent| sent.elapsed() < HEARTBEAT_OVERDUE);
        let needs_sign_of_life = !has_heartbeats && signalled_at.elapsed() >= STATUS_INTERVAL;
        if needs_sign_of_life {
            signalled_at = Instant::now();
        }
        member.sessions.send_reachability(&clusters, needs_sign_of_life);
    }
}

async fn send_status(member: Arc<Member>) {
    while member.drain.unless_draining(tokio::time::sleep(STATUS_INTERVAL)).await.is_some() {
        member.store.send_status(member.status());
        member.sessions.send_pings();
    }
}
