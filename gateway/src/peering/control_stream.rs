//! The control stream of a tunnel: an exchange of hellos, then probes and their answers, credits, heartbeats, offers of
//! transit, queries for a successor, and the announcement of a drain.

use std::{
    convert::Infallible,
    io,
    sync::atomic::Ordering,
    time::{Duration, Instant},
};

use bytes::BytesMut;
use isthmus_runtime::tls::{PeerRefused, VerifiedPeer};
use isthmus_wire::{
    WIRE_VERSIONS,
    frame::{self, FrameError, Kind},
    tunnel::{Goaway, Headroom, Lanes, ProbeResponse, TunnelHello, TunnelMessage, tunnel_message::Message},
};

use crate::{
    context::Context,
    frame_reader::{self, ReadError},
    transport::{
        connection::CloseCode,
        stream::{Halves, ReceiveHalf, SendHalf},
    },
    tunnel::{MAX_ZONE_LENGTH, Peer, Tunnel},
    tunnels::MAX_OFFERED,
};

/// The shortest time between two heartbeats of a peer that are forwarded to control.
const MIN_HEARTBEAT_INTERVAL: Duration = Duration::from_millis(100);
/// The time that a refused peer has to read the reason.
const REFUSAL_READ_TIMEOUT: Duration = Duration::from_secs(2);

/// The reason for which a control stream ended.
#[derive(Debug, thiserror::Error)]
pub enum ControlError {
    /// No valid frame arrived.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// A message could not be sent.
    #[error("the control stream broke: {0}")]
    Write(#[from] io::Error),
    /// The peer's trust domain was removed, or its certificate revoked.
    #[error("{0}")]
    Distrusted(Box<PeerRefused>),
    /// The first message was not a hello.
    #[error("the peer did not begin with a hello")]
    NoHello,
    /// The peer refused the tunnel, for this reason.
    #[error("{0}")]
    Refused(String),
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

/// What a peer says of itself in its hello.
#[derive(Debug)]
pub struct Hello {
    /// The name of its cluster.
    pub cluster: String,
    /// The gateway.
    pub peer: Peer,
}

/// Both halves of a control stream, and what was read ahead.
pub struct ControlStream {
    halves: Halves,
    buffer: BytesMut,
    lacks_bbr: bool,
}

impl ControlStream {
    /// Uses a stream as control stream. Its frames are sent before those of other streams.
    #[must_use]
    pub fn new(halves: Halves) -> Self {
        halves.send.prioritize();
        Self { halves, buffer: BytesMut::new(), lacks_bbr: false }
    }

    /// Lets the hello tell whether the kernel has refused BBR for the connection.
    pub(super) fn lacking_bbr(self, lacks_bbr: bool) -> Self {
        Self { lacks_bbr, ..self }
    }

    /// Exchanges hellos and returns the peer's.
    ///
    /// # Errors
    /// [`ControlError`] if no hello arrives in time, or if there is no common version.
    pub async fn exchange_hello(&mut self, context: &Context) -> Result<Hello, ControlError> {
        let nonce = fastrand::u64(..);
        let hello = TunnelHello {
            wire_min: *WIRE_VERSIONS.start(),
            wire_max: *WIRE_VERSIONS.end(),
            cluster: context.cluster.to_string(),
            gateway: context.name.to_string(),
            zone: context.current_zone().to_string(),
            process: context.process,
            hash_tables: true,
            worker: context.workers.current_index() as u32,
            workers: context.workers.count() as u32,
            lanes: context.lanes != Lanes::Closed,
            lacks_bbr: self.lacks_bbr,
            nonce,
        };
        send(&mut self.halves.send, [Message::Hello(hello)]).await?;
        let first = frame_reader::first(&mut self.halves.receive, &mut self.buffer).await?;
        let hello = match frame::decode::<TunnelMessage>(Kind::Control, first)?.message {
            Some(Message::Hello(hello)) => hello,
            Some(Message::Goaway(goaway)) => return Err(ControlError::Refused(goaway.reason)),
            _ => return Err(ControlError::NoHello),
        };
        if hello.wire_max < *WIRE_VERSIONS.start() || hello.wire_min > *WIRE_VERSIONS.end() {
            return Err(ControlError::Version { min: hello.wire_min, max: hello.wire_max });
        }
        let version = hello.wire_max.min(*WIRE_VERSIONS.end());
        let process = (hello.process != 0).then_some(hello.process);
        let zone = if hello.zone.len() <= MAX_ZONE_LENGTH { hello.zone } else { String::new() };
        let peer = Peer {
            name: hello.gateway,
            zone,
            version,
            process,
            has_hash_tables: hello.hash_tables,
            worker: hello.worker,
            workers: hello.workers,
            lanes: if hello.lanes { context.lanes } else { Lanes::Closed },
            lacks_bbr: hello.lacks_bbr,
            tunnel_number: nonce ^ hello.nonce,
        };
        Ok(Hello { cluster: hello.cluster, peer })
    }

    /// Sends a reason in place of the hello, and waits until the peer has closed the stream.
    pub async fn refuse(mut self, reason: &str) {
        let goaway = Message::Goaway(Goaway { reason: reason.to_owned(), process_stops: false });
        if send(&mut self.halves.send, [goaway]).await.is_ok() {
            let _ = tokio::time::timeout(REFUSAL_READ_TIMEOUT, self.halves.send.stopped()).await;
        }
    }

    /// Serves the control stream until the tunnel is closed or its peer is no longer trusted. Returns the reason.
    pub async fn run(&mut self, context: &Context, tunnel: &Tunnel) -> ControlError {
        let peer = VerifiedPeer::new(&context.identity, tunnel.connection.peer_chain());
        // Reading does not wait for writing. Else two gateways whose links are full would withhold each other's credits.
        tokio::select! {
            Err(error) = read_all(&mut self.halves.receive, &mut self.buffer, context, tunnel) => error,
            Err(error) = write_all(&mut self.halves.send, context, tunnel) => error,
            reason = peer.distrusted() => {
                tunnel.connection.close(CloseCode::UnknownCluster, &reason.to_string());
                ControlError::Distrusted(Box::new(reason))
            }
        }
    }
}

async fn send(to: &mut SendHalf, messages: impl IntoIterator<Item = Message>) -> Result<(), ControlError> {
    let mut frames = BytesMut::new();
    for message in messages {
        frame::encode_into(Kind::Control, &TunnelMessage { message: Some(message) }, &mut frames)?;
    }
    Ok(to.write(frames.freeze()).await?)
}

async fn write_all(to: &mut SendHalf, context: &Context, tunnel: &Tunnel) -> Result<Infallible, ControlError> {
    let goaway = draining(context, tunnel);
    tokio::pin!(goaway);
    let mut is_goaway_sent = false;
    loop {
        tokio::select! {
            messages = tunnel.outbox.take() => send(to, messages).await?,
            goaway = &mut goaway, if !is_goaway_sent => {
                is_goaway_sent = true;
                send(to, [Message::Goaway(goaway)]).await?;
            }
        }
    }
}

/// Ends when the peer must open no new streams on this tunnel, and returns the announcement.
async fn draining(context: &Context, tunnel: &Tunnel) -> Goaway {
    tokio::select! {
        biased;
        () = context.drain.draining() => {
            Goaway { reason: context.drain.reason().unwrap_or_default(), process_stops: !tunnel.peer.is_version_1() }
        }
        () = tunnel.draining() => Goaway { reason: "the tunnel is no longer needed".into(), process_stops: false },
    }
}

async fn read_all(
    from: &mut ReceiveHalf,
    buffer: &mut BytesMut,
    context: &Context,
    tunnel: &Tunnel,
) -> Result<Infallible, ControlError> {
    let mut last_heartbeat: Option<Instant> = None;
    loop {
        let message: TunnelMessage = frame::decode(Kind::Control, frame_reader::next(from, buffer).await?)?;
        let now = Instant::now();
        match message.message {
            Some(Message::Probe(probe)) => {
                let congested = !tunnel.peer.is_version_1() && tunnel.is_congested.load(Ordering::Relaxed);
                let loss_free = !tunnel.peer.is_version_1() && tunnel.is_loss_free(now);
                let headroom = context.headroom.get().into();
                tunnel.outbox.send_probe_response(ProbeResponse {
                    sequence: probe.sequence,
                    congested,
                    loss_free,
                    headroom,
                    worker_busy: tunnel.is_worker_busy.load(Ordering::Relaxed),
                });
            }
            Some(Message::ProbeResponse(response)) => {
                tunnel.on_probe_answer(response.sequence, now);
                tunnel.is_peer_congested.store(response.congested, Ordering::Relaxed);
                tunnel.is_peer_loss_free.store(response.loss_free, Ordering::Relaxed);
                tunnel.is_peer_worker_busy.store(response.worker_busy, Ordering::Relaxed);
                tunnel.has_peer_room.store(response.headroom() == Headroom::Ample, Ordering::Relaxed);
            }
            Some(Message::Credit(credit)) => tunnel.credits.apply(&credit),
            Some(Message::Heartbeat(statement)) => {
                if last_heartbeat.is_none_or(|at| now.saturating_duration_since(at) >= MIN_HEARTBEAT_INTERVAL) {
                    last_heartbeat = Some(now);
                    // Control verifies it. If the queue is full, it is dropped, because the next one follows in a second.
                    let _ = context.heartbeats.try_send(statement.into());
                }
            }
            Some(Message::TransitOffer(offer)) => {
                let clusters = offer.clusters.iter().take(MAX_OFFERED).filter_map(|name| name.parse().ok());
                *tunnel.transit_offer.lock() = clusters.collect();
            }
            Some(Message::SuccessorQuery(_)) => {
                tunnel.outbox.send_successor_answer(context.tunnels.on_successor_query(tunnel, now));
            }
            Some(Message::SuccessorAnswer(answer)) => tunnel.succession.record_answer(answer.has_successor),
            Some(Message::Goaway(goaway)) => on_goaway(context, tunnel, &goaway, now),
            // A newer peer may send messages that this build does not know.
            Some(Message::Hello(_)) | None => {}
        }
    }
}

fn on_goaway(context: &Context, tunnel: &Tunnel, goaway: &Goaway, now: Instant) {
    if !tunnel.is_draining() {
        let reason = &goaway.reason;
        tracing::info!(
            tunnel = tunnel.info.id,
            reason,
            "the peer drains this tunnel: it opens and accepts no new streams"
        );
    }
    tunnel.mark_draining(now);
    if goaway.process_stops {
        context.tunnels.mark_process_draining(tunnel, now);
    }
    context.tunnels.request_update();
}
