//! Sends requests to an address: to the application, and to hosts outside the mesh. They have no mTLS, unless the address
//! turns out to be that of a pod with a sidecar.

use std::{rc::Rc, time::Duration};

use isthmus_http::{RequestHead, Transport, Version, http2};
use isthmus_mesh::request::response_flag::is_safe;

use super::{
    OutgoingRequest,
    attempt_error::{AttemptError, AttemptResult, DirectConnection},
    connect_by_address, istio_hop_to,
};
use crate::{
    upstream::{
        dial::Dial,
        inner_protocol::InnerProtocol,
        lifetime::MAX_IDLE,
        pool::{Opening, Peer, PoolKey},
    },
    worker::{Worker, istio::request::for_istio},
};

/// Limit for connecting to the application or to a host outside the mesh.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Attempts of a request that no server has processed. Each time, an idle connection closed or the server ended it.
const MAX_ATTEMPTS: usize = 5;

/// Sends a request by the version that its client spoke. If no server has processed it, the next connection gets it.
pub(crate) async fn send_plain(
    worker: &Rc<Worker>,
    dial: Dial,
    request: &OutgoingRequest,
    version: Version,
) -> AttemptResult {
    let shared = &worker.shared;
    let is_of_istio = shared.istio.is_on() && istio_hop_to(shared, dial.to).is_some();
    let head_for_istio = is_of_istio.then(|| Box::new(for_istio(&shared.config, &request.head)));
    let head = head_for_istio.as_deref().unwrap_or(&request.head);
    let mut attempts = 1;
    loop {
        let sent = match version {
            Version::Http2 => send_http2(worker, dial, request, head).await,
            // The last attempt takes a new connection, which cannot be stale.
            _ => send_http1(worker, dial, request, head, attempts < MAX_ATTEMPTS).await,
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
    dial: Dial,
    request: &OutgoingRequest,
    head: &RequestHead,
    may_reuse: bool,
) -> AttemptResult {
    let pool = worker.pools.http1(PoolKey::plain(dial));
    let idle = may_reuse.then(|| pool.take(MAX_IDLE, is_safe(head.method.as_str()))).flatten();
    let direct = Some(if idle.is_some() { DirectConnection::Reused } else { DirectConnection::New });
    let connection = match idle {
        Some(connection) => connection,
        None => {
            let (peer, stream) =
                connect(worker, dial, InnerProtocol::Http1).await.map_err(AttemptError::not_connected)?;
            pool.connection(stream, peer)
        }
    };
    let peer = Rc::clone(&connection.peer);
    let sent = connection.send(head, &[], request.body.attempt(), &request.exchange).await;
    Ok((sent.map_err(|error| AttemptError { direct, ..error.into() })?, peer))
}

async fn send_http2(worker: &Rc<Worker>, dial: Dial, request: &OutgoingRequest, head: &RequestHead) -> AttemptResult {
    let open = || -> Opening {
        let worker = Rc::clone(worker);
        Box::pin(async move {
            let (peer, stream) = connect(&worker, dial, InnerProtocol::Http2).await?;
            let opened = http2::Connection::new(stream, peer, http2::Settings::Unknown).await;
            Ok(Rc::new(opened.map_err(|error| format!("{}: {error}", dial.to))?))
        })
    };
    let connection = worker.pools.http2(PoolKey::plain(dial), open).await.map_err(AttemptError::not_connected)?;
    let peer = Rc::clone(&connection.peer);
    Ok((connection.send(head, &[], request.body.attempt(), &request.exchange).await?, peer))
}

async fn connect(
    worker: &Worker,
    dial: Dial,
    content: InnerProtocol,
) -> Result<(Rc<Peer>, Box<dyn Transport>), Rc<str>> {
    // It is boxed, so that requests on open connections reserve no room for it.
    match tokio::time::timeout(CONNECT_TIMEOUT, Box::pin(connect_by_address(worker, dial, content))).await {
        Ok(Ok((stream, peer))) => Ok((Rc::new(peer), stream)),
        Ok(Err(error)) => Err(format!("{}: {error}", dial.to).into()),
        Err(_) => Err(format!("{}: no connection within {CONNECT_TIMEOUT:?}", dial.to).into()),
    }
}
