//! Everything a simulated member runs on, and the transport of its Raft.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use isthmus_federation::{
    Timing,
    raft::{
        self,
        network::{Transport, method},
    },
    session::CallError,
};
use isthmus_wire::{
    federation::{RaftRequest, RaftResponse, session_frame::Body},
    signing::FederationKey,
};
use parking_lot::Mutex;
use serde::Deserialize;

use crate::simulation::{
    bug::Bug,
    checker::{Checker, TraceEvent},
    disk::Disk,
    forged_snapshot::SnapshotForger,
    network::{Message, Network},
    sessions::Sessions,
};

/// The configuration of Raft in a run.
#[derive(Clone, Copy, Debug)]
pub struct RaftSettings {
    /// The timing.
    pub timing: Timing,
    /// The number of log entries between two snapshots.
    pub snapshot_interval: u64,
    /// The number of log entries that stay after a snapshot.
    pub kept_entries: u64,
}

/// The timing of `isthmus up`, and so few log entries between two snapshots that every run takes and sends some.
pub const FREQUENT_SNAPSHOTS: RaftSettings = RaftSettings {
    timing: Timing { heartbeat_ms: 150, election_min_ms: 600, election_max_ms: 1200 },
    snapshot_interval: 25,
    kept_entries: 5,
};

/// The surroundings of a member.
#[derive(Clone)]
pub struct Context {
    /// The name of the cluster.
    pub cluster: String,
    /// The disk of the member.
    pub disk: Disk,
    /// The network between the members.
    pub network: Network,
    /// Receives the events of the run.
    pub checker: Checker,
    /// The injected bug.
    pub bug: Option<Bug>,
    /// The keys of all clusters. Some bugs need what no member has.
    pub keys: Keys,
    /// Changes the snapshots that a byzantine member sends.
    pub forger: SnapshotForger,
    /// The configuration of Raft.
    pub raft: RaftSettings,
}

/// The federation keys of all clusters.
pub type Keys = Arc<Mutex<BTreeMap<String, Arc<FederationKey>>>>;

/// Sends Raft's calls over the simulated network. The number is the boot in which it was created.
#[derive(Clone)]
pub struct SimulatedTransport(pub Context, pub u64, pub Arc<Sessions>);

/// The part of a Raft call that names the leader.
#[derive(Deserialize)]
struct CallHeader {
    rpc: RpcHeader,
}

#[derive(Deserialize)]
struct RpcHeader {
    vote: openraft::impls::Vote<raft::LeaderId>,
}

impl Transport for SimulatedTransport {
    async fn call(&self, cluster: &str, called: &str, body: Vec<u8>, timeout: Duration) -> Result<Vec<u8>, CallError> {
        let Self(context, boot, sessions) = self;
        if context.disk.boot() != *boot || !context.network.is_connected(&context.cluster, cluster) {
            return Err(CallError::NoSession(cluster.to_owned()));
        }
        sessions.connect(cluster).await?;
        if called == method::APPEND
            && let Ok(CallHeader { rpc: RpcHeader { vote } }) = serde_json::from_slice(&body)
        {
            context.checker.record(&TraceEvent::LeaderActive { cluster: &context.cluster, term: vote.leader_id.term });
        }
        let body =
            if called == method::SNAPSHOT_PART { context.forger.maybe_forge(context, cluster, body) } else { body };
        let request = Message::Frame(Body::Raft(RaftRequest { method: called.to_owned(), body }));
        match context.network.call(&context.cluster, cluster, request, timeout).await {
            Some(Message::Frame(Body::RaftResponse(RaftResponse { body, error }))) if error.is_empty() => Ok(body),
            Some(Message::Frame(Body::RaftResponse(RaftResponse { error: reason, .. }))) => {
                Err(CallError::Refused { cluster: cluster.to_owned(), reason })
            }
            _ => Err(CallError::Timeout(cluster.to_owned())),
        }
    }

    fn round_trip(&self, cluster: &str) -> Option<Duration> {
        self.0.network.round_trip(&self.0.cluster, cluster)
    }
}
