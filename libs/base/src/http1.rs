//! Serves HTTP/1.1 without TLS for operators and scrapers: admin, metrics, health and the dashboard.
//!
//! Connections, header size and time are limited. Connections use slots ([`crate::slots`]), so a client that holds
//! hundreds of them open, with half a request or an unread response on each, does not lock out others.

use std::{
    convert::Infallible,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    time::Duration,
};

use axum::Router;
use futures_util::future::BoxFuture;
use hyper_util::{
    rt::{TokioIo, TokioTimer},
    service::TowerToHyperService,
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpListener,
};

use crate::{accept::accept, drain::Drain, slots::Slots};

/// The longest time until the head of a request is complete.
const HEAD_TIMEOUT: Duration = Duration::from_secs(5);
/// The largest head of a request, in bytes.
const MAX_HEAD: usize = 16 * 1024;
/// The most connections. A further one replaces the oldest of the source that has most.
const MAX_CONNECTIONS: usize = 256;

/// Time until the next attempt after `accept` has failed.
const ACCEPT_RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// The connection of a request, as its extension.
#[derive(Clone, Copy, Debug)]
pub enum Connection {
    /// TCP.
    Tcp {
        /// The address of the client.
        from: SocketAddr,
        /// The address of this end.
        to: SocketAddr,
    },
    /// A Unix socket.
    Unix {
        /// The user of the client (`SO_PEERCRED`).
        user: u32,
    },
}

/// Serves until everything must end, so that metrics and health stay available during a drain.
pub fn serve(listener: TcpListener, router: Router, drain: Drain) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let slots = Slots::new(MAX_CONNECTIONS);
        loop {
            let (stream, from) = tokio::select! {
                accepted = accept(&listener) => accepted,
                () = drain.closed() => return,
            };
            let _ = stream.set_nodelay(true);
            let connection = stream.local_addr().ok().map(|to| Connection::Tcp { from, to });
            spawn_connection(stream, connection, from.ip(), &slots, router.clone(), drain.clone());
        }
    })
}

/// Serves a Unix socket, as [`serve`] does.
#[cfg(unix)]
pub async fn serve_unix(listener: tokio::net::UnixListener, router: Router, drain: Drain) {
    let slots = Slots::new(MAX_CONNECTIONS);
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            () = drain.closed() => return,
        };
        match accepted {
            Ok((stream, _)) => {
                let connection = stream.peer_cred().ok().map(|peer| Connection::Unix { user: peer.uid() });
                spawn_connection(stream, connection, Ipv4Addr::LOCALHOST.into(), &slots, router.clone(), drain.clone());
            }
            Err(error) => {
                tracing::debug!(%error, "cannot accept a connection of the admin socket");
                tokio::time::sleep(ACCEPT_RETRY_INTERVAL).await;
            }
        }
    }
}

fn spawn_connection<S>(
    stream: S,
    connection: Option<Connection>,
    from: IpAddr,
    slots: &Slots,
    router: Router,
    drain: Drain,
) where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let slot = slots.acquire(from);
    tokio::spawn(async move {
        tokio::select! {
            _ = slot.unless_evicted(serve_connection(stream, connection, router)) => {}
            () = drain.closed() => {}
        }
    });
}

/// Serves one connection. Errors of the client are ignored.
async fn serve_connection<S>(stream: S, connection: Option<Connection>, router: Router)
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let service = TowerToHyperService::new(tower::service_fn(move |request: http::Request<_>| {
        let router = router.clone();
        async move {
            let mut request = request.map(axum::body::Body::new);
            if let Some(connection) = connection {
                request.extensions_mut().insert(connection);
            }
            Ok::<_, Infallible>(tower::ServiceExt::oneshot(router, request).await.unwrap_or_else(|no| match no {}))
        }
    }));
    let _ = hyper::server::conn::http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIMEOUT)
        .max_buf_size(MAX_HEAD)
        .serve_connection(TokioIo::new(stream), service)
        .with_upgrades()
        .await;
}
