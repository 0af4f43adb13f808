//! Follows one other replica: the events of its clients become inputs of the local reconciler, with local stream ids.

use std::{
    collections::BTreeMap,
    time::{Duration, SystemTime},
};

use isthmus_ca::Ca;
use isthmus_runtime::{backoff::Backoff, disk, drain::Drain, grpc};
use isthmus_wire::{
    federation::SignedStatement,
    feed::Report,
    replicas::{FollowRequest, Registered, ReplicaEvent, replica_event::Event, replicas_client::ReplicasClient},
};
use prost::Message as _;
use tonic::{Status, transport::Channel};

use crate::{
    call_memory,
    clients::Role,
    reconciler::{Handle, Input, Message},
};

/// Enough for the state of a control with a long history, and for its calls. All other messages are far smaller.
const MAX_MESSAGE_BYTES: usize = 32 * 1024 * 1024;

/// The stream from one other replica. It is reopened whenever it ends.
pub struct Follower {
    /// The name of this replica.
    pub name: String,
    /// The name of the other replica.
    pub peer: String,
    /// The channel to it.
    pub channel: Channel,
    /// The local reconciler.
    pub reconciler: Handle,
    /// The local CA. It merges the trust anchors of the other replica.
    pub ca: Ca,
    /// Local stream id and role of each remote stream.
    pub streams: BTreeMap<u64, (u64, Role)>,
}

impl Follower {
    /// Follows until `stopped` drains: at the end of the process, or when the replica is removed.
    pub async fn run(mut self, stopped: Drain) {
        let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));
        loop {
            let result = tokio::select! {
                result = self.session(&mut backoff) => result,
                () = stopped.draining() => break,
            };
            let reason = result.err().map(|status| grpc::error_chain(&status));
            tracing::debug!(replica = self.peer, reason, "the stream from another replica ended");
            self.close().await;
            tokio::select! {
                () = tokio::time::sleep(backoff.next()) => {}
                () = stopped.draining() => break,
            }
        }
        self.close().await;
    }

    /// Reports the clients of the other replica as disconnected.
    async fn close(&mut self) {
        for (stream, _) in std::mem::take(&mut self.streams).into_values() {
            self.reconciler.send_local(Input::ClientDisconnected { stream }).await;
        }
    }

    async fn session(&mut self, backoff: &mut Backoff) -> Result<(), Status> {
        let mut client = ReplicasClient::new(self.channel.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES);
        let mut events = client.follow(FollowRequest { name: self.name.clone() }).await?.into_inner();
        while let Some(ReplicaEvent { event }) = events.message().await? {
            backoff.reset();
            if let Some(event) = event
                && let Some(input) = self.handle_event(event).await?
            {
                self.reconciler.send_local(input).await;
            }
        }
        Ok(())
    }

    /// Returns the input that follows from an event. Returns `None` if its stream is unknown, or if the follower handled
    /// it.
    async fn handle_event(&mut self, event: Event) -> Result<Option<Input>, Status> {
        Ok(Some(match event {
            Event::TrustAnchors(bytes) => {
                self.ca.merge_anchors(&bytes, SystemTime::now()).map_err(decode_error)?;
                return Ok(None);
            }
            Event::Calls(file) => {
                // A later release may send another version, which must not end the stream.
                match disk::parse_versioned("calls", call_memory::VERSION, &file) {
                    Ok(calls) => self.reconciler.tell(Message::PeerCalls(calls)).await,
                    Err(error) => {
                        tracing::warn!(replica = self.peer, %error, "the calls of another replica are ignored")
                    }
                }
                return Ok(None);
            }
            Event::State(json) => Input::PeerState(Some(Box::new(parse_json(&json)?))),
            Event::ActiveState(json) => Input::ActiveState(Box::new(parse_json(&json)?)),
            Event::Heartbeat(bytes) => {
                Input::LocalHeartbeat(SignedStatement::decode(bytes.as_slice()).map_err(decode_error)?)
            }
            Event::StreamOpened(stream_opened) => {
                let role = if stream_opened.is_gateway {
                    Role::Gateway
                } else if stream_opened.is_node_agent {
                    Role::NodeAgent
                } else if stream_opened.is_node_proxy {
                    Role::NodeProxy
                } else {
                    Role::Proxy
                };
                let stream = self.reconciler.next_stream();
                self.streams.insert(stream_opened.stream, (stream, role));
                let identity = stream_opened.identity.parse().map_err(decode_error)?;
                let served_by = Some(stream_opened.served_by).filter(|name| !name.is_empty());
                Input::ClientConnected { stream, role, name: stream_opened.name, identity, served_by }
            }
            Event::StreamClosed(stream_closed) => match self.streams.remove(&stream_closed.stream) {
                Some((stream, _)) => Input::ClientDisconnected { stream },
                None => return Ok(None),
            },
            Event::UpdateSent(sent) => {
                let Some((stream, _)) = self.streams.get(&sent.stream).copied() else { return Ok(None) };
                Input::UpdateSent { stream, nonce: sent.nonce, version: sent.version, keys: sent.keys }
            }
            Event::UpdateAnswered(answered) => {
                let Some((stream, _)) = self.streams.get(&answered.stream).copied() else { return Ok(None) };
                let refusals = answered.refusals.into_iter().collect();
                Input::UpdateAcked { stream, nonce: answered.nonce, refusals }
            }
            Event::Registered(registered) => return self.registration_input(&registered),
            Event::Unregistered(unregistered) => {
                let Some((stream, _)) = self.streams.get(&unregistered.stream).copied() else { return Ok(None) };
                Input::Unregister { stream }
            }
            Event::Reported(reported) => {
                let Some((stream, role)) = self.streams.get(&reported.stream).copied() else { return Ok(None) };
                let report = Report::decode(reported.report.as_slice()).map_err(decode_error)?;
                Input::Report { stream, role, report }
            }
        }))
    }

    fn registration_input(&self, registration: &Registered) -> Result<Option<Input>, Status> {
        let Some((stream, _)) = self.streams.get(&registration.stream).copied() else { return Ok(None) };
        if !registration.refused.is_empty() {
            return Ok(Some(Input::RegistrationRejected { stream, reason: registration.refused.clone() }));
        }
        // The result is not used: the other replica has accepted the registration already.
        let (reply, _) = tokio::sync::oneshot::channel();
        Ok(Some(Input::Register { stream, workload: Box::new(parse_json(&registration.json)?), reply }))
    }
}

fn parse_json<T: serde::de::DeserializeOwned>(json: &[u8]) -> Result<T, Status> {
    serde_json::from_slice(json).map_err(decode_error)
}

fn decode_error(error: impl std::fmt::Display) -> Status {
    Status::internal(format!("another replica sent a message that cannot be read: {error}"))
}
