//! Connects to an address that no service decides on. If a pod with a sidecar has that address, the connection has mutual
//! TLS, whether or not a Service lists the port. That also holds for the pods of an Istio that runs beside the mesh.

use std::{io, net::SocketAddr};

use isthmus_http::Transport;
use isthmus_wire::tunnel::Metadata;

use super::istio;
use crate::{
    telemetry::metadata,
    upstream::{
        application_socket,
        dial::{Dial, SourceAddress},
        failure::describe,
        inner_protocol::InnerProtocol,
        istio::IstioHop,
        pool::Peer,
        proxy_address::ProxyAddress,
    },
    worker::{Shared, Worker},
};

/// Opens a TCP stream that is to carry `content`. The peer has an identity if the stream leads through a proxy.
pub(crate) async fn connect_by_address(
    worker: &Worker,
    dial: Dial,
    content: InnerProtocol,
) -> io::Result<(Box<dyn Transport>, Peer)> {
    let shared = &worker.shared;
    // A connection with a chosen source is one to this sidecar's own application.
    let is_outbound = dial.source == SourceAddress::Any;
    let Some((workload, port)) = is_outbound.then(|| shared.snapshot.load().workload_capturing(dial.to)).flatten()
    else {
        if let Some(hop) = is_outbound.then(|| istio_hop_to(shared, dial.to)).flatten() {
            return Box::pin(istio::connect(worker, dial.to, &hop, content)).await;
        }
        let stream = application_socket::connect(&shared.config, shared.network(), dial).await?;
        let peer = Peer::new(None, None, Metadata::default()).reached_by(&stream, String::new());
        return Ok((Box::new(stream), peer));
    };
    let proxy = ProxyAddress::of_pod(&workload, port, dial.to.ip().to_canonical().is_ipv6(), shared.config.application);
    // The handshake is boxed, so that plaintext connections reserve no room for it.
    let connected = Box::pin(shared.connector.connect_to_workload(&workload, proxy, port)).await;
    let (stream, preface) = connected.map_err(|error| {
        let reason = format!("no mutual TLS with the sidecar at {}: {}", workload.address, describe(&error));
        io::Error::new(error.kind(), reason)
    })?;
    let cluster = shared.config.common.cluster.to_string();
    let assumed = metadata::assumed(workload.id.as_str(), workload.identity.namespace(), cluster, String::new());
    let peer = Peer::new(Some(preface), Some(workload.identity), assumed).reached_by(&stream, String::new());
    Ok((Box::new(stream), peer))
}

/// Returns the way to an address, if a proxy of Istio's guards it.
pub(crate) fn istio_hop_to(shared: &Shared, to: SocketAddr) -> Option<IstioHop> {
    let snapshot = shared.snapshot.load();
    // As in Istio, a gateway does not pass the waypoint of a pod.
    let pod = snapshot.istio.pod(to.ip());
    let hop = match snapshot.istio.waypoint(to.ip()).filter(|_| pod.is_none() || shared.config.ingress.is_none()) {
        Some(waypoint) => IstioHop::through(waypoint),
        None => IstioHop::to_pod(pod?, to, None, String::new),
    };
    Some(hop).filter(|hop| *hop != IstioHop::Plaintext && shared.istio.is_on())
}
