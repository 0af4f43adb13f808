//! A lane: one leg of a heavy stream, on a TCP connection of its own between two gateways (`docs/architecture/lanes.md`).
//! `outbound::lane` dials it, and `inbound::lane` accepts it.
//!
//! ```text
//! dialling gateway                       accepting gateway
//!                  ◄──── mutual TLS ────►
//!                  ◄──── TunnelHello
//!           Header ────►
//!                  ◄──── OpenResponse, ResumeResponse
//!       END_OF_TLS ────►
//!                  ◄──── the bytes of the proxies ────►
//! ```
//! The gateways take turns, so neither TLS session can read beyond its last record.
//!
//! A load balancer may turn a reset into an orderly end. So a server takes any end of a lane for a lost leg, and
//! notices a dead client's proxy only when its wait for a repair ends.

use std::{future::poll_fn, io, net::Shutdown, sync::Arc, task::Poll, time::Duration};

use bytes::BytesMut;
use isthmus_http::batching::Turn;
use isthmus_runtime::tls::VerifiedPeer;
use isthmus_wire::{
    frame::{self, Kind},
    movable::BREAK_GRACE,
    tunnel::{Header, Reason, Refuse},
};
use prost::Message;
use socket2::SockRef;
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt, Interest},
    net::TcpStream,
    sync::OwnedSemaphorePermit,
};

use crate::{
    context::Context,
    frame_reader,
    proxy_watch::ProxyWatch,
    refusal::refuse,
    splice::Pipes,
    transfers::Meter,
    tunnel::{StreamGuard, Tunnel},
};

/// The first byte outside of TLS. It tells that the dialling gateway has read the last record.
pub(crate) const END_OF_TLS: u8 = 0;

/// Returns true if a header asks for a lane.
pub(crate) fn is_requested(header: &Header) -> bool {
    header.resume.as_ref().is_some_and(|resume| resume.lane)
}

/// Checks what both gateways demand of a lane, and reserves its place.
pub(crate) fn admit(context: &Context, header: &Header) -> Result<OwnedSemaphorePermit, Refuse> {
    // A new stream or a repair could show the proxies' handshake to the network, with their names and their key exchange.
    if !header.resume.as_ref().is_some_and(|resume| resume.lane && resume.hands_over.is_some()) {
        return Err(refuse(Reason::Forbidden, "a stream enters a lane only by a handover"));
    }
    let permit = Arc::clone(&context.limits.lanes).try_acquire_owned();
    permit.map_err(|_| refuse(Reason::Overloaded, &format!("gateway {} is at its limit of lanes", context.name)))
}

pub(crate) async fn send(to: &mut (impl AsyncWrite + Unpin), kind: Kind, message: &impl Message) -> io::Result<()> {
    let frame = frame::encode(kind, message).map_err(io::Error::other)?;
    to.write_all(&frame).await?;
    to.flush().await
}

/// Reads a message, and leaves the bytes behind it in `buffer`.
pub(crate) async fn receive<M: Message + Default>(
    from: &mut (impl AsyncRead + Unpin),
    buffer: &mut BytesMut,
    kind: Kind,
) -> io::Result<M> {
    let frame = frame_reader::first(from, buffer).await.map_err(io::Error::other)?;
    frame::decode(kind, frame).map_err(io::Error::other)
}

/// A lane that has left TLS.
pub(crate) struct Lane {
    /// The connection with the other gateway.
    pub(crate) socket: TcpStream,
    pub(crate) peer: VerifiedPeer,
    /// The lane counts as a stream of this tunnel, and ends with it.
    pub(crate) owner: Arc<Tunnel>,
    pub(crate) meter: Meter,
    pub(crate) _open: StreamGuard,
    pub(crate) _permit: OwnedSemaphorePermit,
}

impl Lane {
    /// Relays until both directions have ended, or until `abort` gives a reason to reset them. `direction` is `in` or `out`.
    pub(crate) async fn run(
        self,
        context: &Context,
        direction: &str,
        proxy: TcpStream,
        abort: impl Future<Output = io::Error>,
    ) {
        let labels = [direction, self.owner.info.cluster.as_str()];
        let gauges =
            [&context.metrics.open_streams, &context.metrics.open_lanes].map(|all| all.with_label_values(&labels));
        gauges.iter().for_each(|open| open.inc());
        let result = tokio::select! {
            biased;
            relayed = self.relay(context, &proxy) => relayed,
            reason = abort => Err(reason),
            reason = self.peer.distrusted() => Err(io::Error::other(reason.to_string())),
            () = self.owner.connection.closed() => Err(io::Error::other("the tunnel of the lane has ended")),
        };
        if let Err(error) = result {
            context.record_broken_stream(direction, &self.owner, &error);
        }
        gauges.iter().for_each(|open| open.dec());
    }

    async fn relay(&self, context: &Context, proxy: &TcpStream) -> io::Result<()> {
        let set_linger = |time: Option<Duration>| {
            SockRef::from(proxy).set_linger(time)?;
            SockRef::from(&self.socket).set_linger(time)
        };
        // Both proxies must see a reset, also if this process is killed.
        set_linger(Some(Duration::ZERO))?;
        SockRef::from(&self.socket).set_keepalive(true)?;
        let carried = context.metrics.lane_bytes.with_label_values(&[self.owner.info.cluster.as_str()]);
        let sending = copy(&context.pipes, proxy, &self.socket, |bytes| {
            self.owner.traffic.add_sent_on_lane(bytes);
            self.meter.add_sent(bytes);
            carried.inc_by(bytes as u64);
        });
        let receiving = copy(&context.pipes, &self.socket, proxy, |bytes| {
            self.owner.traffic.add_received_on_lane(bytes);
            self.meter.add_received(bytes);
            carried.inc_by(bytes as u64);
        });
        // The last bytes of a proxy often say why it has left, so they get time to arrive before the lane is reset.
        let sending = async {
            match sending.await {
                Err(Break::Reading(error)) => {
                    let _ = SockRef::from(&self.socket).shutdown(Shutdown::Write);
                    fail_after_grace(error).await
                }
                Err(Break::Writing(error)) => Err(error),
                Ok(()) => Ok(()),
            }
        };
        let receiving = async {
            match receiving.await {
                Err(Break::Reading(error)) => Err(error),
                Err(Break::Writing(error)) => fail_after_grace(error).await,
                Ok(()) => Ok(()),
            }
        };
        // While one connection is stuck, neither direction may touch the other connection and so find its reset.
        let unnoticed_reset = async {
            tokio::select! {
                _ = proxy.ready(Interest::ERROR) => {}
                _ = self.socket.ready(Interest::ERROR) => {}
            }
            fail_after_grace(io::ErrorKind::ConnectionReset.into()).await
        };
        let mut watch = ProxyWatch::new();
        // It never ends, because the copy finds the connection broken.
        let watching = poll_fn(|cx| {
            watch.poll(cx, proxy);
            Poll::Pending
        });
        tokio::select! {
            biased;
            copied = async { tokio::try_join!(sending, receiving) } => copied.and_then(|_| set_linger(None)),
            failed = unnoticed_reset => failed,
            never = watching => never,
        }
    }
}

async fn fail_after_grace(error: io::Error) -> io::Result<()> {
    tokio::time::sleep(BREAK_GRACE).await;
    Err(error)
}

/// Where one direction broke.
enum Break {
    Reading(io::Error),
    Writing(io::Error),
}

/// Relays one direction, and passes its end on.
async fn copy(pipes: &Pipes, from: &TcpStream, to: &TcpStream, count: impl Fn(usize)) -> Result<(), Break> {
    let mut turn = Turn::default();
    loop {
        let piece = pipes.read(from).await.map_err(Break::Reading)?;
        let length = piece.length;
        count(length);
        pipes.write(piece, to).await.map_err(Break::Writing)?;
        if length == 0 {
            return SockRef::from(to).shutdown(Shutdown::Write).map_err(Break::Writing);
        }
        if turn.is_over_after(length) {
            tokio::task::yield_now().await;
        }
    }
}
