//! Serves the connections of local sidecars on 15444/tcp: a signed header, then the answer, then the bytes of the inner
//! connection, or the payloads of a UDP flow.
//!
//! The gateway credential proves the identity of the client. The gateway writes that identity into the header, in place
//! of any that the client wrote.

mod lane;
mod udp;

use std::{
    net::IpAddr,
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};

use bytes::{Bytes, BytesMut};
use isthmus_mesh::name::{ClusterName, ServiceName, SpiffeId};
use isthmus_runtime::{gateway_credential, listen, slots::Slot};
use isthmus_wire::{
    frame::{self, Kind},
    tunnel::{Header, OpenResponse, Purpose, Reason, Refuse, SignedHeader, open_response},
};
use prost::Message;
use tokio::{
    io::AsyncWriteExt,
    net::{TcpListener, TcpStream},
    sync::OwnedSemaphorePermit,
};

use crate::{
    context::Context,
    frame_reader,
    open_stream::{self, Destination, OpenedStream},
    path_updates, pipe,
    refusal::{reason_name, refuse},
    tunnel::Tunnel,
    workers,
};

/// The time that a refused client has to read the reason.
const REFUSAL_READ_TIMEOUT: Duration = Duration::from_secs(1);
/// The time in which proxies close their connections to a forbidden cluster themselves. Those before 0.4.0 never do.
const FORBIDDEN_GRACE: Duration = Duration::from_secs(2);

/// Accepts connections until it is dropped. During a drain they are refused with that reason.
pub async fn accept_all(context: Context, listener: TcpListener) {
    // A clone of the context itself would count dozens of references that all workers share.
    let context = Arc::new(context);
    loop {
        let (tcp, from) = listen::accept(&listener).await;
        let slot = context.limits.local_pending.acquire(from.ip());
        let context = Arc::clone(&context);
        // Without the box, Tokio would copy this large future several times.
        tokio::spawn(Box::pin(async move { serve(&context, tcp, from.ip(), slot).await }));
    }
}

async fn serve(context: &Arc<Context>, mut tcp: TcpStream, from: IpAddr, slot: Slot) {
    let count_rejected = |reason| context.metrics.rejected_connections.with_label_values(&[reason]).inc();
    let mut buffer = BytesMut::with_capacity(4096);
    let first = slot.unless_evicted(frame_reader::first(&mut tcp, &mut buffer)).await;
    let (kind, bytes) = match first {
        Some(Ok(frame)) => frame,
        Some(Err(error)) => {
            tracing::debug!(%error, "local connection refused: no valid frame");
            return count_rejected("no_frame");
        }
        None => return count_rejected("displaced"),
    };
    let signed = match verify(context, kind, bytes) {
        Ok(signed) => signed,
        Err(refused) => {
            tracing::debug!(reason = refused.detail, "local connection refused: header not valid");
            count_rejected("forbidden");
            let _ = slot.unless_evicted(send_refusal(tcp, refused)).await;
            return;
        }
    };
    drop(slot);
    if signed.header.purpose == i32::from(Purpose::Udp) {
        let slot = context.limits.local_flows.acquire(from);
        // A TCP connection should not carry the state of a flow.
        return Box::pin(udp::serve(context, tcp, signed, buffer, slot)).await;
    }
    let Ok(permit) = context.limits.local.clone().try_acquire_owned() else {
        count_rejected("overloaded");
        return send_refusal(tcp, refuse(Reason::Overloaded, "the local gateway is at its connection limit")).await;
    };
    match kind {
        Kind::Subscribe => path_updates::serve(context, tcp, signed.version).await,
        _ => serve_stream(context, tcp, signed, buffer, permit).await,
    }
}

/// A header whose sender has proved its identity.
struct VerifiedHeader {
    source: SpiffeId,
    header: Header,
    /// The highest protocol version of the sender.
    version: u32,
}

fn verify(context: &Context, kind: Kind, bytes: Bytes) -> Result<VerifiedHeader, Refuse> {
    let forbidden = |detail: String| refuse(Reason::Forbidden, &detail);
    let expected = if kind == Kind::Subscribe { Kind::Subscribe } else { Kind::SignedHeader };
    let signed: SignedHeader = frame::decode(expected, (kind, bytes)).map_err(|error| forbidden(error.to_string()))?;
    let leaf = context.identity.leaf();
    let (id, header) = gateway_credential::verify_signed_header(&leaf.credential_keys, &signed, SystemTime::now())
        .map_err(|error| forbidden(error.to_string()))?;
    if id.trust_domain() != leaf.spiffe.trust_domain() {
        return Err(forbidden(format!("{id} is not in this cluster's trust domain")));
    }
    if (kind == Kind::Subscribe) != header.is_empty() {
        return Err(forbidden("a stream needs a header, and a subscription must have none".into()));
    }
    let header = Header::decode(header.as_slice()).map_err(|error| forbidden(error.to_string()))?;
    Ok(VerifiedHeader { source: id, header, version: signed.wire_max.max(1) })
}

async fn serve_stream(
    context: &Arc<Context>,
    tcp: TcpStream,
    signed: VerifiedHeader,
    first: BytesMut,
    permit: OwnedSemaphorePermit,
) {
    let began = Instant::now();
    let count =
        |cluster: &str, outcome: &str| context.metrics.streams.with_label_values(&["out", cluster, outcome]).inc();
    let destination = match destination(context, signed) {
        Ok(destination) => destination,
        Err(refused) => {
            count("", reason_name(refused.reason()));
            return send_refusal(tcp, refused).await;
        }
    };
    if crate::lane::is_requested(&destination.header) {
        return start_lane(context, tcp, destination, permit);
    }
    let cluster = destination.cluster.as_str();
    let opened = open_stream::open(context, &destination, &first).await;
    drop(first);
    match opened {
        Ok(opened) => {
            count(cluster, "accepted");
            context.metrics.answer_seconds.with_label_values(&[cluster]).observe(began.elapsed().as_secs_f64());
            let worker = opened.stream.tunnel.worker.clone();
            match workers::move_to(&worker, tcp) {
                Ok(tcp) => {
                    worker.spawn(Box::pin(forward(Arc::clone(context), tcp, opened, destination.service, permit)));
                }
                Err(error) => context.record_broken_stream("out", &opened.stream.tunnel, &error),
            }
        }
        Err(refused) => {
            count(cluster, reason_name(refused.reason()));
            send_refusal(tcp, refused).await;
        }
    }
}

/// Lanes go to the workers in turn, because they exchange no bytes with their tunnels.
fn start_lane(context: &Context, tcp: TcpStream, destination: Destination, permit: OwnedSemaphorePermit) {
    let worker = context.workers.in_turn();
    match workers::move_to(worker, tcp) {
        Ok(tcp) => drop(worker.spawn(lane::serve(context.clone(), tcp, destination, permit))),
        Err(error) => tracing::debug!(%error, "a request for a lane is dropped"),
    }
}

/// Reads the destination from the header and sets the verified source. The cluster is one of the snapshot.
fn destination(context: &Context, signed: VerifiedHeader) -> Result<Destination, Refuse> {
    let forbidden = |detail: String| refuse(Reason::Forbidden, &detail);
    let mut header = signed.header;
    if !context.drain_gate.admit() {
        return Err(refuse(Reason::Draining, "the local gateway is draining"));
    }
    if !matches!(Purpose::try_from(header.purpose), Ok(Purpose::Service | Purpose::Udp)) {
        return Err(forbidden("a sidecar can open streams to services only".into()));
    }
    let cluster: ClusterName = header.cluster.parse().map_err(|error| forbidden(format!("cluster: {error}")))?;
    if !context.snapshots.current().clusters.contains_key(&cluster) {
        return Err(refuse(Reason::NoTunnel, &format!("this gateway knows no cluster {cluster}")));
    }
    let service = ServiceName::new(&header.namespace, &header.service).map_err(|error| forbidden(error.to_string()))?;
    // Otherwise a stream would outlive its constraints, with a new leg after each grace period.
    if header.resume.is_some() && !context.snapshots.current().allows_destination(&service, &cluster) {
        return Err(forbidden(format!("the constraints of the policy for {service} rule out {cluster}")));
    }
    header.source_identity = signed.source.to_string();
    header.source_cluster = context.cluster.to_string();
    Ok(Destination { cluster, service, header })
}

/// Carries an open stream. It has a task of its own on the worker of its tunnel.
async fn forward(
    context: Arc<Context>,
    tcp: TcpStream,
    opened: OpenedStream,
    service: ServiceName,
    _permit: OwnedSemaphorePermit,
) {
    let tunnel = opened.stream.tunnel.clone();
    let open = context.metrics.open_streams.with_label_values(&["out", tunnel.info.cluster.as_str()]);
    open.inc();
    let forbidden = until_forbidden(&context, &service, &tunnel);
    if let Err(error) = pipe::run(tcp, opened.stream, opened.answer, forbidden).await {
        context.record_broken_stream("out", &tunnel, &error);
    }
    open.dec();
}

/// Ends when the constraints of a service rule out the way that this tunnel takes.
async fn until_forbidden(context: &Context, service: &ServiceName, tunnel: &Tunnel) -> std::io::Error {
    let transit_forbidden = async {
        let Some(via) = tunnel.info.via() else { return std::future::pending().await };
        context.snapshots.transit_forbidden(service, via).await;
        std::io::Error::other(format!("the constraints of the policy for {service} now rule out transit through {via}"))
    };
    let destination_forbidden = async {
        let cluster = &tunnel.info.cluster;
        context.snapshots.destination_forbidden(service, cluster).await;
        tokio::time::sleep(FORBIDDEN_GRACE).await;
        // The constraint may have been lifted meanwhile.
        context.snapshots.destination_forbidden(service, cluster).await;
        std::io::Error::other(format!("the constraints of the policy for {service} now rule out {cluster}"))
    };
    tokio::select! {
        error = transit_forbidden => error,
        error = destination_forbidden => error,
    }
}

/// Sends a refusal and waits until the client has read it. Closing with unread bytes would reset the connection.
async fn send_refusal(mut tcp: TcpStream, refused: Refuse) {
    let answer = OpenResponse { outcome: Some(open_response::Outcome::Refuse(refused)) };
    let Ok(frame) = frame::encode(Kind::OpenResponse, &answer) else { return };
    let send_and_drain = async {
        tcp.write_all(&frame).await?;
        tcp.shutdown().await?;
        tokio::io::copy(&mut tcp, &mut tokio::io::sink()).await
    };
    let _ = tokio::time::timeout(REFUSAL_READ_TIMEOUT, send_and_drain).await;
}
