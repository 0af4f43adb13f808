//! The control stream of a tunnel: an exchange of hellos, then probes and their answers, heartbeats, and the
//! announcement of a drain.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::{Bytes, BytesMut};
use isthmus_runtime::{
    drain::Drain,
    tls::{PeerRefused, VerifiedPeer},
};
use isthmus_wire::{
    WIRE_VERSIONS,
    frame::{self, FrameError, Kind},
    tunnel::{Goaway, Probe, ProbeResponse, TunnelHello, TunnelMessage, tunnel_message::Message},
};
use quinn::{RecvStream, SendStream};
use tokio::time::{Interval, MissedTickBehavior};

use crate::{
    context::Context,
    frame_reader::{self, ReadError},
    tunnel::{Tunnel, close_code, quic::peer_chain},
};

/// The time between two probes.
const PROBE_INTERVAL: Duration = Duration::from_millis(250);
/// The shortest time between two heartbeats of a peer that are forwarded to control.
const MIN_HEARTBEAT_INTERVAL: Duration = Duration::from_millis(100);

/// The reason for which a control stream ended.
#[derive(Debug, thiserror::Error)]
pub enum ControlError {
    /// No valid frame arrived.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// A message could not be sent.
    #[error("the control stream broke: {0}")]
    Write(#[from] quinn::WriteError),
    /// The connection was closed.
    #[error("{0}")]
    Connection(#[from] quinn::ConnectionError),
    /// The peer's trust domain was removed, or its certificate revoked.
    #[error("{0}")]
    Distrusted(Box<PeerRefused>),
    /// The first message was not a hello.
    #[error("the peer did not begin with a hello")]
    NoHello,
    /// The peer and this build have no protocol version in common.
    #[error("the peer supports protocol versions {min} to {max}, this build {ours:?}", ours = WIRE_VERSIONS)]
    Version {
        /// The lowest version of the peer.
        min: u32,
        /// The highest version of the peer.
        max: u32,
    },
}

impl From<FrameError> for ControlError {
    fn from(error: FrameError) -> Self {
        Self::Read(error.into())
    }
}

/// Both halves of a control stream, and what was read ahead.
#[derive(Debug)]
pub struct ControlStream {
    send: SendStream,
    receive: RecvStream,
    buffer: BytesMut,
}

impl ControlStream {
    /// Uses a QUIC stream as control stream. Its frames are sent before those of other streams.
    #[must_use]
    pub fn new((send, receive): (SendStream, RecvStream)) -> Self {
        let _ = send.set_priority(1);
        Self { send, receive, buffer: BytesMut::new() }
    }

    async fn send_message(&mut self, message: Message) -> Result<(), ControlError> {
        let frame = frame::encode(Kind::Control, &TunnelMessage { message: Some(message) })?;
        Ok(self.send.write_chunk(frame).await?)
    }

    /// Exchanges hellos and returns the peer's.
    ///
    /// # Errors
    /// [`ControlError`] if no hello arrives in time, or if there is no common version.
    pub async fn exchange_hello(&mut self, context: &Context) -> Result<TunnelHello, ControlError> {
        let hello = TunnelHello {
            wire_min: *WIRE_VERSIONS.start(),
            wire_max: *WIRE_VERSIONS.end(),
            cluster: context.cluster.to_string(),
            gateway: context.name.to_string(),
            zone: context.zone.to_string(),
            ..TunnelHello::default()
        };
        self.send_message(Message::Hello(hello)).await?;
        let first = frame_reader::first(&mut self.receive, &mut self.buffer).await?;
        let TunnelMessage { message: Some(Message::Hello(peer)) } = frame::decode(Kind::Control, first)? else {
            return Err(ControlError::NoHello);
        };
        if peer.wire_max < *WIRE_VERSIONS.start() || peer.wire_min > *WIRE_VERSIONS.end() {
            return Err(ControlError::Version { min: peer.wire_min, max: peer.wire_max });
        }
        Ok(peer)
    }

    /// Serves the control stream until the tunnel is closed or its peer is no longer trusted. Returns the reason.
    pub async fn run(self, context: &Context, tunnel: &Arc<Tunnel>) -> ControlError {
        let mut probes = tokio::time::interval(PROBE_INTERVAL);
        probes.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut session = Session { control: self, context, tunnel, probes, last_forwarded: None };
        let peer = VerifiedPeer::new(&context.identity, &peer_chain(&tunnel.connection));
        tokio::select! {
            ended = session.run() => ended.unwrap_or_else(|error| error),
            reason = peer.distrusted() => {
                tunnel.close(close_code::UNKNOWN_CLUSTER, &reason.to_string());
                ControlError::Distrusted(Box::new(reason))
            }
        }
    }
}

/// Ends when the peer must open no new streams on this tunnel, and returns the reason.
async fn draining(drain: &Drain, tunnel: &Tunnel) -> String {
    tokio::select! {
        () = drain.draining() => drain.reason().unwrap_or_default(),
        () = tunnel.draining() => "the address of the tunnel was removed".into(),
    }
}

struct Session<'a> {
    control: ControlStream,
    context: &'a Context,
    tunnel: &'a Arc<Tunnel>,
    probes: Interval,
    last_forwarded: Option<Instant>,
}

impl Session<'_> {
    async fn run(&mut self) -> Result<ControlError, ControlError> {
        let (mut heartbeat, mut goaway_sent) = (self.context.snapshots.heartbeat(), false);
        heartbeat.mark_changed();
        let drain = self.context.drain.clone();
        let connection = self.tunnel.connection.clone();
        loop {
            let channel = &mut self.control;
            tokio::select! {
                frame = frame_reader::next(&mut channel.receive, &mut channel.buffer) => {
                    let message: TunnelMessage = frame::decode(Kind::Control, frame?)?;
                    self.handle(message).await?;
                }
                _ = self.probes.tick(), if self.context.tunnels.carries_streams(self.tunnel) => {
                    let sequence = self.tunnel.next_probe(Instant::now());
                    channel.send_message(Message::Probe(Probe { sequence })).await?;
                }
                Ok(()) = heartbeat.changed() => {
                    let statement = heartbeat.borrow_and_update().to_vec();
                    if !statement.is_empty() {
                        channel.send_message(Message::Heartbeat(statement)).await?;
                    }
                }
                reason = draining(&drain, self.tunnel), if !goaway_sent => {
                    goaway_sent = true;
                    channel.send_message(Message::Goaway(Goaway { reason })).await?;
                }
                error = connection.closed() => return Ok(error.into()),
            }
        }
    }

    async fn handle(&mut self, message: TunnelMessage) -> Result<(), ControlError> {
        let now = Instant::now();
        match message.message {
            Some(Message::Probe(Probe { sequence })) => {
                self.tunnel.on_received(now);
                self.control.send_message(Message::ProbeResponse(ProbeResponse { sequence, congested: false })).await?;
            }
            Some(Message::ProbeResponse(ProbeResponse { sequence, .. })) => {
                let previous = self.tunnel.health(now);
                self.tunnel.on_probe_answer(sequence, now);
                if previous != self.tunnel.health(now) {
                    self.context.tunnels.request_update();
                }
            }
            Some(Message::Heartbeat(statement)) => self.forward_heartbeat(statement.into(), now),
            Some(Message::Goaway(Goaway { reason })) => {
                tracing::info!(
                    tunnel = self.tunnel.info.id,
                    reason,
                    "the peer drains this tunnel: it opens and accepts no new streams"
                );
                self.tunnel.mark_draining(now);
                self.context.tunnels.request_update();
            }
            // A newer peer may send messages that this build does not know.
            Some(_) | None => {}
        }
        Ok(())
    }

    /// Passes a heartbeat to control, which verifies it. If the queue is full, it is dropped, because the next one
    /// follows within a second.
    fn forward_heartbeat(&mut self, statement: Bytes, now: Instant) {
        if self.last_forwarded.is_none_or(|at| now.saturating_duration_since(at) >= MIN_HEARTBEAT_INTERVAL) {
            self.last_forwarded = Some(now);
            let _ = self.context.heartbeats.try_send(statement);
        }
    }
}
