//! Accepts a lane. Its header passes the same checks as that of a stream on the tunnel that the lane belongs to.

use std::{io, sync::Arc};

use bytes::BytesMut;
use isthmus_mesh::name::{ServiceName, SpiffeId};
use isthmus_runtime::{
    slots::Slot,
    tls::{self, ClientAuth, VerifiedPeer},
};
use isthmus_wire::{
    frame::Kind,
    tunnel::{Header, OpenResponse, Reason, Refuse, ResumeResponse, TunnelHello, open_response::Outcome},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    sync::OwnedSemaphorePermit,
    time::timeout,
};
use tokio_rustls::TlsAcceptor;

use super::{connect, export_withdrawn, record_refusal, tcp_endpoint::ConnectedEndpoint};
use crate::{
    context::Context,
    frame_reader::FIRST_FRAME_TIMEOUT,
    lane::{self, END_OF_TLS, Lane},
    refusal::{reason_name, refuse},
    transfers::Meter,
    transport::tls::{LANE_ALPN, server_config},
    tunnel::{StreamGuard, Tunnel},
};

/// A leg that the endpoint's proxy has taken.
struct Leg {
    owner: Arc<Tunnel>,
    service: ServiceName,
    endpoint: ConnectedEndpoint,
    response: ResumeResponse,
    /// What the proxy has sent behind its response.
    unread: BytesMut,
    open: StreamGuard,
    lane_permit: OwnedSemaphorePermit,
    stream_permit: OwnedSemaphorePermit,
}

/// Serves a connection that has begun with `client_hello`. An accepted lane goes on in a task of its own.
pub(crate) async fn accept(
    context: &Context,
    mut socket: TcpStream,
    client_hello: BytesMut,
    slot: Slot,
) -> io::Result<()> {
    let (read, write) = socket.split();
    let rewound = tokio::io::join(io::Cursor::new(client_hello).chain(read), write);
    let acceptor = TlsAcceptor::from(server_config(&context.identity, &[LANE_ALPN], ClientAuth::Required));
    let greeting = async {
        let mut session = acceptor.accept(rewound).await?;
        let hello = TunnelHello { process: context.process, ..TunnelHello::default() };
        lane::send(&mut session, Kind::LaneHello, &hello).await?;
        let header: Header = lane::receive(&mut session, &mut BytesMut::new(), Kind::Header).await?;
        io::Result::Ok((session, header))
    };
    let greeted = slot.unless_evicted(timeout(FIRST_FRAME_TIMEOUT, greeting)).await;
    let (mut session, header) = greeted.ok_or_else(|| io::Error::other("a newer connection has displaced it"))???;
    drop(slot);
    let chain = session.get_ref().1.peer_certificates();
    let peer = VerifiedPeer::new(&context.identity, chain.unwrap_or_default());
    let identity = tls::peer_spiffe_id(chain).ok_or_else(|| io::Error::other("the peer shows no identity"))?;

    let leg = match decide(context, &identity, &header).await {
        Ok(leg) => leg,
        Err(refused) => {
            let answer = OpenResponse { outcome: Some(Outcome::Refuse(refused)) };
            return lane::send(&mut session, Kind::OpenResponse, &answer).await;
        }
    };
    let answer = OpenResponse { outcome: Some(Outcome::Accept(leg.endpoint.accept.clone())) };
    lane::send(&mut session, Kind::OpenResponse, &answer).await?;
    lane::send(&mut session, Kind::ResumeResponse, &leg.response).await?;
    drop(session);
    if timeout(FIRST_FRAME_TIMEOUT, socket.read_u8()).await?? != END_OF_TLS {
        return Err(io::Error::other("the peer has not left TLS"));
    }
    socket.write_all(&leg.unread).await?;
    leg.owner.traffic.add_sent_on_lane(leg.unread.len());
    tokio::spawn(relay(context.clone(), socket, peer, leg));
    Ok(())
}

/// Finds the tunnel that the header names among those of the peer's own cluster, and counts what becomes of the request.
async fn decide(context: &Context, peer: &SpiffeId, header: &Header) -> Result<Leg, Refuse> {
    let cluster = context.snapshots.current().cluster_of(peer.trust_domain()).map(|known| known.name.clone());
    let owner = cluster.as_ref().and_then(|cluster| context.tunnels.lane_owner(cluster, header.owner));
    let leg = match owner {
        Some(owner) => {
            resume(context, &owner, header).await.inspect_err(|refused| record_refusal(context, &owner, refused))
        }
        None => Err(refuse(Reason::NoTunnel, "the lane names no direct tunnel of this gateway")),
    };
    let outcome = leg.as_ref().map_or_else(|refused| reason_name(refused.reason()), |_| "accepted");
    context.metrics.lanes.with_label_values(&["in", cluster.as_ref().map_or("", |name| name.as_str()), outcome]).inc();
    leg
}

async fn resume(context: &Context, owner: &Arc<Tunnel>, header: &Header) -> Result<Leg, Refuse> {
    let lane_permit = lane::admit(context, header)?;
    let stream_permit = Arc::clone(&context.limits.streams).try_acquire_owned();
    let stream_permit = stream_permit.map_err(|_| refuse(Reason::Overloaded, "this gateway is at its stream limit"))?;
    let open = owner.count_accepted();
    let (service, mut endpoint) = connect(context, owner, header).await?;
    let mut unread = BytesMut::new();
    let response = lane::receive(&mut endpoint.tcp, &mut unread, Kind::ResumeResponse).await;
    let declined = |reason: &str| refuse(Reason::NoEndpoint, &format!("the endpoint's proxy takes no lane: {reason}"));
    let response: ResumeResponse = response.map_err(|error| declined(&error.to_string()))?;
    std::mem::take(&mut endpoint.winner).confirm();
    if !response.handover {
        return Err(declined(&response.refusal));
    }
    Ok(Leg { owner: Arc::clone(owner), service, endpoint, response, unread, open, lane_permit, stream_permit })
}

async fn relay(context: Context, socket: TcpStream, peer: VerifiedPeer, leg: Leg) {
    let Leg { owner, service, endpoint, open, lane_permit, stream_permit, .. } = leg;
    let cluster = owner.info.cluster.clone();
    let withdrawn = async { io::Error::other(export_withdrawn(&context, &service, &cluster).await) };
    let lane = Lane { socket, peer, owner, meter: Meter::default(), _open: open, _permit: lane_permit };
    lane.run(&context, "in", endpoint.tcp, withdrawn).await;
    drop(endpoint.guard);
    drop(stream_permit);
}
