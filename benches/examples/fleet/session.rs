//! The session of a light peer with a real member.
//!
//! The peer acknowledges Raft's calls without keeping a log, and answers repairs from a store that all peers share. What
//! members send each other at intervals, it sends whenever the real member does. So it has the pace of any release.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use anyhow::{Context, Result, bail, ensure};
use isthmus_federation::{
    exchange::summaries::{self, Summaries},
    raft::network::method,
    repair,
    state::{Blob, Command},
    store::StatementStore,
};
use isthmus_localmesh::plan::MESH_DOMAIN;
use isthmus_runtime::{backoff::Backoff, wall_clock::unix_ms};
use isthmus_wire::{
    WIRE_VERSIONS,
    federation::{
        Done, LogState, MemberRecord, RaftRequest, RaftResponse, Reachability, SessionFrame, SessionHello,
        SignedStatement, SignedSummary, SummaryPart, SummaryReceipt, session_frame::Body,
    },
};
use parking_lot::Mutex;
use prost::Message;
use serde_json::{Value, json};
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::Streaming;

use crate::peer::Peer;

/// What all peers know.
#[derive(Default)]
pub struct Shared {
    /// The names of all clusters.
    pub clusters: Vec<String>,
    pub store: StatementStore,
    /// Has the summaries of the real clusters.
    pub summaries: Summaries,
    /// The cluster that joined last, once the log has brought it.
    pub newest_member: watch::Sender<MemberRecord>,
    /// The proposals that the leader has not committed.
    pub uncommitted: AtomicU64,
    pub endpoint_writes: Mutex<EndpointWrites>,
}

/// When a member of the measured release writes changes of endpoints to the log.
#[derive(Clone, Copy, Default)]
pub enum EndpointWrites {
    /// Up to 0.3.0.
    #[default]
    AtOnce,
    /// In 0.4.0.
    ByBudget,
    /// Since 0.5.0: only with other statements, of which the peers publish none.
    Never,
}

impl EndpointWrites {
    /// A hello names no release. Wire version 3 came with 0.4.0, and the second set of commands with 0.5.0.
    fn of(hello: &SessionHello) -> Self {
        match hello.wire_max {
            ..3 => Self::AtOnce,
            _ if hello.applies.contains(&2) => Self::Never,
            _ => Self::ByBudget,
        }
    }
}

pub struct Session {
    pub peer: Arc<Peer>,
    pub shared: Arc<Shared>,
    pub real: MemberRecord,
    /// True for the one peer that reads the log, the statements and the summaries for all.
    pub is_reader: bool,
}

/// One connection of a session.
struct Connection {
    frames: mpsc::UnboundedSender<SessionFrame>,
    raft_id: u64,
    last_id: u64,
    /// The encoded proposals that have no response yet, by the id of their call.
    proposals: BTreeMap<u64, Vec<u8>>,
    /// The content of the last summary that was sent, if the real member accepts differences from it.
    last_summary: Vec<u8>,
    /// The parts of that summary that are not confirmed yet. Only the first is on its way.
    summary_parts: VecDeque<SummaryPart>,
}

impl Connection {
    fn propose(&mut self, command: Vec<u8>) {
        self.call(Body::Propose(command.clone()));
        self.proposals.insert(self.last_id, command);
    }

    fn send(&self, id: u64, body: Body) {
        // The reading side notices the end of the connection.
        let _ = self.frames.send(SessionFrame { id, body: Some(body) });
    }

    fn send_summary_part(&mut self) {
        if let Some(part) = self.summary_parts.front().cloned() {
            self.call(Body::SummaryPart(part));
        }
    }

    fn call(&mut self, body: Body) {
        self.last_id += 1;
        self.send(self.last_id, body);
    }
}

impl Session {
    /// Keeps the session open, and proposes each of `batches` on it.
    pub async fn run(self, mut batches: mpsc::UnboundedReceiver<Vec<SignedStatement>>) {
        let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));
        let mut unanswered = Vec::new();
        for attempt in 0..u64::MAX {
            // The first attempts may come before the real member knows the peer.
            if let Err(error) = self.serve(&mut batches, &mut unanswered).await
                && attempt >= 10
                && self.is_reader
            {
                eprintln!("  {} has no session with {}: {error:#}", self.peer.name, self.real.cluster);
            }
            tokio::time::sleep(backoff.next()).await;
        }
    }

    /// Serves one connection. It begins with the `unanswered` proposals of the last one, and leaves its own there.
    async fn serve(
        &self,
        batches: &mut mpsc::UnboundedReceiver<Vec<SignedStatement>>,
        unanswered: &mut Vec<Vec<u8>>,
    ) -> Result<()> {
        let raft_id = self.shared.store.member(&self.peer.name).context("the peer has not joined")?.raft_id;
        let (frames, outgoing) = mpsc::unbounded_channel();
        let mut connection = Connection {
            frames,
            raft_id,
            last_id: 0,
            proposals: BTreeMap::new(),
            last_summary: vec![],
            summary_parts: VecDeque::new(),
        };
        let hello = SessionHello {
            wire_min: *WIRE_VERSIONS.start(),
            wire_max: *WIRE_VERSIONS.end(),
            mesh: MESH_DOMAIN.into(),
            cluster: self.peer.name.clone(),
            raft_id,
            applies: vec![1],
            ..SessionHello::default()
        };
        connection.send(0, Body::Hello(hello));
        let mut client = self.peer.connect(&self.real).await?;
        let incoming = client.session(UnboundedReceiverStream::new(outgoing)).await?.into_inner();
        // The leader may have committed some of them, but a statement that is written twice changes nothing.
        unanswered.drain(..).for_each(|command| connection.propose(command));
        let ended = self.exchange(&mut connection, incoming, batches).await;
        unanswered.extend(connection.proposals.into_values());
        ended
    }

    async fn exchange(
        &self,
        connection: &mut Connection,
        mut incoming: Streaming<SessionFrame>,
        batches: &mut mpsc::UnboundedReceiver<Vec<SignedStatement>>,
    ) -> Result<()> {
        let mut published = self.peer.published.subscribe();
        loop {
            tokio::select! {
                frame = incoming.message() => self.handle(connection, frame?.context("the session was closed")?)?,
                statement = published.recv() => connection.send(0, Body::Delta(statement?)),
                Some(batch) = batches.recv() => {
                    let statements = batch.iter().map(|statement| Blob(statement.encode_to_vec())).collect();
                    connection.propose(serde_json::to_vec(&Command::Statements { statements })?);
                }
            }
        }
    }

    fn handle(&self, connection: &mut Connection, frame: SessionFrame) -> Result<()> {
        let Self { peer, shared, .. } = self;
        let id = frame.id;
        match frame.body.context("the member sends a frame that the peers do not know")? {
            Body::Hello(hello) => *shared.endpoint_writes.lock() = EndpointWrites::of(&hello),
            Body::Raft(request) => {
                let body = serde_json::to_vec(&self.answer_raft(&request)?)?;
                connection.send(id, Body::RaftResponse(RaftResponse { body, error: String::new() }));
            }
            Body::Delta(statement) if self.is_reader && statement.key != "lease" => {
                shared.store.ingest(&statement);
            }
            Body::ProposeResponse(response) => {
                ensure!(response.error.is_empty(), "the leader refuses a proposal: {}", response.error);
                if connection.proposals.remove(&id).is_some() {
                    shared.uncommitted.fetch_sub(1, Ordering::Relaxed);
                }
            }
            Body::Ping(_) => {
                connection.send(id, Body::Pong(Done {}));
                connection.call(Body::Ping(Done {}));
            }
            Body::Repair(request) => {
                connection.send(id, Body::RepairResponse(repair::answer(&shared.store, &request)));
                if request.fetch.is_none() {
                    connection.call(Body::Repair(request));
                }
            }
            Body::Reachability(_) => {
                let clusters = shared.clusters.clone();
                connection.send(0, Body::Reachability(Reachability { clusters, has_exchange: true }));
            }
            Body::Log(state) => {
                let mut state = LogState { cluster: peer.name.clone(), raft_id: connection.raft_id, ..state };
                peer.key.sign_log_state(&mut state);
                connection.send(0, Body::Log(state));
            }
            Body::SummaryPart(part) => self.exchange_summaries(connection, id, &part),
            Body::SummaryPartReceived(_) | Body::SummaryReceipt(_) => {
                connection.summary_parts.pop_front();
                connection.send_summary_part();
            }
            _ => {}
        }
        Ok(())
    }

    /// Answers as a member that has the whole log.
    fn answer_raft(&self, request: &RaftRequest) -> Result<Value> {
        if request.method == method::APPEND && !self.is_reader {
            return Ok(json!("Success"));
        }
        let call: Value = serde_json::from_slice(&request.body)?;
        match request.method.as_str() {
            method::APPEND => {
                let entries =
                    call.pointer("/rpc/entries").and_then(Value::as_array).context("the call has no entries")?;
                for command in entries.iter().filter_map(|entry| entry.pointer("/payload/Normal")) {
                    self.read(serde_json::from_value(command.clone())?)?;
                }
                Ok(json!("Success"))
            }
            method::VOTE | method::PRE_VOTE => Ok(json!({
                "vote": call.pointer("/rpc/vote"), "vote_granted": true, "last_log_id": call.pointer("/rpc/last_log_id"),
            })),
            method::SNAPSHOT_PART => {
                Ok(json!({ "received": call.pointer("/rpc/total"), "vote": call.pointer("/rpc/id/vote") }))
            }
            other => bail!("the peers do not know Raft's call {other}"),
        }
    }

    /// Takes the join and the first statements of the new real cluster from the log.
    fn read(&self, command: Command) -> Result<()> {
        let Shared { store, newest_member, .. } = &*self.shared;
        match command {
            Command::Join { record, .. } => {
                let record = MemberRecord::decode(record.0.as_slice())?;
                if store.member(&record.cluster).is_none() {
                    store.update_member(MESH_DOMAIN, record.clone());
                    newest_member.send_replace(record);
                }
            }
            Command::Statements { statements } => {
                for statement in statements {
                    let statement = SignedStatement::decode(statement.0.as_slice())?;
                    if statement.cluster == newest_member.borrow().cluster || statement.cluster == self.real.cluster {
                        store.ingest(&statement);
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn exchange_summaries(&self, connection: &mut Connection, id: u64, part: &SummaryPart) {
        let Self { peer, shared, real, .. } = self;
        let receipt = Body::SummaryReceipt(SummaryReceipt { accepted: part.last });
        connection.send(id, if part.wants_receipt { receipt } else { Body::SummaryPartReceived(Done {}) });
        if self.is_reader
            && let Some(summary) = shared.summaries.assemble(&real.cluster, part)
        {
            shared.summaries.insert(&real.cluster, summary);
        }
        if !part.last {
            return;
        }
        let content = peer.summary.lock().encode();
        let mut summary = SignedSummary {
            mesh: MESH_DOMAIN.into(),
            cluster: peer.name.clone(),
            version: unix_ms(),
            content: content.clone().into(),
            ..SignedSummary::default()
        };
        peer.key.sign_summary(&mut summary);
        if connection.summary_parts.is_empty() {
            connection.summary_parts = summaries::parts(&summary, &connection.last_summary).into();
            connection.last_summary = if part.wants_receipt { content } else { vec![] };
            connection.send_summary_part();
        }
    }
}
