//! What the dashboard exchanges with other clusters through the local federation member: summaries, and calls to their
//! control planes. [`super::exchange_stream`] keeps the connection.

use std::{collections::BTreeMap, sync::Arc, time::Instant};

use bytes::Bytes;
use isthmus_mesh::name::ClusterName;
use isthmus_wire::{
    MAX_SUMMARY_SIZE,
    federation::{ControlCall, MemberDetails, MemberRecord, exchange_client::ExchangeClient},
    signing::FederationKey,
};
use tokio::sync::{broadcast, watch};
use tonic::transport::Channel;

use crate::remote_clusters::RemoteClusters;

/// The number of calls that can wait for the dashboard.
const CALL_QUEUE: usize = 32;

/// A summary that its cluster has signed.
#[derive(Clone, Debug)]
pub struct ReceivedSummary {
    /// What the cluster published.
    pub content: Bytes,
    /// It differs for each summary of the cluster.
    pub version: u64,
    /// When it arrived, less the time that it waited in federation members.
    pub received: Instant,
    /// The same in Unix milliseconds, by the local clock.
    pub received_ms: u64,
}

/// The latest summary of each other cluster.
pub type Summaries = BTreeMap<ClusterName, Arc<ReceivedSummary>>;

/// The error for a summary above the limit.
#[derive(Debug, thiserror::Error)]
#[error("the summary of this cluster has {0} bytes, and may have {MAX_SUMMARY_SIZE}")]
pub struct TooLarge(usize);

/// A handle to the exchange. Clones share it.
#[derive(Clone)]
pub struct Exchange {
    channel: Channel,
    pub(super) local: watch::Sender<Bytes>,
    pub(super) summaries: watch::Sender<Summaries>,
    pub(super) details: watch::Sender<Option<Arc<MemberDetails>>>,
    pub(super) member_error: watch::Sender<String>,
    pub(super) calls: broadcast::Sender<ControlCall>,
    /// The watch stream sets it.
    pub(super) remote_clusters: watch::Sender<Arc<RemoteClusters>>,
    /// The join entries of the clusters that have ever rotated their key, which the watch stream sets too.
    pub(super) rotated_members: watch::Sender<BTreeMap<ClusterName, MemberRecord>>,
    /// The key that signs in place of the key with which the streams have started. The rotation sets it.
    pub(super) signing_key: watch::Sender<Option<FederationKey>>,
    /// The publish stream sets it.
    pub(super) is_active: watch::Sender<bool>,
}

impl Exchange {
    /// Creates the handle. The channel to the member is its own, so that heartbeats never wait for a summary.
    #[must_use]
    pub fn new(channel: Channel) -> Self {
        let (local, summaries, details, remote_clusters, is_active) = Default::default();
        Self {
            channel,
            local,
            summaries,
            details,
            member_error: watch::Sender::default(),
            calls: broadcast::Sender::new(CALL_QUEUE),
            remote_clusters,
            rotated_members: watch::Sender::default(),
            signing_key: watch::Sender::default(),
            is_active,
        }
    }

    /// Replaces the summary of this cluster, without waiting. Only the active replica sends it.
    ///
    /// # Errors
    /// [`TooLarge`].
    pub fn publish(&self, content: Bytes) -> Result<(), TooLarge> {
        if content.len() > MAX_SUMMARY_SIZE {
            return Err(TooLarge(content.len()));
        }
        self.local.send_replace(content);
        Ok(())
    }

    /// Returns the summaries of the other clusters, and their changes.
    #[must_use]
    pub fn summaries(&self) -> watch::Receiver<Summaries> {
        self.summaries.subscribe()
    }

    /// Returns the federation as the local member sees it; `None` while the member is away.
    #[must_use]
    pub fn member(&self) -> watch::Receiver<Option<Arc<MemberDetails>>> {
        self.details.subscribe()
    }

    /// Returns the error with which the local member has stopped. It is empty once the member runs again, or if it gave none.
    #[must_use]
    pub fn member_error(&self) -> String {
        self.member_error.borrow().clone()
    }

    /// Returns the calls of other control planes, and of the other replicas of this one.
    #[must_use]
    pub fn calls(&self) -> broadcast::Receiver<ControlCall> {
        self.calls.subscribe()
    }

    /// Returns a client of the local member.
    #[must_use]
    pub fn client(&self) -> ExchangeClient<Channel> {
        ExchangeClient::new(self.channel.clone())
    }

    /// Returns the other clusters.
    #[must_use]
    pub fn remote_clusters(&self) -> Arc<RemoteClusters> {
        self.remote_clusters.borrow().clone()
    }

    /// Returns true if this replica is the active one.
    #[must_use]
    pub fn is_active(&self) -> bool {
        *self.is_active.borrow()
    }

    pub(super) fn set_remote_clusters(&self, clusters: Arc<RemoteClusters>) {
        self.summaries.send_if_modified(|summaries| {
            let before = summaries.len();
            summaries.retain(|cluster, _| clusters.memberships.contains_key(cluster));
            summaries.len() != before
        });
        self.remote_clusters.send_replace(clusters);
    }
}
