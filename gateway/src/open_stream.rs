//! Opens a stream to a remote cluster: selects the tunnel, waits for the answer, and tries another tunnel if that can
//! help.
//!
//! If no answer at all arrives on a tunnel, it is given up after half of the time that is left, because its gateway may
//! be gone. If its gateway drains, or if the tunnel breaks, the next one is tried at once. Only a header and a
//! ClientHello are sent again, never a part of a request. So a server may get the request for one leg twice.
//!
//! A client that has no other cluster to go to gains nothing from a quick refusal. Its stream waits until the client's
//! own deadline, unless the path is lost.
//!
//! For a further leg, `Reason::Timeout` is left to the remote gateway, and says that the server's proxy does not answer.
//! The client may then give its stream up, which a slow link must never cause.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::BytesMut;
use isthmus_mesh::name::{ClusterName, ServiceName, SpiffeId};
use isthmus_wire::{
    frame::{self, Kind},
    tunnel::{Accept, Header, OpenResponse, Purpose, Reason, Refuse, open_response},
};

use crate::{
    context::Context,
    inbound::DIAL_TIMEOUT,
    path::{State, TunnelHealth},
    refusal::refuse,
    stream::Stream,
    tunnel::Tunnel,
    tunnels::Pick,
};

/// The shortest time that an answer is waited for.
const MIN_ANSWER_TIMEOUT: Duration = Duration::from_millis(250);
/// An answer is waited for at least this many round trips.
const ANSWER_TIMEOUT_RTTS: u32 = 3;
/// The longest time that a client without another cluster may wait.
const MAX_ANSWER_TIMEOUT: Duration = Duration::from_secs(60);
/// The most tunnels that are given up for a short silence, plus the last one.
const MAX_TUNNELS_TRIED: usize = 3;
/// The most tunnels that are tried for a client without another cluster.
const MAX_TUNNELS_AS_LAST_RESORT: usize = 8;
/// The first protocol version whose gateways know `Header.resume`.
const MOVES_SINCE: u32 = 3;

/// What a client asks for.
#[derive(Debug)]
pub struct Destination {
    /// The remote cluster.
    pub cluster: ClusterName,
    /// The service.
    pub service: ServiceName,
    /// The header, with the verified source.
    pub header: Header,
}

impl Destination {
    /// Returns the best zone for the remote gateway: that of the endpoint if it is known. Otherwise it is this gateway's
    /// zone, which a cluster in the same region may have too.
    pub(crate) fn preferred_zone<'a>(&'a self, own_zone: &'a str) -> &'a str {
        let named = [self.header.endpoint_zone.as_str(), self.header.zone.as_str()];
        named.into_iter().find(|zone| !zone.is_empty()).unwrap_or(own_zone)
    }
}

/// A stream that the remote gateway accepted.
pub struct OpenedStream {
    /// The stream.
    pub stream: Stream,
    /// The answer for the client.
    pub answer: BytesMut,
}

/// The reason for which an attempt on one tunnel failed.
enum OpenError {
    /// Other tunnels would give the same answer.
    Final(Refuse),
    /// Another tunnel may succeed.
    Retryable(Refuse),
}

impl From<Refuse> for OpenError {
    /// A refusal holds for every gateway of the remote cluster, unless it is about the gateway itself.
    fn from(refused: Refuse) -> Self {
        match refused.reason() {
            Reason::Draining | Reason::NoTunnel => Self::Retryable(refused),
            _ => Self::Final(refused),
        }
    }
}

/// Opens a stream and sends the header, followed by the first bytes of the client.
///
/// # Errors
/// The refusal that the client gets.
pub async fn open(context: &Context, destination: &Destination, first: &[u8]) -> Result<OpenedStream, Refuse> {
    let mut opening = Opening { context, destination, first, began: Instant::now(), tried: Vec::new() };
    let is_last_resort = destination.header.last_resort;
    let max_tunnels = if is_last_resort { MAX_TUNNELS_AS_LAST_RESORT } else { MAX_TUNNELS_TRIED };
    let mut last_refusal = None;
    while opening.tried.len() < max_tunnels
        && let Some(pick) = opening.pick(is_last_resort)
    {
        opening.tried.push(Arc::clone(&pick.tunnel));
        match opening.attempt(&pick).await {
            Ok(opened) => return Ok(opened),
            Err(OpenError::Final(refused)) => return Err(refused),
            Err(OpenError::Retryable(refused)) => last_refusal = Some(refused),
        }
    }
    Err(last_refusal.unwrap_or_else(|| opening.no_tunnel()))
}

struct Opening<'a> {
    context: &'a Context,
    destination: &'a Destination,
    first: &'a [u8],
    began: Instant,
    tried: Vec<Arc<Tunnel>>,
}

impl Opening<'_> {
    fn pick(&self, accepts_suspect: bool) -> Option<Pick> {
        let Destination { cluster, service, .. } = self.destination;
        let is_allowed = |tunnel: &Tunnel| {
            !self.is_too_old(tunnel)
                && tunnel.info.via().is_none_or(|via| self.context.snapshots.current().allows_transit(service, via))
        };
        let own_zone = self.context.current_zone();
        let zone = self.destination.preferred_zone(&own_zone);
        self.context.tunnels.pick_in_zone(cluster, zone, &self.tried, is_allowed, accepts_suspect)
    }

    /// Returns true if the stream is a UDP flow, and the peer would take its header for that of a TCP connection. The same
    /// holds for a further leg of a movable stream.
    fn is_too_old(&self, tunnel: &Tunnel) -> bool {
        let header = &self.destination.header;
        (tunnel.peer.is_version_1() && header.purpose == i32::from(Purpose::Udp))
            || (tunnel.peer.version < MOVES_SINCE && header.resume.is_some())
    }

    fn no_tunnel(&self) -> Refuse {
        let Destination { cluster, service, .. } = self.destination;
        let forbidden = self.context.tunnels.pick(cluster, &[], |_| true, false);
        let state = if let Some(via) = forbidden.as_ref().and_then(|pick| pick.tunnel.info.via()) {
            format!("only {via} gives transit, and the constraints of the policy for {service} rule it out")
        } else if forbidden.is_some_and(|pick| self.is_too_old(&pick.tunnel)) {
            match self.destination.header.resume {
                Some(_) => format!("its gateways cannot move connections; upgrade {cluster}"),
                None => format!("its gateways speak protocol version 1, which carries no UDP; upgrade {cluster}"),
            }
        } else if self.context.tunnels.connectivity().borrow().contains_key(cluster) {
            "none is usable".to_owned()
        } else {
            "none is up yet".to_owned()
        };
        refuse(Reason::NoTunnel, &format!("no tunnel to {cluster}: {state}"))
    }

    async fn attempt(&self, pick: &Pick) -> Result<OpenedStream, OpenError> {
        let tunnel = &pick.tunnel;
        let header = &self.destination.header;
        let usual = MIN_ANSWER_TIMEOUT.max(tunnel.rtt() * ANSWER_TIMEOUT_RTTS);
        let clients = Duration::from_millis(header.deadline_ms.into());
        let is_further_leg = header.resume.is_some();
        // The remote gateway reports a silent proxy only after it has dialled in vain.
        let min_limit = if is_further_leg { usual + DIAL_TIMEOUT } else { usual };
        let limit = if header.last_resort { clients.min(MAX_ANSWER_TIMEOUT).max(min_limit) } else { min_limit };
        let left = limit.saturating_sub(self.began.elapsed());
        // The remote gateway must not try endpoints for longer than anybody waits. To it, 0 means no limit.
        let deadline = if clients.is_zero() { left } else { clients.min(left) };
        let deadline_ms = u32::try_from(deadline.as_millis()).unwrap_or(u32::MAX).max(1);
        let onward = Header { deadline_ms, last_resort: false, ..header.clone() };
        let before = tunnel.answers();
        let is_silent = || tunnel.answers() == before;
        let too_late = |waited: Duration| {
            if is_silent() {
                tunnel.mark_suspect();
            }
            let Destination { cluster, .. } = self.destination;
            let waited = waited.as_millis();
            let reason = if is_further_leg { Reason::NoTunnel } else { Reason::Timeout };
            refuse(reason, &format!("{cluster} did not answer within {waited} ms on tunnel {}", tunnel.info.id))
        };
        let may_leave_early = pick.has_alternative && self.tried.len() < MAX_TUNNELS_TRIED;
        let silence = async {
            tokio::time::sleep(usual.saturating_sub(self.began.elapsed()) / 2).await;
            if !is_silent() {
                std::future::pending::<()>().await;
            }
        };
        let answer = tokio::select! {
            biased;
            answer = Stream::open(tunnel, onward, self.first) => answer,
            () = tokio::time::sleep(left) => return Err(OpenError::Final(too_late(limit))),
            () = silence, if may_leave_early => return Err(OpenError::Retryable(too_late(self.began.elapsed()))),
            () = self.is_hopeless(tunnel), if header.last_resort => {
                return Err(OpenError::Retryable(too_late(self.began.elapsed())));
            }
        };
        let broken = |error| refuse(Reason::NoTunnel, &format!("{} broke: {error}", tunnel.info.id));
        let (mut stream, accept) = answer.map_err(broken)?.inspect_err(|refused| {
            if refused.reason() == Reason::Draining {
                tunnel.mark_refusing();
                self.context.tunnels.request_update();
            }
        })?;
        stream.grants.meter = self.context.transfers.meter(header, &self.context.current_zone(), tunnel, &accept.zone);
        stream.grants.meter.add_sent(self.first.len());
        if !tunnel.peer.zone.is_empty() && tunnel.peer.zone != accept.zone {
            self.context.tunnels.seek_zone(&self.destination.cluster, &accept.zone);
        }
        Ok(OpenedStream { stream, answer: answer_for_client(self.context, tunnel, accept)? })
    }

    /// Ends when the path is lost, or when `tunnel` is suspect and another one is not.
    async fn is_hopeless(&self, tunnel: &Tunnel) {
        let mut connectivity = self.context.tunnels.connectivity();
        loop {
            let current = connectivity.borrow_and_update().clone();
            let Some(cluster) = current.get(&self.destination.cluster) else { return };
            let is_suspect = cluster.tunnels.get(&tunnel.info.id) == Some(&TunnelHealth::Suspect);
            if cluster.path.state == State::Lost || (is_suspect && self.pick(false).is_some()) {
                return;
            }
            // The sender lives as long as the context.
            let _ = connectivity.changed().await;
        }
    }
}

/// Completes the answer with what this gateway knows of the path, and encodes it.
pub(crate) fn answer_for_client(context: &Context, tunnel: &Tunnel, mut accept: Accept) -> Result<BytesMut, Refuse> {
    accept.tunnel.clone_from(&tunnel.info.id);
    accept.rtt_us = tunnel.rtt_us();
    let own_timeout = context.quic.outage_timeout_seconds();
    accept.outage_timeout_seconds = match accept.outage_timeout_seconds {
        // A gateway of 0.4.0 does not state its timeout.
        0 => own_timeout,
        of_peer => of_peer.min(own_timeout),
    };
    accept.local_gateway = context.name.to_string();
    let remote = SpiffeId::system(&tunnel.info.trust_domain, "gateway");
    accept.gateway_identity = remote.map_or_else(|_| String::new(), |identity| identity.to_string());
    let answer = OpenResponse { outcome: Some(open_response::Outcome::Accept(accept)) };
    let mut frame = BytesMut::new();
    frame::encode_into(Kind::OpenResponse, &answer, &mut frame)
        .map_err(|error| refuse(Reason::Forbidden, &error.to_string()))?;
    Ok(frame)
}
