//! Opens a further leg of a stream. Both gateways check it as they check any stream, and the two proxies prove their key.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use isthmus_http::{ReadAhead, Transport};
use isthmus_mesh::{internal::close_reason::CloseReason, model::ConnectionPool, name::ClusterName};
use isthmus_wire::{
    frame::Kind,
    movable::{Move, Position, StreamKey},
    tunnel::{Accept, Header, OpenResponse, Reason, Refuse, Resume, ResumeResponse, open_response::Outcome},
};
use tokio::{io::AsyncWriteExt, time::timeout};

use super::FirstLeg;
use crate::{
    upstream::{connect::GATEWAY_CONNECT_TIMEOUT, lifetime, path::LegPath, preface::read_frame},
    worker::Shared,
};

/// Limit for the answers of the gateways and the server, beyond [`ANSWER_RTTS`] round trips.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(1500);
const ANSWER_RTTS: u32 = 3;
/// For a lane, the local gateway first dials up to four times, in three round trips each.
const LANE_ANSWER_RTTS: u32 = ANSWER_RTTS + 12;

#[derive(Debug, thiserror::Error)]
pub(super) enum LegError {
    /// Every other way would give the same answer.
    #[error("{0}")]
    Refused(String),
    /// The same, because the export is withdrawn.
    #[error("{0}")]
    NotExported(String),
    /// The remote gateway has waited in vain for the server's proxy.
    #[error("{0}")]
    Unanswered(String),
    #[error(transparent)]
    Failed(#[from] io::Error),
    #[error("no local east-west gateway has a usable path to the cluster")]
    NoPath,
    #[error("the local cluster is ejected from the mesh")]
    Ejected,
    #[error("it loses one leg after the other")]
    TooManyLosses,
}

impl LegError {
    fn of_gateway(refuse: Refuse) -> Self {
        match refuse.reason() {
            Reason::NotExported => Self::NotExported(refuse.detail),
            Reason::NoEndpoint | Reason::Forbidden => Self::Refused(refuse.detail),
            Reason::Timeout => Self::Unanswered(refuse.detail),
            _ => failed(&refuse.detail),
        }
    }

    pub(super) fn is_refusal(&self) -> bool {
        matches!(self, Self::Refused(_) | Self::NotExported(_))
    }

    /// Returns why a stream ends that gets no leg. The status warns of a lost way, and not of what an owner has asked for.
    pub(super) fn close_reason(&self) -> CloseReason {
        if matches!(self, Self::NotExported(_)) { CloseReason::NotOffered } else { CloseReason::Lost }
    }
}

/// A leg that the server has adopted.
pub(super) struct NewLeg {
    pub(super) socket: Box<dyn Transport>,
    pub(super) number: u64,
    pub(super) kind: Move,
    /// The number of bytes that the server has.
    pub(super) received: u64,
    pub(super) path: LegPath,
    pub(super) accept: Accept,
}

pub(super) struct LegOpener {
    pub(super) cluster: ClusterName,
    key: StreamKey,
    header: Header,
    settings: Option<Arc<ConnectionPool>>,
    /// Each attempt has a number of its own, so that the server can tell a late attempt from the newest one.
    number: u64,
}

impl LegOpener {
    pub(super) fn new(key: StreamKey, first: &FirstLeg<'_>) -> Self {
        let header = Header {
            endpoint_id: first.accept.endpoint_id.clone(),
            endpoint_zone: first.accept.zone.clone(),
            replica: first.accept.replica,
            opaque: first.is_opaque,
            avoid: Vec::new(),
            ..first.header.clone()
        };
        Self { cluster: first.key.cluster.clone(), key, header, settings: first.key.settings.clone(), number: 0 }
    }

    pub(super) fn endpoint_zone(&self) -> &str {
        &self.header.endpoint_zone
    }

    pub(super) async fn open(
        &mut self,
        shared: &Shared,
        gateway: SocketAddr,
        position: Position,
        is_lane: bool,
    ) -> Result<NewLeg, LegError> {
        self.number += 1;
        shared.snapshot.load().zone().clone_into(&mut self.header.source_zone);
        let resume = Resume { lane: is_lane, ..self.key.request(self.number, position) };
        let header = Header { resume: Some(resume), ..self.header.clone() };
        let round_trips = if is_lane { LANE_ANSWER_RTTS } else { ANSWER_RTTS };
        let limit = ANSWER_TIMEOUT + shared.path_updates.rtt(gateway, &self.cluster) * round_trips;
        timeout(limit, self.exchange(shared, gateway, &header)).await.map_err(io::Error::from)?
    }

    async fn exchange(&self, shared: &Shared, gateway: SocketAddr, header: &Header) -> Result<NewLeg, LegError> {
        let signed = shared.connector.sign_header(header).ok_or_else(|| failed("there is no gateway credential"))?;
        let connecting = timeout(GATEWAY_CONNECT_TIMEOUT, shared.network().connect(gateway));
        let socket = connecting.await.map_err(io::Error::from)??;
        socket.set_nodelay(true)?;
        lifetime::set_keepalive(&socket, self.settings.as_deref());
        let mut socket = ReadAhead::new(socket);
        socket.write_all(&signed).await?;
        let answer: OpenResponse = read_frame(&mut socket, Kind::OpenResponse).await?;
        let accept = match answer.outcome {
            Some(Outcome::Accept(accept)) if accept.movable => accept,
            Some(Outcome::Refuse(refuse)) => return Err(LegError::of_gateway(refuse)),
            _ => return Err(failed("the gateway is of an earlier release")),
        };
        let response: ResumeResponse = read_frame(&mut socket, Kind::ResumeResponse).await?;
        if !response.refusal.is_empty() {
            return Err(LegError::Refused(response.refusal));
        }
        let kind = self.key.verify_response(self.number, &response).ok_or_else(|| failed("the response is forged"))?;
        let path = LegPath::new(&shared.path_updates, gateway, &self.cluster, &accept.tunnel);
        Ok(NewLeg { socket: Box::new(socket), number: self.number, kind, received: response.received, path, accept })
    }
}

fn failed(reason: &str) -> LegError {
    LegError::Failed(io::Error::other(reason))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_withdrawn_export_ends_a_stream_but_is_no_lost_way() {
        for (reason, is_refusal, close_reason) in [
            (Reason::NotExported, true, CloseReason::NotOffered),
            (Reason::NoEndpoint, true, CloseReason::Lost),
            (Reason::Timeout, false, CloseReason::Lost),
            (Reason::NoTunnel, false, CloseReason::Lost),
        ] {
            let error = LegError::of_gateway(Refuse { reason: reason.into(), ..Refuse::default() });
            assert_eq!((error.is_refusal(), error.close_reason()), (is_refusal, close_reason), "{reason:?}");
        }
    }
}
