//! Serves HTTP to applications and to other sidecars, with limits on what a client can make the sidecar hold.

mod heads;
mod patched;

use std::time::Duration;

use isthmus_http::{Service, Settings, Transport};

pub(crate) use self::patched::Patches;
use crate::worker::Shared;

/// Time from the start of a drain until idle connections are closed. Peers learn of the drain in this time.
pub(crate) const DRAIN_PROPAGATION: Duration = Duration::from_millis(500);
/// Limit for the head of a request once it has begun.
const HEAD_TIMEOUT: Duration = Duration::from_secs(60);
/// Time that a client's connection may idle. Clients reuse connections as long as servers usually allow: load balancers
/// keep them for ten minutes, and Envoy's default is an hour too. Sidecars close theirs long before.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(3600);
/// Open requests of an HTTP/2 connection. A client with thousands of stalled streams can still make further calls.
const MAX_STREAMS: u32 = 4000;

const SETTINGS: Settings =
    Settings { idle_timeout: IDLE_TIMEOUT, head_timeout: HEAD_TIMEOUT, max_streams: MAX_STREAMS };

/// Completes when a drain has started and peers had time to learn of it. It never completes if the drain started before
/// the call: a client that still opens connections has not learned of the drain, and is served as usual.
pub(crate) async fn drain_announced(shared: &Shared) {
    // The next connection of a retired pod reaches another proxy, or none.
    if shared.drain.is_draining() && !shared.is_retired() {
        std::future::pending::<()>().await;
    }
    shared.drain.draining().await;
    tokio::time::sleep(DRAIN_PROPAGATION).await;
}

/// Completes when `patches` returns something else than at the call. A connection keeps the patches with which it began, so
/// it has to make way for a new connection then, as in Envoy.
pub(crate) fn patches_change(shared: &Shared, patches: impl Fn() -> Option<Box<Patches>>) -> impl Future<Output = ()> {
    let mut changes = shared.filters.changes();
    let first = patches();
    async move { while changes.changed().await.is_ok() && patches() == first {} }
}

/// Serves HTTP/1.1 or HTTP/2, by the client's first bytes. When `shutdown` completes, the connection takes no new
/// requests and closes after the last open one.
pub(crate) async fn serve_http<S>(
    transport: impl Transport + 'static,
    service: S,
    patches: Option<Box<Patches>>,
    shutdown: impl Future<Output = ()>,
) where
    S: Service + Clone + 'static,
{
    let transport = Box::new(transport);
    match patches {
        None => isthmus_http::serve(transport, service, &SETTINGS, shutdown).await,
        Some(own) => Box::pin(patched::serve(transport, Box::new(service), SETTINGS, own, Box::pin(shutdown))).await,
    }
}
