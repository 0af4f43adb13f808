//! What the local federation member has told the reconciler: the other clusters, and how far the log has what this cluster
//! publishes.

use std::{collections::BTreeMap, sync::Arc};

use isthmus_mesh::{
    name::ClusterName,
    statement::{Version, operation::Operation},
};
use isthmus_wire::federation::{FederationStatus, MemberRecord, SignedStatement};
use tokio::sync::oneshot;

use crate::{api::PublisherStatus, failover::operations::Operations, remote_clusters::RemoteClusters};

#[derive(Default)]
pub(super) struct FederationView {
    /// `None` until the statements of the other clusters are known.
    pub(super) remote_clusters: Option<Arc<RemoteClusters>>,
    pub(super) status: FederationStatus,
    pub(super) publisher: PublisherStatus,
    /// True while the federation member sends this replica the statements of other clusters.
    pub(super) is_watching: bool,
    /// The join entries of the clusters that have ever rotated their federation key. They may name two keys.
    rotated_members: BTreeMap<ClusterName, MemberRecord>,
    /// Requests that wait until a local operation of this name is in the federation's log.
    commit_waiters: Vec<(String, oneshot::Sender<()>)>,
}

impl FederationView {
    /// Returns true if an operation can be written to the federation's log. The last known quorum does not count
    /// without a connection to the federation member, which has to write it.
    pub(super) fn has_quorum(&self) -> bool {
        self.status.quorum && self.publisher.member_connected
    }

    /// Replaces the keys that may sign heartbeats. Returns the clusters that have rotated their key again.
    pub(super) fn set_rotated_members(&mut self, members: BTreeMap<ClusterName, MemberRecord>) -> Vec<ClusterName> {
        let previous = std::mem::replace(&mut self.rotated_members, members);
        let rotated = self.rotated_members.iter().filter(|(cluster, record)| {
            previous.get(*cluster).is_some_and(|known| known.key_version != record.key_version)
        });
        rotated.map(|(cluster, _)| cluster.clone()).collect()
    }

    /// Returns the key that must have signed a statement of a cluster; `None` if the cluster is no member.
    pub(super) fn key_for(&self, cluster: &ClusterName, statement: &SignedStatement) -> Option<&[u8]> {
        let member = self.remote_clusters.as_ref()?.memberships.get(cluster)?;
        Some(self.rotated_members.get(cluster).map_or(member.key.as_slice(), |record| record.key_for(statement)))
    }

    /// Returns the local operations that are in the federation's log.
    pub(super) fn committed_operations(&self) -> Vec<Operation> {
        self.committed_among(&self.publisher.published_operations)
    }

    /// Returns what the member has accepted, up to the last version that another cluster has stored too.
    fn committed_among<T: Clone>(&self, accepted: &[(T, Version)]) -> Vec<T> {
        let status = &self.status;
        // A single voter commits by itself, which replicates nothing. Members before 0.4.0 do not tell the two apart.
        let committed = match status.replicated_epoch {
            Some(epoch) => Version { epoch, number: status.replicated_number },
            None => Version { epoch: status.committed_epoch, number: status.committed_number },
        };
        accepted.iter().filter(|(_, version)| *version <= committed).map(|(item, _)| item.clone()).collect()
    }

    /// Responds once the local operation of this name, or its end, is in the log.
    pub(super) fn await_commit(&mut self, name: String, reply: oneshot::Sender<()>, operations: &mut Operations) {
        self.commit_waiters.push((name, reply));
        self.mark_committed(operations);
    }

    /// Marks the committed operations after a new status of the publisher or of the federation.
    pub(super) fn mark_committed(&mut self, operations: &mut Operations) {
        operations.mark_committed(&self.committed_operations());
        let cancellations = self.committed_among(&self.publisher.published_cancellations);
        operations.mark_cancellations_committed(cancellations.iter());
        self.notify_commit_waiters(operations);
    }

    /// Responds to the requests whose operation is in the log, and drops those that were abandoned.
    pub(super) fn notify_commit_waiters(&mut self, operations: &Operations) {
        for (_, reply) in
            self.commit_waiters.extract_if(.., |(name, reply)| operations.is_committed(name) || reply.is_closed())
        {
            let _ = reply.send(());
        }
    }
}
