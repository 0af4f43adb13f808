//! Sends the summary of this cluster to the other members, relays those that they cannot receive directly, and verifies
//! those that arrive.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::FutureExt;
use isthmus_wire::{
    MAX_SUMMARY_SIZE,
    federation::{Done, SignedSummary, SummaryPart, SummaryReceipt, session_frame::Body},
    signing,
};
use tokio::{sync::Notify, task::JoinHandle};

use super::Member;
use crate::exchange::summaries::parts;

/// The time in which a member has to confirm a part.
const PART_TIMEOUT: Duration = Duration::from_secs(5);
/// How often a member looks for summaries to relay. To look at each arrival would cost the cube of the clusters.
const RELAY_INTERVAL: Duration = Duration::from_secs(1);

impl Member {
    /// Stores a summary that came from the cluster `from`, which may be this one.
    ///
    /// # Errors
    /// Fails if it is too large, or if it is not signed by the member that it names.
    pub fn accept_summary(&self, from: &str, summary: SignedSummary) -> Result<(), String> {
        if summary.content.len() > MAX_SUMMARY_SIZE {
            return Err(format!("the summary has {} bytes, and may have {MAX_SUMMARY_SIZE}", summary.content.len()));
        }
        let author = self.store.member(&summary.cluster).filter(|_| summary.mesh == self.mesh());
        let author = author.ok_or("the summary is not from a member of this mesh")?;
        if author.second_key().is_none_or(|key| signing::verify_summary(&summary, key).is_err()) {
            signing::verify_summary(&summary, &author.federation_key).map_err(|error| error.to_string())?;
        }
        self.summaries.insert(from, summary);
        if from == self.cluster() {
            self.summaries.published.send_replace(());
        }
        Ok(())
    }

    /// Returns the confirmation of the part.
    pub(super) fn handle_summary_part(&self, from: &str, part: &SummaryPart) -> Body {
        let result = self.summaries.assemble(from, part).map(|summary| self.accept_summary(from, summary));
        if let Some(Err(reason)) = &result {
            tracing::debug!(from, reason, "a summary is refused");
        }
        if part.wants_receipt {
            Body::SummaryReceipt(SummaryReceipt { accepted: result == Some(Ok(())) })
        } else {
            Body::SummaryPartReceived(Done {})
        }
    }
}

/// The task that sends summaries to one member.
struct Sender {
    task: JoinHandle<()>,
    /// Tells the task to look for summaries to relay.
    relay: Arc<Notify>,
}

/// Keeps one task for each member that accepts summaries, so that a slow one delays no other.
pub(super) async fn share_summaries(member: Arc<Member>) {
    let mut senders = BTreeMap::<String, Sender>::new();
    while member.drain.unless_draining(tokio::time::sleep(RELAY_INTERVAL)).await.is_some() {
        member.summaries.retain(|cluster| member.store.federation_key(cluster).is_some());
        senders.retain(|_, sender| !sender.task.is_finished());
        for peer in member.sessions.live_clusters().into_iter().filter(|peer| member.sessions.has_exchange(peer)) {
            senders.entry(peer.clone()).or_insert_with(|| {
                let relay = Arc::new(Notify::new());
                Sender { task: tokio::spawn(send_summaries(Arc::clone(&member), peer, Arc::clone(&relay))), relay }
            });
        }
        for origin in member.store.clusters() {
            let targets = member.sessions.relay_targets(&origin);
            targets.iter().filter_map(|peer| senders.get(peer)).for_each(|sender| sender.relay.notify_one());
        }
    }
    senders.values().for_each(|sender| sender.task.abort());
}

/// Sends summaries to one member until it fails to confirm a part.
async fn send_summaries(member: Arc<Member>, peer: String, relay: Arc<Notify>) {
    let mut reader = member.summaries.reader();
    let is_wanted = |origin: &str| origin == member.cluster() || member.sessions.needs_relay(&peer, origin);
    let mut published = member.summaries.published.subscribe();
    let mut confirmed = BTreeMap::<String, SignedSummary>::new();
    // Most members need no relay. Asking for each origin at each summary would cost the square of the mesh's size.
    let mut may_relay = true;
    loop {
        may_relay |= relay.notified().now_or_never().is_some();
        let Some(summary) = reader.take(|origin| (may_relay || origin == member.cluster()) && is_wanted(origin)) else {
            confirmed.retain(|origin, _| is_wanted(origin));
            may_relay = tokio::select! {
                _ = published.changed() => false,
                () = relay.notified() => true,
            };
            continue;
        };
        let previous = confirmed.remove(&summary.cluster).unwrap_or_default().content;
        let mut has_receipt = send(&member, &peer, parts(&summary, &previous)).await;
        // The peer has restarted, or has got another summary from a relay.
        if has_receipt == Some(false) && !previous.is_empty() {
            has_receipt = send(&member, &peer, parts(&summary, &[])).await;
        }
        match has_receipt {
            Some(true) => drop(confirmed.insert(summary.cluster.clone(), summary)),
            Some(false) => {}
            None => return,
        }
    }
}

/// Returns true if the peer has given a receipt, which earlier releases never do. `None`: it has not confirmed a part.
async fn send(member: &Member, peer: &str, parts: Vec<SummaryPart>) -> Option<bool> {
    let mut has_receipt = false;
    for part in parts {
        if !member.sessions.has_exchange(peer) {
            return None;
        }
        let response = member.sessions.call(peer, Body::SummaryPart(part), PART_TIMEOUT).await.ok()?;
        has_receipt = matches!(response, Body::SummaryReceipt(SummaryReceipt { accepted: true }));
    }
    Some(has_receipt)
}
