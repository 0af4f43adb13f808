//! Bounds the Raft log by bytes. openraft counts entries alone, and one entry may have 256 KiB.

use std::sync::Arc;

use super::{Member, intervals::POLL_INTERVAL, raft_metrics};

/// Takes a snapshot whenever one is due, and deletes the entries up to the one before. So a member that lags a little
/// still catches up by the log.
pub(super) async fn compact_log(member: Arc<Member>) {
    while member.drain.unless_draining(tokio::time::sleep(POLL_INTERVAL)).await.is_some() {
        let Some((raft, machine, _)) = member.raft.get() else { continue };
        if !machine.is_snapshot_due() {
            continue;
        }
        // Both fail only if Raft has stopped, which ends the member with the reason.
        if let Some(previous) = raft_metrics(raft).snapshot {
            let _ = raft.trigger().purge_log(previous.index).await;
        }
        let _ = raft.trigger().snapshot().await;
    }
}
