//! Raft for the federation: openraft with its log and snapshots in redb files, over member sessions.

pub mod forwarded;
pub mod log;
pub mod network;
mod snapshot_file;
pub mod snapshot_transfer;
pub mod state_machine;
pub mod timeouts;
pub mod timers;

use std::sync::Arc;

use openraft::{Entry, EntryPayload, RaftTypeConfig, SnapshotPolicy, impls::Vote, vote::RaftLeaderId};
use serde::{Deserialize, Serialize};

use crate::{
    config::Timing,
    error::Error,
    state::{Command, CommandResponse},
};

/// The number of log entries between two snapshots.
const SNAPSHOT_INTERVAL: u64 = 2000;

/// A member in the Raft membership. Raft knows only its cluster; sessions know how to reach it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// The name of the cluster.
    pub cluster: String,
}

impl std::fmt::Display for Node {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.cluster)
    }
}

openraft::declare_raft_types!(
    /// The types that openraft uses in production.
    pub TypeConfig:
        D = Command,
        R = CommandResponse,
        Node = Node,
        // One leader for each term, as in the Raft paper. The simulation checks it.
        LeaderId = LeaderId,
);

/// The id of a leader: its term and its Raft id.
pub type LeaderId = openraft::impls::leader_id_std::LeaderId<u64, u64>;

/// A log entry.
type LogEntry = Entry<<LeaderId as RaftLeaderId>::Committed, EntryPayload<Command, u64, Node>>;

/// Any openraft type configuration with this mesh's types. Only the async runtime may differ. So the simulation runs
/// the same storage and network code in virtual time that production runs on Tokio.
pub trait MeshTypeConfig:
    RaftTypeConfig<
        D = Command,
        R = CommandResponse,
        NodeId = u64,
        Node = Node,
        Term = u64,
        LeaderId = LeaderId,
        Vote = Vote<LeaderId>,
        Payload = EntryPayload<Command, u64, Node>,
        Entry = LogEntry,
    >
{
}

impl<C> MeshTypeConfig for C where
    C: RaftTypeConfig<
            D = Command,
            R = CommandResponse,
            NodeId = u64,
            Node = Node,
            Term = u64,
            LeaderId = LeaderId,
            Vote = Vote<LeaderId>,
            Payload = EntryPayload<Command, u64, Node>,
            Entry = LogEntry,
        >
{
}

/// Returns the openraft configuration of a member. Its Raft needs [`timers::run`].
///
/// # Errors
/// Fails unless the heartbeat interval, the shortest and the longest election timeout are in ascending order.
pub fn config(mesh: &str, timing: Timing) -> Result<Arc<openraft::Config>, Error> {
    let Timing { heartbeat_ms, election_min_ms, election_max_ms } = timing;
    if !(0 < heartbeat_ms && heartbeat_ms < election_min_ms && election_min_ms < election_max_ms) {
        return Err(Error::Raft(format!(
            "`timing` must have 0 < heartbeat_ms < election_min_ms < election_max_ms, and has {heartbeat_ms}, \
             {election_min_ms} and {election_max_ms}"
        )));
    }
    let lease = timing.leader_lease_ms();
    let config = openraft::Config {
        cluster_name: mesh.to_owned(),
        enable_heartbeat: false,
        enable_elect: false,
        // Without openraft's timers, these three are the longest wait for the answer to a heartbeat, the longest wait
        // for a vote, and the leader's lease. They have to ascend.
        heartbeat_interval: lease - 2,
        election_timeout_min: lease - 1,
        election_timeout_max: lease,
        enable_pre_vote: Some(true),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(SNAPSHOT_INTERVAL),
        ..openraft::Config::default()
    };
    config.validate().map(Arc::new).map_err(|error| Error::Raft(error.to_string()))
}

/// A member's Raft.
pub type Raft = openraft::Raft<TypeConfig, state_machine::StateMachine>;
