//! Opens tunnels of HBONE: CONNECT streams of HTTP/2, on a connection with mutual TLS to port 15008 of a pod.
//!
//! Each workload has its own pools, and the key has the server's address and identity. So a connection is never shared
//! between two clients, or between two pods that have had one address.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use isthmus_http::{Exchange, Headers, Method, RequestHead, StatusCode, Target, Version, http2};
use isthmus_mesh::{model::istio::Account, name::SpiffeId, ports};
use isthmus_wire::tunnel::Metadata;

use super::{Handshake, no_certificate};
use crate::{
    protocol::body_tunnel::Tunnel,
    upstream::{
        failure::describe,
        pool::{Http2Connection, Opening, Peer, PoolKey},
    },
    worker::{Worker, istio::metadata::BAGGAGE},
};

/// The limits of ztunnel's own connections.
const OPTIONS: http2::Options =
    http2::Options { max_streams: Some(100), pings: Some((Duration::from_secs(10), Duration::from_secs(20))) };
/// Limit for opening a connection. A waypoint's next pod is tried after it.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The attempts at one pod. The first may meet a pooled connection that has just been closed.
const ATTEMPTS: usize = 2;

/// Opens a tunnel to `to`, through a random one of the pods that answers. Returns it with the identity of that pod.
pub(super) async fn open(
    worker: &Worker,
    to: SocketAddr,
    server: &Account,
    pods: &[IpAddr],
) -> io::Result<(Tunnel, SpiffeId)> {
    let mut last_error = format!("the waypoint {}/{} has no ready pod", server.namespace, server.name);
    let mut pods = pods.to_vec();
    fastrand::shuffle(&mut pods);
    for pod in &pods {
        for _ in 0..ATTEMPTS {
            let connection = match connection(worker, SocketAddr::new(*pod, ports::HBONE), server).await {
                Ok(connection) => connection,
                Err(error) => {
                    last_error = format!("no HBONE connection to {pod}: {error}");
                    break;
                }
            };
            let (tunnel, body, inlet) = Tunnel::with_ends();
            // Nothing of the client's is sent before the answer, so the request may be repeated after any failure.
            match connection.send(&request(worker, to), &[], body, &Exchange::default()).await {
                Ok(response) if response.status.is_success() => {
                    inlet.attach(response.body);
                    return Ok((tunnel, connection.peer.identity().cloned().ok_or_else(no_certificate)?));
                }
                Ok(response) => return Err(refusal(response.status)),
                Err(error) => last_error = format!("the HBONE connection to {pod} has failed: {}", error.detail),
            }
        }
    }
    Err(io::Error::other(last_error))
}

async fn connection(worker: &Worker, to: SocketAddr, server: &Account) -> Result<Rc<Http2Connection>, Rc<str>> {
    let identity = worker.shared.istio.settings().and_then(|settings| settings.identities(server).next());
    let key = PoolKey::for_workload(to, identity.ok_or_else(|| no_certificate().to_string())?);
    let open = || -> Opening {
        let shared = Arc::clone(&worker.shared);
        let metrics = worker.istio_metrics();
        let server = server.clone();
        Box::pin(async move {
            let handshake = Handshake { to, server: &server, server_name: "", alpn: &[b"h2"] };
            let connected = tokio::time::timeout(CONNECT_TIMEOUT, handshake.connect(&shared, &metrics)).await;
            let connected = connected.map_err(|_| format!("it did not respond within {CONNECT_TIMEOUT:?}"))?;
            let (stream, identity) = connected.map_err(|error| describe(&error))?;
            let peer = Rc::new(Peer::new(None, Some(identity), Metadata::default()));
            Ok(Rc::new(Http2Connection::with_options(stream, peer, http2::Settings::Unknown, OPTIONS).await?))
        })
    };
    worker.pools.http2(key, open).await
}

fn request(worker: &Worker, to: SocketAddr) -> RequestHead {
    let mut headers = Headers::new();
    if let Some(metadata) = worker.shared.istio.metadata() {
        headers.append(BAGGAGE, metadata.baggage.as_bytes());
    }
    // RFC 7239, 6.
    let forwarded = match worker.shared.config.common.address {
        IpAddr::V4(own) => format!("for={own}"),
        IpAddr::V6(own) => format!("for=\"[{own}]\""),
    };
    headers.append("forwarded", forwarded.as_bytes());
    let target = Target::new(to.to_string().as_bytes());
    RequestHead { method: Method::CONNECT, target, version: Version::Http2, scheme: None, headers, is_upgrade: false }
}

fn refusal(status: StatusCode) -> io::Error {
    let reason = match status {
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => "a policy denies this client",
        StatusCode::SERVICE_UNAVAILABLE => "the application does not listen",
        _ => "it does not serve that address",
    };
    let text = format!("Istio's proxy refuses the tunnel with {}: {reason}", status.as_u16());
    io::Error::new(io::ErrorKind::ConnectionRefused, text)
}
