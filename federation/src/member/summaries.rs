//! Sends the summary of this cluster to the other members, relays those that they cannot receive directly, and verifies
//! those that arrive.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use isthmus_wire::{
    MAX_SUMMARY_SIZE,
    federation::{SignedSummary, SummaryPart, session_frame::Body},
    signing,
};
use tokio::task::JoinHandle;

use super::{Member, intervals::STATUS_INTERVAL};
use crate::exchange::summaries::parts;

/// The time in which a member has to confirm a part.
const PART_TIMEOUT: Duration = Duration::from_secs(5);

impl Member {
    /// Stores a summary that came from the cluster `from`, which may be this one.
    ///
    /// # Errors
    /// Fails if it is too large, or if it is not signed by the member that it names.
    pub fn accept_summary(&self, from: &str, summary: SignedSummary) -> Result<(), String> {
        if summary.content.len() > MAX_SUMMARY_SIZE {
            return Err(format!("the summary has {} bytes, and may have {MAX_SUMMARY_SIZE}", summary.content.len()));
        }
        let key = self.store.federation_key(&summary.cluster).filter(|_| summary.mesh == self.mesh());
        let key = key.ok_or("the summary is not from a member of this mesh")?;
        signing::verify_summary(&summary, &key).map_err(|error| error.to_string())?;
        self.summaries.insert(from, summary);
        Ok(())
    }

    pub(super) fn handle_summary_part(&self, from: &str, part: &SummaryPart) {
        let Some(summary) = self.summaries.assemble(from, part) else { return };
        if let Err(reason) = self.accept_summary(from, summary) {
            tracing::debug!(from, reason, "a summary is refused");
        }
    }
}

/// Keeps one task for each member that accepts summaries, so that a slow one delays no other.
pub(super) async fn share_summaries(member: Arc<Member>) {
    let mut senders = BTreeMap::<String, JoinHandle<()>>::new();
    while member.drain.unless_draining(tokio::time::sleep(STATUS_INTERVAL)).await.is_some() {
        member.summaries.retain(|cluster| member.store.federation_key(cluster).is_some());
        senders.retain(|_, task| !task.is_finished());
        for peer in member.sessions.live_clusters().into_iter().filter(|peer| member.sessions.has_exchange(peer)) {
            senders.entry(peer.clone()).or_insert_with(|| tokio::spawn(send_summaries(Arc::clone(&member), peer)));
        }
    }
    senders.values().for_each(JoinHandle::abort);
}

/// Sends summaries to one member until it fails to confirm a part.
async fn send_summaries(member: Arc<Member>, peer: String) {
    let mut reader = member.summaries.reader();
    let is_wanted = |origin: &str| origin == member.cluster() || member.sessions.needs_relay(&peer, origin);
    while let Some(summary) = reader.next(is_wanted).await {
        for part in parts(&summary) {
            let confirmed = member.sessions.call(&peer, Body::SummaryPart(part), PART_TIMEOUT);
            if !member.sessions.has_exchange(&peer) || confirmed.await.is_err() {
                return;
            }
        }
    }
}
