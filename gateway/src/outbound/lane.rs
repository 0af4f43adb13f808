//! Dials a lane for a local sidecar. The stream still has its old leg, so a refusal costs it nothing.

use std::{io, sync::Arc, time::Duration};

use bytes::BytesMut;
use isthmus_mesh::name::SpiffeId;
use isthmus_runtime::tls::VerifiedPeer;
use isthmus_wire::{
    frame::{self, Kind},
    tunnel::{Header, Lanes, OpenResponse, Reason, Refuse, ResumeResponse, TunnelHello, open_response::Outcome},
};
use rustls_pki_types::ServerName;
use tokio::{io::AsyncWriteExt, net::TcpStream, sync::OwnedSemaphorePermit, time::timeout};
use tokio_rustls::{TlsConnector, client::TlsStream};

use super::{send_refusal, until_forbidden};
use crate::{
    context::Context,
    lane::{self, END_OF_TLS, Lane},
    open_stream::{Destination, answer_for_client},
    peering::dial::source_address,
    refusal::{reason_name, refuse},
    transport::{
        tcp,
        tls::{self, LANE_ALPN, SERVER_NAME},
    },
    tunnel::Tunnel,
    tunnels::LaneRoute,
};

/// A load balancer may pick a gateway in another zone, or a gateway that no tunnel leads to.
const MAX_DIALS: u32 = 4;
/// The limit for all dials, beyond three round trips for each. The sidecar waits longer.
const DIAL_TIMEOUT: Duration = Duration::from_secs(1);

/// Serves a sidecar's request for a lane, up to the end of that lane.
pub(super) async fn serve(
    context: Context,
    mut proxy: TcpStream,
    destination: Destination,
    _permit: OwnedSemaphorePermit,
) {
    let opened = open(&context, &destination).await;
    let outcome = opened.as_ref().map_or_else(|refused| reason_name(refused.reason()), |_| "accepted");
    context.metrics.lanes.with_label_values(&["out", destination.cluster.as_str(), outcome]).inc();
    let (lane, answer) = match opened {
        Ok(opened) => opened,
        Err(refused) => return send_refusal(proxy, refused).await,
    };
    if proxy.write_all(&answer).await.is_ok() {
        let owner = Arc::clone(&lane.owner);
        lane.run(&context, "out", proxy, until_forbidden(&context, &destination.service, &owner)).await;
    }
}

/// Returns the lane, and the two frames that answer the sidecar.
async fn open(context: &Context, destination: &Destination) -> Result<(Lane, BytesMut), Refuse> {
    let Destination { cluster, header, .. } = destination;
    let no_lane = |reason: &str| refuse(Reason::NoTunnel, &format!("no lane to {cluster}: {reason}"));
    let failed = |error: io::Error| no_lane(&error.to_string());
    let permit = lane::admit(context, header)?;
    let path = context.tunnels.connectivity().borrow().get(cluster).map(|known| known.path);
    let path = path.filter(|path| path.lanes != Lanes::Closed).ok_or_else(|| no_lane("the path offers none"))?;
    let limit = DIAL_TIMEOUT + Duration::from_micros(path.rtt_us) * 3 * MAX_DIALS;
    let reached = timeout(limit, reach_gateway(context, destination)).await;
    let reached =
        reached.map_err(|_| refuse(Reason::Timeout, &format!("no gateway of {cluster} took a lane in time")))?;
    let (mut session, owner) = reached.map_err(failed)?;

    let open = owner.count_opened();
    let onward = Header { owner: owner.peer.tunnel_number, ..header.clone() };
    lane::send(&mut session, Kind::Header, &onward).await.map_err(failed)?;
    let mut buffer = BytesMut::new();
    let answer: OpenResponse = lane::receive(&mut session, &mut buffer, Kind::OpenResponse).await.map_err(failed)?;
    let accept = match answer.outcome.ok_or_else(|| no_lane("the answer is empty"))? {
        Outcome::Accept(accept) => accept,
        Outcome::Refuse(refused) => return Err(refused),
    };
    let response: ResumeResponse =
        lane::receive(&mut session, &mut buffer, Kind::ResumeResponse).await.map_err(failed)?;
    if !response.handover {
        return Err(no_lane("the answer is no handover"));
    }
    let peer = VerifiedPeer::new(&context.identity, session.get_ref().1.peer_certificates().unwrap_or_default());
    let (mut socket, _) = session.into_inner();
    socket.write_u8(END_OF_TLS).await.map_err(failed)?;

    let meter = context.transfers.meter(header, &context.current_zone(), &owner, &accept.zone);
    let mut answer = answer_for_client(context, &owner, accept)?;
    frame::encode_into(Kind::ResumeResponse, &response, &mut answer).map_err(|error| no_lane(&error.to_string()))?;
    Ok((Lane { socket, peer, owner, meter, _open: open, _permit: permit }, answer))
}

/// Dials until it reaches a gateway in which a tunnel for new streams ends, and returns that tunnel too.
async fn reach_gateway(
    context: &Context,
    destination: &Destination,
) -> io::Result<(TlsStream<TcpStream>, Arc<Tunnel>)> {
    let cluster = &destination.cluster;
    let own_zone = context.current_zone();
    let zone = destination.preferred_zone(&own_zone);
    let is_fit = |tunnel: &Tunnel| tunnel.can_own_lanes() && !tunnel.is_draining();
    let is_near = |tunnel: &Tunnel| is_fit(tunnel) && tunnel.is_preferred_for(zone);
    let seeks_zone = context.tunnels.pick(cluster, &[], is_near, false).is_some();
    let mut reached = Err(io::Error::other("no tunnel leads to the gateways that answered"));
    for _ in 0..MAX_DIALS {
        let Some(route) = context.tunnels.lane_route(cluster, zone) else { break };
        let (session, process) = match dial(context, &route).await {
            Ok(dialled) => dialled,
            Err(error) => {
                reached = reached.or(Err(error));
                continue;
            }
        };
        let is_owner = |tunnel: &Tunnel| is_fit(tunnel) && tunnel.peer.process == Some(process);
        let Some(pick) = context.tunnels.pick(cluster, &[], is_owner, false) else { continue };
        let is_best = !seeks_zone || pick.tunnel.is_preferred_for(zone);
        reached = Ok((session, pick.tunnel));
        if is_best {
            break;
        }
    }
    reached
}

/// Returns a session with a gateway, and the number of its process.
async fn dial(context: &Context, route: &LaneRoute) -> io::Result<(TlsStream<TcpStream>, u64)> {
    let peer = SpiffeId::system(&route.trust_domain, "gateway").map_err(|error| io::Error::other(error.to_string()))?;
    let name = ServerName::try_from(SERVER_NAME).map_err(io::Error::other)?;
    let source = source_address(context.listener.address.ip(), route.address.ip());
    let socket = tcp::connect_with_segments(source, route.address, route.segment_size).await?;
    let connector = TlsConnector::from(tls::client_config(&context.identity, peer, LANE_ALPN));
    let mut session = connector.connect(name, socket).await?;
    let hello: TunnelHello = lane::receive(&mut session, &mut BytesMut::new(), Kind::LaneHello).await?;
    Ok((session, hello.process))
}
