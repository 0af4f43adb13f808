//! Serves a session: receives statements, and answers the Raft calls and proposals of another member.

use std::{sync::Arc, time::Instant};

use futures_util::{Stream, StreamExt, stream};
use isthmus_wire::{
    federation::{
        Done, ProgressResponse, ProposeResponse, RaftResponse, RepairResponse, SessionFrame, SignedStatement,
        session_frame::Body,
    },
    signing::MAX_BATCH,
};

use super::{Member, heartbeats};
use crate::{
    dialer::carrier_name,
    raft::{forwarded, network},
    session::{self, SessionHandle},
    state::{Command, CommandResponse},
    store::{Delivery, Ingested},
};

fn not_leader() -> ProposeResponse {
    ProposeResponse { error: "not the leader".into(), leader: "?".into(), revision: 0 }
}

/// Heartbeats are left out, because they are verified together with those of other sessions.
fn statement_in(frame: &SessionFrame) -> Option<&SignedStatement> {
    match &frame.body {
        Some(Body::Delta(statement)) if statement.key != "lease" => Some(statement),
        _ => None,
    }
}

impl Member {
    /// Handles the frames of another member until the session closes.
    pub(crate) async fn serve_session<S>(self: &Arc<Self>, cluster: &str, session: SessionHandle, frames: S)
    where
        S: Stream<Item = Result<SessionFrame, tonic::Status>> + Unpin,
    {
        tracing::info!(cluster, carrier = carrier_name(session.carrier()), "session with a member opened");
        if let Some(state) = self.log_state() {
            session.send(0, Body::Log(state));
        }
        self.inform_other_generation(cluster, &session);
        let mut frames = frames.ready_chunks(MAX_BATCH).flat_map(|frames| {
            self.store.verify_ahead(frames.iter().flatten().filter_map(statement_in));
            stream::iter(frames)
        });
        loop {
            let frame = tokio::select! {
                frame = frames.next() => frame,
                () = session.closed() => None,
            };
            let Some(Ok(frame)) = frame else { break };
            let Some((id, request)) = session.handle_frame(frame) else { continue };
            let request = match request {
                Body::Delta(statement) => {
                    self.handle_delta(cluster, &session, statement);
                    continue;
                }
                Body::Agreement(agreement) => {
                    self.handle_agreement(cluster, &agreement);
                    continue;
                }
                Body::Repair(request) => {
                    // A peer that asks without reading must not fill the queue with pages.
                    let busy = RepairResponse { busy: true, ..RepairResponse::default() };
                    let response = if session.is_busy() { busy } else { self.answer_repair(&request) };
                    session.send(id, Body::RepairResponse(response));
                    continue;
                }
                Body::History(history) => {
                    self.merge_history(cluster, &history);
                    continue;
                }
                Body::Log(state) => {
                    if self.handle_log_state(cluster, state).await {
                        continue;
                    }
                    break;
                }
                request => request,
            };
            let member = Arc::clone(self);
            let responses = session.sender();
            let from = cluster.to_owned();
            tokio::spawn(async move {
                if let Some(body) = member.handle_request(&from, request).await {
                    let _ = responses.send(session::frame(id, body)).await;
                }
            });
        }
        tracing::info!(cluster, "session with a member closed");
    }

    fn handle_delta(self: &Arc<Self>, from: &str, session: &SessionHandle, statement: SignedStatement) {
        // An old member sends the statements of its own cluster as its log will have them, so waiting gains nothing.
        let is_lossy = !session.keeps_extensions() && from != statement.cluster;
        let delivery = if is_lossy { Delivery::Lossy } else { Delivery::Whole };
        if statement.key != "lease" {
            return self.accept_statement(from, delivery, &statement);
        }
        let heartbeat = heartbeats::Received { from: from.to_owned(), delivery, statement };
        let delay = self.sessions.per_peer(heartbeats::DELAY_PER_PEER).min(heartbeats::MAX_DELAY);
        let member = Arc::clone(self);
        self.waiting_heartbeats.add(heartbeat, delay, move |batch| member.accept_heartbeats(&batch));
    }

    fn accept_heartbeats(&self, batch: &[heartbeats::Received]) {
        self.store.verify_ahead(batch.iter().map(|heartbeat| &heartbeat.statement));
        for heartbeat in batch {
            self.accept_statement(&heartbeat.from, heartbeat.delivery, &heartbeat.statement);
        }
    }

    /// Stores a statement and relays it if it is new. Any member may deliver it, because its cluster signed it.
    fn accept_statement(&self, from: &str, delivery: Delivery, statement: &SignedStatement) {
        let (ingested, statement) = self.store.receive(statement, delivery);
        if ingested != Ingested::Refused && self.is_of_other_generation(from) {
            // Its own member cannot write it to this generation's log.
            self.propose_if_missing(&statement);
        }
        match ingested {
            Ingested::Applied => {
                self.sessions.relay(from, &statement);
                self.update_trust_from(&statement);
            }
            Ingested::Stale | Ingested::Deferred => {}
            // This member may not have applied the join of that cluster yet. Repair brings the statement later.
            Ingested::Refused if self.store.federation_key(&statement.cluster).is_none() => {
                tracing::debug!(from, cluster = statement.cluster, "a statement is refused: its cluster is no member");
            }
            Ingested::Refused => {
                tracing::warn!(
                    from,
                    cluster = statement.cluster,
                    "a statement is refused: it is not signed by the cluster that it names"
                );
            }
        }
    }

    async fn handle_request(&self, from: &str, request: Body) -> Option<Body> {
        match request {
            Body::Raft(call) => {
                let result = match self.exclusion(from) {
                    Some(reason) => Err(reason),
                    None => self.handle_raft_call(from, &call.method, &call.body).await,
                };
                let (body, error) = result.map_or_else(|error| (vec![], error), |body| (body, String::new()));
                Some(Body::RaftResponse(RaftResponse { body, error }))
            }
            Body::Propose(_) if self.exclusion(from).is_some() => Some(Body::ProposeResponse(not_leader())),
            Body::Propose(bytes) => {
                let response = match serde_json::from_slice::<Command>(&bytes) {
                    Ok(command) => self.propose_as_leader(command).await,
                    Err(error) => ProposeResponse {
                        error: format!("this federation member does not know the command: {error}"),
                        ..ProposeResponse::default()
                    },
                };
                Some(Body::ProposeResponse(response))
            }
            Body::Rival(process) => Some(self.answer_rival(process)),
            Body::SummaryPart(part) => Some(self.handle_summary_part(from, &part)),
            Body::Progress(_) => Some(Body::ProgressResponse(ProgressResponse { members: self.progress_of_peers() })),
            Body::Ping(_) => Some(Body::Pong(Done {})),
            Body::ControlCall(call) => Some(Body::ControlResponse(self.controls.call(from, call).await)),
            _ => None,
        }
    }

    /// Proposes a command as the leader. A `leader` in the response says that this member is not the leader.
    async fn propose_as_leader(&self, command: Command) -> ProposeResponse {
        let Some(raft) = self.raft() else { return not_leader() };
        match forwarded::write(raft, command).await {
            Some(written) => match written.data {
                CommandResponse::Applied => {
                    ProposeResponse { revision: written.log_id.index, ..ProposeResponse::default() }
                }
                CommandResponse::Refused(error) => ProposeResponse { error, ..ProposeResponse::default() },
            },
            None => not_leader(),
        }
    }

    async fn handle_raft_call(&self, from: &str, method: &str, body: &[u8]) -> Result<Vec<u8>, String> {
        let raft = self.raft().ok_or("Raft has not started on this federation member yet")?;
        if method == network::method::APPEND && self.risks_promotion_by(from) {
            return network::append_with_limit(raft, body, |index| self.lag.lock().limit(Instant::now(), index)).await;
        }
        let _delivery = (method == network::method::SNAPSHOT_PART).then(|| self.first_state.deliver());
        network::handle_call(raft, &self.incoming_snapshot, method, body).await
    }

    /// Returns true if this member is to stay a learner, and the leader cannot know that.
    fn risks_promotion_by(&self, leader: &str) -> bool {
        let is_known = || self.sessions.knows_declining(leader) && self.store.declines_vote(self.cluster());
        self.config.learner && !is_known() && !self.is_voter(self.cluster())
    }
}
