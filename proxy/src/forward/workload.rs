//! Connects to an address that no service decides on. If a pod with a sidecar has that address, the connection has mutual
//! TLS, whether or not a Service lists the port.

use std::io;

use isthmus_http::Transport;
use isthmus_runtime::tls;
use isthmus_wire::tunnel::Metadata;

use crate::{
    telemetry::metadata,
    upstream::{
        dial::{Dial, SourceAddress},
        pool::Peer,
    },
    worker::Shared,
};

/// Opens a TCP stream. The peer has an identity if the stream leads through a sidecar.
pub(crate) async fn connect_by_address(shared: &Shared, dial: Dial) -> io::Result<(Box<dyn Transport>, Peer)> {
    // A connection with a chosen source is one to this sidecar's own application.
    let is_outbound = dial.source == SourceAddress::Any;
    let Some(workload) = is_outbound.then(|| shared.snapshot.load().workload_capturing(dial.to)).flatten() else {
        let stream = dial.connect(shared.network()).await?;
        let peer = Peer::new(None, None, Metadata::default()).reached_by(&stream, String::new());
        return Ok((Box::new(stream), peer));
    };
    // The handshake is boxed, so that plaintext connections reserve no room for it.
    let connected = Box::pin(shared.connector.connect_to_workload(&workload, dial.to.port())).await;
    let (stream, preface) = connected.map_err(|error| {
        let reason = format!("no mutual TLS with the sidecar at {}: {}", workload.address, tls::explain(&error));
        io::Error::new(error.kind(), reason)
    })?;
    let cluster = shared.config.common.cluster.to_string();
    let assumed = metadata::assumed(workload.id.as_str(), workload.identity.namespace(), cluster, String::new());
    let peer = Peer::new(Some(preface), Some(workload.identity), assumed).reached_by(&stream, String::new());
    Ok((Box::new(stream), peer))
}
