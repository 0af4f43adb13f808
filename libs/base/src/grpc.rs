//! gRPC servers and clients (tonic) with TLS between SPIFFE identities instead of host names.
//!
//! The server survives random bytes, half-open connections, refused handshakes and floods. Connections that are still
//! in their handshake or show no certificate use a limited number of slots ([`crate::slots`]), for a limited time and
//! with a limited number of bytes. A client connects when it is used, reconnects by itself, and notices a peer that
//! disappeared within seconds.

mod anonymous;
mod channel_binding;
mod keepalive;
mod peer_stream;

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use hyper_util::rt::TokioIo;
use isthmus_types::name::SpiffeId;
use rustls::{ClientConfig, ServerConfig};
use rustls_pki_types::ServerName;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite},
    net::{TcpListener, TcpStream},
    sync::mpsc,
};
use tokio_rustls::{TlsAcceptor, TlsConnector, client, server};
use tonic::transport::{Channel, Endpoint, Server};

use self::keepalive::{PING_INTERVAL, PING_TIMEOUT};
pub use self::{channel_binding::ChannelBinding, keepalive::Keepalive};
use crate::{
    accept::accept,
    drain::Drain,
    errors,
    grpc::{anonymous::AnonymousLimits, peer_stream::PeerStream},
    identity::Identity,
    lookup,
    slots::Slots,
    tls::{self, AllowedPeers},
    trust::Lineage,
};

/// The ALPN protocol of gRPC.
pub const ALPN: &[u8] = b"h2";
/// The longest time to open a TCP connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The longest time for a TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// The largest header list. The messages of the mesh stay far below it.
const MAX_HEADER_BYTES: u32 = 16 * 1024;
/// The most streams of one connection.
const MAX_STREAMS: u32 = 1024;
/// The most handshakes in progress.
const MAX_HANDSHAKES: usize = 256;
/// The most connections without a certificate. Enrolling and joining need a single call.
const MAX_ANONYMOUS: usize = 256;
/// The most connections that wait for the HTTP/2 server.
const ACCEPT_QUEUE: usize = 64;

/// The identity of the caller. `None` if it showed no certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerIdentity(pub Option<SpiffeId>);

impl PeerIdentity {
    /// Returns the identity of the caller of a request.
    #[must_use]
    pub fn from_request<T>(request: &tonic::Request<T>) -> Option<SpiffeId> {
        let extensions = request.extensions();
        let of_connection = extensions.get::<Caller>().map(|caller| &caller.identity);
        of_connection.or(extensions.get::<Self>()).and_then(|peer| peer.0.clone())
    }
}

/// What the server knows of a connection, in the extensions of each request.
#[derive(Clone)]
struct Caller {
    identity: PeerIdentity,
    binding: Option<ChannelBinding>,
    lineage: Option<Lineage>,
}

/// Returns the lineage of the certificate with which a request has arrived.
#[must_use]
pub fn lineage_of<T>(request: &tonic::Request<T>) -> Option<Lineage> {
    request.extensions().get::<Caller>()?.lineage
}

/// Returns the binding of the TLS session in which a request has arrived.
#[must_use]
pub fn binding_of<T>(request: &tonic::Request<T>) -> Option<ChannelBinding> {
    request.extensions().get::<Caller>()?.binding
}

/// Returns a channel to `address`, which connects when it is used. The peer must have one of the allowed identities.
#[must_use]
pub fn channel(identity: &Identity, address: impl ToString, accept: AllowedPeers) -> Channel {
    watched_channel(tls::client_config(identity, accept, &[ALPN]), Some(identity.clone()), address)
}

/// As [`channel`], with a given TLS configuration, for single calls: the peer is checked only in the handshake.
#[must_use]
pub fn channel_with(config: Arc<ClientConfig>, address: impl ToString) -> Channel {
    watched_channel(config, None, address)
}

/// As [`channel_with`]. A connection ends when `identity` no longer trusts its peer.
#[must_use]
pub fn watched_channel(config: Arc<ClientConfig>, identity: Option<Identity>, address: impl ToString) -> Channel {
    lazy_channel(config, identity, address.to_string().into())
}

/// This function is not generic, so that it is compiled only once.
fn lazy_channel(config: Arc<ClientConfig>, identity: Option<Identity>, address: Arc<str>) -> Channel {
    endpoint().connect_with_connector_lazy(tower::service_fn(move |_| {
        let config = config.clone();
        let identity = identity.clone();
        let address = address.clone();
        async move {
            connect(config, &address)
                .await
                .map(|stream| TokioIo::new(PeerStream::new(stream.into(), identity.as_ref())))
        }
    }))
}

/// Returns a channel on a connection that the caller has opened. The channel fails when the connection ends, which it
/// does when `identity` no longer trusts the peer.
#[must_use]
pub fn channel_on<S>(stream: client::TlsStream<S>, identity: Option<&Identity>) -> Channel
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let mut stream = Some(TokioIo::new(PeerStream::new(stream.into(), identity)));
    endpoint().connect_with_connector_lazy(tower::service_fn(move |_| {
        let closed = || io::Error::new(io::ErrorKind::NotConnected, "the connection is closed");
        std::future::ready(stream.take().ok_or_else(closed))
    }))
}

fn endpoint() -> Endpoint {
    // HTTP/2 needs an `:authority`. It is not resolved.
    Endpoint::from_static("http://isthmus.internal")
        .http2_keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_TIMEOUT)
        .keep_alive_while_idle(true)
        .http2_max_header_list_size(MAX_HEADER_BYTES)
}

async fn connect(config: Arc<ClientConfig>, address: &str) -> io::Result<client::TlsStream<TcpStream>> {
    let explain =
        |error: io::Error| io::Error::new(error.kind(), format!("cannot reach {address}: {}", tls::explain(&error)));
    let timed_out = |limit: Duration| {
        let text = format!("cannot reach {address}: no answer within {} s", limit.as_secs());
        move |_| io::Error::new(io::ErrorKind::TimedOut, text)
    };
    let addresses = lookup::addresses(address).await.map_err(explain)?;
    let connecting = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(addresses.as_slice()));
    let stream = connecting.await.map_err(timed_out(CONNECT_TIMEOUT))?.map_err(explain)?;
    stream.set_nodelay(true)?;
    let name = ServerName::try_from("isthmus.internal").map_err(io::Error::other)?;
    let handshake = tokio::time::timeout(HANDSHAKE_TIMEOUT, TlsConnector::from(config).connect(name, stream));
    handshake.await.map_err(timed_out(HANDSHAKE_TIMEOUT))?.map_err(explain)
}

/// Returns true if the server refuses the client's certificate. A failed call seldom shows that: TLS 1.3 sends the alert
/// after the client's handshake has ended, and HTTP/2 then reports only a closed connection.
pub(crate) async fn refuses_certificate(config: Arc<ClientConfig>, address: &str) -> bool {
    let Ok(mut stream) = connect(config, address).await else { return false };
    let first_byte = tokio::time::timeout(HANDSHAKE_TIMEOUT, stream.read_u8()).await;
    matches!(first_byte, Ok(Err(error)) if tls::is_certificate_alert(&error))
}

/// Returns the message of a failed call with all its causes. "transport error" alone does not help.
#[must_use]
pub fn error_chain(status: &tonic::Status) -> String {
    errors::with_causes(status.message().to_owned(), std::error::Error::source(status))
}

/// Serves `routes` until everything must end. During a drain it accepts no new connections and lets calls finish. Long
/// streams must watch the drain themselves.
pub async fn serve(listener: TcpListener, tls: Arc<ServerConfig>, routes: tonic::service::Routes, drain: Drain) {
    serve_watched(listener, tls, None, Keepalive::Ping, routes, drain).await;
}

/// As [`serve`]. A connection ends when `identity` no longer trusts its peer.
pub fn serve_watched(
    listener: TcpListener,
    tls: Arc<ServerConfig>,
    identity: Option<Identity>,
    keepalive: Keepalive,
    routes: tonic::service::Routes,
    drain: Drain,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let (sender, incoming) = mpsc::channel(ACCEPT_QUEUE);
        let accepting = accept_all(listener, TlsAcceptor::from(tls), identity, keepalive, sender, &drain);
        let draining = {
            let drain = drain.clone();
            async move { drain.draining().await }
        };
        let serving = Server::builder()
            .http2_keepalive_interval(Some(keepalive.ping_interval()))
            .http2_keepalive_timeout(Some(PING_TIMEOUT))
            .http2_max_header_list_size(MAX_HEADER_BYTES)
            .max_concurrent_streams(MAX_STREAMS)
            .add_routes(routes)
            .serve_with_incoming_shutdown(tokio_stream::wrappers::ReceiverStream::new(incoming), draining);
        let both = async {
            let (served, ()) = tokio::join!(serving, accepting);
            if let Err(error) = served {
                tracing::error!(%error, "the gRPC server failed");
            }
        };
        tokio::select! {
            () = both => {}
            () = drain.closed() => {}
        }
    })
}

async fn accept_all(
    listener: TcpListener,
    tls: TlsAcceptor,
    identity: Option<Identity>,
    keepalive: Keepalive,
    sender: mpsc::Sender<io::Result<PeerStream>>,
    drain: &Drain,
) {
    let handshakes = Slots::new(MAX_HANDSHAKES);
    let anonymous_slots = Slots::new(MAX_ANONYMOUS);
    loop {
        let (stream, from) = tokio::select! {
            accepted = accept(&listener) => accepted,
            () = drain.draining() => return,
        };
        if let Err(error) = keepalive.configure(&stream) {
            tracing::debug!(%from, %error, "cannot turn TCP keepalive on");
        }
        let tls = tls.clone();
        let sender = sender.clone();
        let anonymous_slots = anonymous_slots.clone();
        let slot = handshakes.acquire(from.ip());
        let identity = identity.clone();
        tokio::spawn(async move {
            let shaken = slot.unless_evicted(handshake(stream, from, tls)).await;
            drop(slot);
            if let Some(stream) = shaken.flatten() {
                let mut stream = PeerStream::new(stream.into(), identity.as_ref());
                stream.anonymous_limits =
                    stream.identity.0.is_none().then(|| AnonymousLimits::new(anonymous_slots.acquire(from.ip())));
                let _ = sender.send(Ok(stream)).await;
            }
        });
    }
}

async fn handshake(stream: TcpStream, from: SocketAddr, tls: TlsAcceptor) -> Option<server::TlsStream<TcpStream>> {
    let _ = stream.set_nodelay(true);
    match tokio::time::timeout(HANDSHAKE_TIMEOUT, tls.accept(stream)).await {
        Ok(Ok(stream)) => Some(stream),
        Ok(Err(error)) => {
            tracing::debug!(%from, reason = tls::explain(&error), "handshake refused");
            None
        }
        Err(_) => {
            tracing::debug!(%from, "handshake timed out");
            None
        }
    }
}
