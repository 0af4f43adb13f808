//! Serves the streams that remote gateways open: checks that the service is exported to their cluster, selects an
//! endpoint, and connects to it. A stream is reset when the export is withdrawn.
//!
//! A remote gateway can speak for its own cluster only. The source that it names must be in the trust domain that its
//! certificate proved.

pub(crate) mod lane;
mod tcp_endpoint;
mod udp;
mod udp_endpoint;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::{Buf, BytesMut};
use isthmus_mesh::name::{ClusterName, ServiceName, SpiffeId};
use isthmus_wire::tunnel::{Accept, Header, Purpose, Reason, Refuse};
use tokio::net::TcpStream;

use self::tcp_endpoint::ConnectedEndpoint;
pub(crate) use self::tcp_endpoint::DIAL_TIMEOUT;
use crate::{
    balance::Requirements,
    context::Context,
    hash_tables, measurement, pipe,
    refusal::{reason_name, refuse},
    stream::Stream,
    transit,
    transport::stream::Halves,
    tunnel::Tunnel,
};

/// The most endpoints that are tried for one stream.
const MAX_ENDPOINTS_TRIED: usize = 4;
/// A tunnel is busy once so many of the peer's streams are open, or begin within [`BUSY_WINDOW`]. This is far below the
/// initial limit, so that the peer learns of the full limit before it has to wait.
const BUSY_STREAMS: usize = 64;
const BUSY_WINDOW: Duration = Duration::from_secs(1);
/// How long the answer to a stream waits for the endpoint's first bytes. It is far below any client's deadline.
const RESPONSE_WAIT: Duration = Duration::from_millis(10);

/// Serves every stream that the peer opens on a tunnel, until the tunnel is closed.
pub async fn serve_all(context: &Context, tunnel: &Arc<Tunnel>) {
    let context = Arc::new(context.clone());
    let mut is_busy = false;
    let mut window_start = Instant::now();
    let mut begun = 0;
    while let Some(halves) = tunnel.connection.accept().await {
        if window_start.elapsed() >= BUSY_WINDOW {
            window_start = Instant::now();
            begun = 0;
        }
        begun += 1;
        if !is_busy && tunnel.accepted_streams().max(begun) >= BUSY_STREAMS {
            is_busy = true;
            tunnel.connection.permit_all_streams();
        }
        // Without the box, Tokio would copy this large future several times.
        tokio::spawn(Box::pin(serve(Arc::clone(&context), tunnel.clone(), halves)));
    }
}

/// Serves one stream from its header to its end.
async fn serve(context: Arc<Context>, tunnel: Arc<Tunnel>, halves: Halves) {
    let (stream, header) = match Stream::read_header(&tunnel, halves).await {
        Ok(opened) => opened,
        Err(error) => {
            tracing::debug!(tunnel = tunnel.info.id, %error, "stream refused: it does not start with a header");
            return count(&context, &tunnel, "malformed");
        }
    };
    let purpose = Purpose::try_from(header.purpose);
    // UDP flows have a limit of their own, so that they cannot take the places of other streams.
    let Ok(_permit) = (purpose != Ok(Purpose::Udp)).then(|| context.limits.streams.try_acquire()).transpose() else {
        return turn_away(&context, stream, refuse(Reason::Overloaded, "this gateway is at its stream limit")).await;
    };
    // The other purposes are rare, and a stream to a service should not carry their state.
    match purpose {
        Ok(Purpose::Service) => serve_service(&context, stream, &header).await,
        Ok(Purpose::Udp) => Box::pin(udp::serve(&context, stream, &header)).await,
        Ok(Purpose::Transit) => Box::pin(transit::pass_on(&context, stream, &header)).await,
        Ok(Purpose::Tunnel) => Box::pin(transit::terminate(&context, stream)).await,
        Ok(purpose @ (Purpose::Echo | Purpose::Source | Purpose::Sink)) => {
            Box::pin(measurement::serve(stream, purpose, &context.limits.measurements)).await;
        }
        Err(_) => turn_away(&context, stream, refuse(Reason::Forbidden, "the purpose of the stream is unknown")).await,
    }
}

fn count(context: &Context, tunnel: &Tunnel, outcome: &str) {
    context.metrics.streams.with_label_values(&["in", tunnel.info.cluster.as_str(), outcome]).inc();
}

async fn turn_away(context: &Context, stream: Stream, refused: Refuse) {
    count(context, &stream.tunnel, reason_name(refused.reason()));
    record_refusal(context, &stream.tunnel, &refused);
    stream.refuse(refused).await;
}

/// Tells control of a refusal that an operator may have to look at.
fn record_refusal(context: &Context, tunnel: &Tunnel, refused: &Refuse) {
    if matches!(refused.reason(), Reason::Forbidden | Reason::NotExported) {
        context.refusals.record(format_args!("a gateway of {}", tunnel.info.cluster), &refused.detail);
    }
}

async fn serve_service(context: &Context, mut stream: Stream, header: &Header) {
    let tunnel = Arc::clone(&stream.tunnel);
    let cluster = &tunnel.info.cluster;
    let (service, ConnectedEndpoint { tcp, winner, accept, guard }) = match connect(context, &tunnel, header).await {
        Ok(connected) => connected,
        Err(refused) => return turn_away(context, stream, refused).await,
    };
    count(context, &tunnel, "accepted");
    accept_with_response(&mut stream, accept, &tcp).await;
    let withdrawn = async { std::io::Error::other(export_withdrawn(context, &service, cluster).await) };
    let open = context.metrics.open_streams.with_label_values(&["in", cluster.as_str()]);
    open.inc();
    if let Err(error) = pipe::run_dialled(tcp, winner, stream, BytesMut::new(), withdrawn).await {
        context.record_broken_stream("in", &tunnel, &error);
    }
    open.dec();
    drop(guard);
}

/// Passes the ClientHello on before it accepts the stream, so that the answer shares a packet with the ServerHello. The
/// client needs both to go on.
async fn accept_with_response(stream: &mut Stream, accept: Accept, endpoint: &TcpStream) {
    // After an error the bytes stay, and the pipe fails to write them.
    let passed = if stream.unread.is_empty() { 0 } else { endpoint.try_write(&stream.unread).unwrap_or(0) };
    stream.unread.advance(passed);
    if passed > 0 {
        let _ = tokio::time::timeout(RESPONSE_WAIT, endpoint.readable()).await;
    }
    stream.accept(accept).await;
    // The answer states the first window, so no credit may precede it.
    stream.grants.on_consumed(&stream.tunnel, passed);
}

/// Ends when a service is no longer exported to a cluster, and returns that as a sentence.
async fn export_withdrawn(context: &Context, service: &ServiceName, cluster: &ClusterName) -> String {
    context.snapshots.export_withdrawn(service, cluster).await;
    let reason = format!("{} no longer exports {service} to {cluster}", context.cluster);
    context.refusals.record(format_args!("a gateway of {cluster}"), &reason);
    reason
}

async fn connect(
    context: &Context,
    tunnel: &Tunnel,
    header: &Header,
) -> Result<(ServiceName, ConnectedEndpoint), Refuse> {
    let service = authorize(context, tunnel, header)?;
    let mut requirements = requirements(header)?;
    let serving = match header.part.as_str() {
        "" => service.clone(),
        part => narrow_to_part(context, &service, part, &mut requirements)?,
    };
    let mut connected = match &header.resume {
        Some(resume) => {
            Box::pin(tcp_endpoint::resume(context, &serving, &requirements, header.replica, resume)).await?
        }
        None => tcp_endpoint::connect(context, &serving, &requirements, header.deadline_ms).await?,
    };
    connected.accept.movable = header.movable;
    connected.accept.outage_timeout_seconds = context.quic.outage_timeout_seconds();
    Ok((service, connected))
}

/// Returns the Service of a part of an exported service, and sets its port. A part needs no export of its own: other
/// clusters reach it only in the name of that service, at the ports of its split.
fn narrow_to_part(
    context: &Context,
    service: &ServiceName,
    name: &str,
    requirements: &mut Requirements,
) -> Result<ServiceName, Refuse> {
    let snapshot = context.snapshots.current();
    let port = requirements.port;
    let Some(part) = snapshot.splits.get(service).and_then(|splits| splits.local_part(port, name)) else {
        // The caller may only have an older split, so this is nothing for an operator to look at.
        let detail = format!("port {port} of {service} has no such part in {}", context.cluster);
        return Err(refuse(Reason::NoEndpoint, &detail));
    };
    requirements.port = part.port.unwrap_or(port);
    Ok(part.service.clone())
}

fn authorize(context: &Context, tunnel: &Tunnel, header: &Header) -> Result<ServiceName, Refuse> {
    if !context.drain_gate.admit() {
        return Err(refuse(Reason::Draining, "this gateway drains"));
    }
    let forbidden = |detail: String| refuse(Reason::Forbidden, &detail);
    let source: SpiffeId = header.source_identity.parse().map_err(|error| forbidden(format!("source: {error}")))?;
    if *source.trust_domain() != tunnel.info.trust_domain {
        return Err(forbidden(format!(
            "{source} is not in {}, the trust domain of the calling gateway",
            tunnel.info.trust_domain
        )));
    }
    if header.cluster != context.cluster.as_str() {
        return Err(forbidden(format!("this is a gateway of {}, not of {:?}", context.cluster, header.cluster)));
    }
    let name = ServiceName::new(&header.namespace, &header.service).map_err(|error| forbidden(error.to_string()))?;
    if !context.snapshots.current().exports(&name, &tunnel.info.cluster) {
        // The answer is the same whether the service exists or not: a cluster learns nothing of services that are not
        // exported to it.
        let detail = format!("{} exports no {name} to {}", context.cluster, tunnel.info.cluster);
        return Err(refuse(Reason::NotExported, &detail));
    }
    Ok(name)
}

fn requirements(header: &Header) -> Result<Requirements, Refuse> {
    let no_port = |_| refuse(Reason::Forbidden, &format!("{} is not a port", header.port));
    let hash_table = header.hash_table.as_ref().map_or(Ok(None), hash_tables::parse_request);
    Ok(Requirements {
        port: u16::try_from(header.port).map_err(no_port)?,
        labels: header.labels.iter().map(|(key, value)| (key.clone(), value.clone())).collect(),
        zone: header.zone.clone(),
        endpoint_id: header.endpoint_id.clone(),
        avoid: header.avoid.clone(),
        affinity: header.affinity,
        hash_table: hash_table.map_err(|detail| refuse(Reason::Forbidden, &detail))?,
        include_unready: header.include_unready,
        is_opaque: header.opaque,
    })
}
