//! Sends requests to an address: to the application, and to hosts outside the mesh. They have no mTLS, unless the address
//! turns out to be that of a pod with a sidecar.

use std::{pin::pin, rc::Rc, sync::Arc, time::Duration};

use isthmus_http::{RequestHead, Version, http2};
use isthmus_mesh::model::ConnectionPool;

use super::{
    OutgoingRequest,
    attempt_error::{AttemptError, AttemptResult, DirectConnection},
    connect_by_address, istio_hop_to,
};
use crate::{
    upstream::{
        circuit_breaker::Overflow,
        dial::Dial,
        failure::describe,
        inner_protocol::InnerProtocol,
        lifetime,
        pool::{Connected, Opening, PoolKey},
    },
    worker::{Worker, inbound_pools::ApplicationPool, istio::request::for_istio},
};

/// Limit for connecting to the application or to a host outside the mesh.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Attempts of a request that no server has processed. Each time, an idle connection closed or the server ended it.
const MAX_ATTEMPTS: usize = 5;

/// An address, with the settings for the connections to it.
#[derive(Clone)]
pub(crate) struct PlainDestination {
    dial: Dial,
    settings: Option<Arc<ConnectionPool>>,
    connect_timeout: Duration,
}

impl From<Dial> for PlainDestination {
    fn from(dial: Dial) -> Self {
        Self::new(dial, None)
    }
}

impl PlainDestination {
    pub(crate) fn new(dial: Dial, pool: Option<&ApplicationPool>) -> Self {
        Self {
            dial,
            settings: pool.map(|pool| Arc::clone(&pool.breaker.settings)),
            connect_timeout: pool.and_then(|pool| pool.connect_timeout).unwrap_or(CONNECT_TIMEOUT),
        }
    }

    fn key(&self) -> PoolKey {
        PoolKey::plain(self.dial).with_settings(self.settings.clone())
    }

    async fn connect(&self, worker: &Worker, content: InnerProtocol) -> Result<Connected, Rc<str>> {
        let Self { dial, connect_timeout, .. } = *self;
        let (stream, peer) =
            match tokio::time::timeout(connect_timeout, connect_by_address(worker, dial, content)).await {
                Ok(Ok(connected)) => connected,
                Ok(Err(error)) => return Err(format!("{}: {}", dial.to, describe(&error)).into()),
                Err(_) => return Err(format!("{}: no connection within {connect_timeout:?}", dial.to).into()),
            };
        if self.settings.is_some() {
            lifetime::set_keepalive(&stream, self.settings.as_deref());
        }
        Ok((stream, peer))
    }
}

/// Sends a request by the version that its client spoke. If no server has processed it, the next connection gets it.
pub(crate) async fn send_plain(
    worker: &Rc<Worker>,
    to: impl Into<PlainDestination>,
    request: &OutgoingRequest,
    version: Version,
) -> AttemptResult {
    let to = to.into();
    let shared = &worker.shared;
    let is_of_istio = shared.istio.is_on() && istio_hop_to(shared, to.dial.to).is_some();
    let head_for_istio = is_of_istio.then(|| Box::new(for_istio(&shared.config, &request.head)));
    let head = head_for_istio.as_deref().unwrap_or(&request.head);
    let mut attempts = 1;
    loop {
        let sent = match version {
            Version::Http2 => send_http2(worker, &to, request, head).await,
            // The last attempt takes a new connection, which cannot be stale.
            _ => send_http1(worker, &to, request, head, attempts < MAX_ATTEMPTS).await,
        };
        let can_retry = |error: &AttemptError| error.is_stale_connection() && request.body.reserve();
        match sent {
            Err(error) if can_retry(&error) && attempts < MAX_ATTEMPTS => attempts += 1,
            sent => {
                request.body.stop_buffering();
                return sent;
            }
        }
    }
}

async fn send_http1(
    worker: &Rc<Worker>,
    to: &PlainDestination,
    request: &OutgoingRequest,
    head: &RequestHead,
    may_reuse: bool,
) -> AttemptResult {
    let checkout = worker.pools.http1(to.key(), head, &request.exchange, request.login());
    let connection = match may_reuse.then(|| checkout.idle()).flatten() {
        Some(connection) => connection,
        None => {
            // It is boxed, so that requests on open connections reserve no room for it.
            let opening = Box::pin(async {
                // Idle connections count too, because the limit is for servers that refuse further connections.
                let limit = to.settings.as_ref().and_then(|settings| settings.max_connections);
                let reserved = tokio::time::timeout(CONNECT_TIMEOUT, checkout.reserve(limit)).await;
                let slot = reserved.map_err(|_| AttemptError::inbound_overflow(Overflow::of_connections(limit)))?;
                let opened = checkout.open(slot, pin!(to.connect(worker, InnerProtocol::Http1))).await;
                opened.map_err(AttemptError::not_connected)
            });
            opening.await?
        }
    };
    let peer = Rc::clone(&connection.peer);
    let direct = Some(DirectConnection::of(connection.is_reused()));
    let sent = checkout.send(connection, &[], request.body.attempt()).await;
    Ok((sent.map_err(|error| AttemptError { direct, ..error.into() })?, peer))
}

async fn send_http2(
    worker: &Rc<Worker>,
    to: &PlainDestination,
    request: &OutgoingRequest,
    head: &RequestHead,
) -> AttemptResult {
    let open = || -> Opening {
        let worker = Rc::clone(worker);
        let to = to.clone();
        Box::pin(async move {
            let (stream, peer) = to.connect(&worker, InnerProtocol::Http2).await?;
            let options = lifetime::http2_options(to.settings.as_deref());
            let opened =
                http2::Connection::with_options(stream, Rc::new(peer), http2::Settings::Unknown, options).await;
            Ok(Rc::new(opened.map_err(|error| format!("{}: {error}", to.dial.to))?))
        })
    };
    let connection = worker.pools.http2(to.key(), open).await.map_err(AttemptError::not_connected)?;
    let peer = Rc::clone(&connection.peer);
    Ok((connection.send(head, &[], request.body.attempt(), &request.exchange).await?, peer))
}
