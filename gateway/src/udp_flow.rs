//! Carries a UDP flow between its stream and its local side, which is a proxy at one gateway and an endpoint at the other.
//!
//! Nothing here waits for a receiver. A payload that its next hop cannot take goes into a bounded queue, or is dropped
//! and counted. When either side ends the flow, payloads that are still on their way are lost.
//!
//! In the metrics, `tunnel_full`, `proxy_full` and `socket_full` name the next hop that could not take a payload.
//! `flow_full` means that the gateway itself was too slow.

pub(crate) mod buffer;
pub(crate) mod dispatch;
mod tunnel_side;
mod turn;

use std::convert::Infallible;

use bytes::Bytes;
use isthmus_runtime::slots::Slot;
use tokio::time::{Instant, sleep, sleep_until};

use self::{
    tunnel_side::{Receiver, Sender},
    turn::Turn,
};
use crate::{context::Context, drain_gate::QUIET_PERIOD, stream::Stream, transfers::Meter, tunnel::Tunnel};

/// The reason for which a flow ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    /// The proxy or the other gateway closed it.
    Closed,
    /// It carried no payload for the idle timeout.
    Idle,
    /// A newer flow took its slot.
    Evicted,
    /// The gateway or the tunnel drains.
    Draining,
    /// The export was withdrawn.
    NotExported,
    /// The policy of the service now rules out the cluster that gives transit.
    TransitForbidden,
    /// The endpoint is gone, or no longer usable.
    NoEndpoint,
    /// ICMP says that the endpoint or its port is unreachable.
    Unreachable,
    /// The tunnel is closed, or has been silent for so long that it is replaced.
    NoTunnel,
}

impl End {
    fn as_str(self) -> &'static str {
        match self {
            Self::Closed => "closed",
            Self::Idle => "idle",
            Self::Evicted => "evicted",
            Self::Draining => "draining",
            Self::NotExported => "not_exported",
            Self::TransitForbidden => "transit_forbidden",
            Self::NoEndpoint => "no_endpoint",
            Self::Unreachable => "unreachable",
            Self::NoTunnel => "no_tunnel",
        }
    }
}

/// The side of a flow inside the local cluster.
pub(crate) trait LocalSide {
    /// The direction of its flows in metrics, `out` or `in`.
    const DIRECTION: &'static str;

    /// Returns the next payload for the other cluster. A cancelled call loses nothing.
    fn receive(&mut self, context: &Context) -> impl Future<Output = Result<Bytes, End>> + Send;

    /// Passes on a payload of the other cluster, or drops it.
    fn deliver(&mut self, context: &Context, payload: &[u8]) -> Result<(), End>;
}

/// Carries an accepted flow until it ends by itself, or until `abort` gives a reason.
pub(crate) async fn run<L: LocalSide>(
    context: &Context,
    mut stream: Stream,
    mut local: L,
    slot: Slot,
    abort: impl Future<Output = End>,
) {
    let tunnel = &*stream.tunnel;
    let open = context.metrics.udp.open_flows.with_label_values(&[L::DIRECTION, tunnel.info.cluster.as_str()]);
    open.inc();
    // Payloads are counted whole, whether a datagram or the stream carries them.
    let meter = std::mem::take(&mut stream.grants.meter);
    let sender = Sender::new(tunnel, stream.credit.as_ref(), &context.metrics.udp);
    let unread = std::mem::take(&mut stream.unread);
    let receiver = Receiver::new(tunnel, &mut stream.halves.receive, &mut stream.grants, stream.inbox.as_ref(), unread);
    let end = tokio::select! {
        biased;
        end = abort => end,
        () = slot.evicted() => End::Evicted,
        () = draining(context, tunnel) => End::Draining,
        Err(end) = relay(context, &mut local, &sender, receiver, &meter) => end,
        Err(end) = sender.write_queue(&mut stream.halves.send) => end,
    };
    // A reset could overtake the answer, and the other gateway would then blame the tunnel.
    let _ = stream.halves.send.finish();
    open.dec();
    context.metrics.udp.ended_flows.with_label_values(&[L::DIRECTION, end.as_str()]).inc();
    tracing::debug!(tunnel = tunnel.info.id, reason = end.as_str(), "a UDP flow ended");
}

/// Ends when a flow would hold up a drain. A busy flow never ends by itself, and its proxy can open another one at once.
async fn draining(context: &Context, tunnel: &Tunnel) {
    let tunnel_drains = async {
        tunnel.draining().await;
        // The replies to queries that were just sent still arrive.
        sleep(QUIET_PERIOD.max(tunnel.rtt() * 2)).await;
    };
    tokio::select! {
        () = context.drain_gate.closed() => {}
        () = tunnel_drains => {}
    }
}

async fn relay(
    context: &Context,
    local: &mut impl LocalSide,
    sender: &Sender<'_>,
    mut receiver: Receiver<'_>,
    meter: &Meter,
) -> Result<Infallible, End> {
    let timeout = context.limits.flow_idle_timeout;
    let mut active_at = Instant::now();
    let idle = sleep_until(active_at + timeout);
    tokio::pin!(idle);
    let mut turn = Turn::default();
    loop {
        let size = tokio::select! {
            payload = local.receive(context) => {
                let payload = payload?;
                sender.send(&payload);
                meter.add_sent(payload.len());
                payload.len()
            }
            payload = receiver.next(&context.metrics.udp) => {
                let payload = payload?;
                meter.add_received(payload.len());
                local.deliver(context, &payload)?;
                payload.len()
            }
            () = &mut idle => {
                if active_at.elapsed() >= timeout {
                    return Err(End::Idle);
                }
                // The timer moves only when it fires, which is cheaper than moving it for each payload.
                idle.as_mut().reset(active_at + timeout);
                continue;
            }
        };
        active_at = Instant::now();
        turn.spend(size).await;
    }
}
