//! The background tasks of a member. They run from its start until the drain.

use std::{sync::Arc, time::Duration};

use prost::Message;
use tokio::{sync::mpsc, time::Instant};

use super::{
    Member,
    compaction::compact_log,
    departure::eject_leaving_members,
    details::refresh_details,
    dial::dial_members,
    exclusion::share_log_state,
    intervals::{POLL_INTERVAL, STATUS_INTERVAL},
    raft_membership::reconcile_membership,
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
/// The interval at which an unchanged reachability is repeated, in case a full queue has dropped it.
const REACHABILITY_INTERVAL: Duration = Duration::from_secs(15);

pub(super) fn spawn(member: &Arc<Member>, events: mpsc::UnboundedReceiver<StateEvent>) {
    tokio::spawn(handle_state_events(Arc::clone(member), events));
    tokio::spawn(propose_batches(Arc::clone(member)));
    tokio::spawn(compact_log(Arc::clone(member)));
    tokio::spawn(dial_members(Arc::clone(member)));
    tokio::spawn(reconcile_membership(Arc::clone(member)));
    tokio::spawn(send_status(Arc::clone(member)));
    tokio::spawn(send_reachability(Arc::clone(member)));
    tokio::spawn(propose_local_ejections(Arc::clone(member)));
    tokio::spawn(advance_takeover(Arc::clone(member)));
    tokio::spawn(watch_standing(Arc::clone(member)));
    tokio::spawn(eject_leaving_members(Arc::clone(member)));
    tokio::spawn(share_log_state(Arc::clone(member)));
    tokio::spawn(share_summaries(Arc::clone(member)));
    tokio::spawn(refresh_details(Arc::clone(member)));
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
        while !member.drain.is_draining() && propose_batch(&member).await {}
    }
}

/// Returns true if a batch was written and more statements are waiting.
async fn propose_batch(member: &Member) -> bool {
    let batch = batch::next(member.pending_statements.lock().values());
    // A batch that got into the log before the entry that starts the mesh would be skipped: it is from no member.
    if batch.is_empty() || member.with_state(|state| state.mesh().is_empty()).unwrap_or(true) {
        return false;
    }
    let statements = batch.iter().map(|statement| Blob(statement.encode_to_vec())).collect();
    if let Err(refusal) = member.write(Command::Statements { statements }).await {
        tracing::debug!(%refusal, count = batch.len(), "statements are not committed yet");
        return false;
    }
    for statement in &batch {
        member.remove_pending(statement);
    }
    !member.pending_statements.lock().is_empty()
}

/// Tells other members from which clusters this one receives: when a session opens or closes, when a cluster falls
/// silent or returns, and every second while no heartbeats of the local control show that this member is alive.
async fn send_reachability(member: Arc<Member>) {
    let mut changes = member.sessions.watch_changes();
    changes.mark_changed();
    let mut last_sent = vec![];
    let mut sent_at = Instant::now();
    loop {
        let sessions_changed = tokio::select! {
            changed = changes.changed() => if changed.is_ok() { true } else { return },
            () = tokio::time::sleep(POLL_INTERVAL) => false,
            () = member.drain.draining() => return,
        };
        let clusters = member.sessions.live_clusters();
        let has_heartbeats = member.last_heartbeat.lock().is_some_and(|sent| sent.elapsed() < HEARTBEAT_OVERDUE);
        let interval = if has_heartbeats { REACHABILITY_INTERVAL } else { STATUS_INTERVAL };
        if sessions_changed || clusters != last_sent || sent_at.elapsed() >= interval {
            member.sessions.send_reachability(clusters.clone());
            last_sent = clusters;
            sent_at = Instant::now();
        }
    }
}

async fn send_status(member: Arc<Member>) {
    while member.drain.unless_draining(tokio::time::sleep(STATUS_INTERVAL)).await.is_some() {
        member.store.send_status(member.status());
        member.sessions.send_pings();
    }
}
