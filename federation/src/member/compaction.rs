//! Bounds the Raft log by bytes. openraft counts entries alone, and one entry may have 256 KiB.

use std::{sync::Arc, time::Duration};

use openraft::RaftMetrics;

use super::{Member, intervals::POLL_INTERVAL, raft_metrics};
use crate::raft::TypeConfig;

/// A new member waits this long for the leader to write a snapshot. Afterwards it gets an older one, or the log.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(5);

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

/// Makes Raft send the next new member one recent snapshot, and only the few entries after it. A small mesh has no
/// snapshot, and sends its log.
pub(super) async fn prepare_snapshot_for_learner(member: &Member) {
    let Some((raft, machine, _)) = member.raft.get() else { return };
    let wanted = machine.min_snapshot_index();
    let has_snapshot = |metrics: &RaftMetrics<TypeConfig>| metrics.snapshot.map(|last| last.index) >= wanted;
    // These calls fail only at their timeout or if Raft has stopped, and the log serves the new member too.
    if !has_snapshot(&raft_metrics(raft)) {
        // Raft ignores this while it is taking a snapshot already, which then serves as well.
        let _ = raft.trigger().snapshot().await;
        let _ = raft.wait(Some(SNAPSHOT_TIMEOUT)).metrics(has_snapshot, "snapshot").await;
    }
    // openraft prefers the log for as long as it has the first entry.
    let metrics = raft_metrics(raft);
    if metrics.snapshot.is_some() && metrics.purged.is_none() {
        let _ = raft.trigger().purge_log(1).await;
    }
}
