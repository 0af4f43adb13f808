//! Connections that a client has made to a port of the application, and that traffic capture has redirected here.

use std::{
    net::SocketAddr,
    rc::Rc,
    time::{Duration, Instant},
};

use isthmus_http::{Rewind, Transport};
use isthmus_mesh::ports;
use isthmus_runtime::slots::Slots;
use tokio::net::TcpStream;

use super::{Caller, HANDSHAKE_TIMEOUT, bytes::serve_stream, hbone, istio};
use crate::{
    telemetry::istio::{Direction, Protocol},
    worker::Worker,
};

/// Serves a client that has connected to the port of the application at `to`. It has no sidecar, or one of Istio's, and
/// may send its first bytes within `first_bytes_timeout`.
pub(crate) async fn serve_application_port(
    worker: Rc<Worker>,
    handshake_slots: Slots,
    stream: TcpStream,
    to: SocketAddr,
    first_bytes_timeout: Duration,
) {
    let _ = tokio::time::timeout(HANDSHAKE_TIMEOUT, worker.shared.until_configured()).await;
    match worker.shared.istio.settings() {
        None => serve_plaintext(worker, stream, to, first_bytes_timeout).await,
        Some(istio) if istio.installation.ambient && to.port() == ports::HBONE => {
            Box::pin(hbone::serve(worker, handshake_slots, stream, to)).await;
        }
        Some(_) => Box::pin(serve_beside_istio(worker, handshake_slots, stream, to, first_bytes_timeout)).await,
    }
}

/// Serves a client of a port at which Istio's sidecars and clients without a sidecar arrive alike.
async fn serve_beside_istio(
    worker: Rc<Worker>,
    handshake_slots: Slots,
    stream: TcpStream,
    to: SocketAddr,
    first_bytes_timeout: Duration,
) {
    let began = Instant::now();
    let mut stream = Rewind::new(stream);
    let Some(hello) = istio::hello(&worker, &mut stream, to, first_bytes_timeout).await else {
        // A silent client has had this part of its time already.
        let remaining = first_bytes_timeout.saturating_sub(began.elapsed());
        return serve_plaintext(worker, stream, to, remaining).await;
    };
    match istio::accept(&worker, &handshake_slots, stream, istio::selected_protocol(&hello)).await {
        Ok((client, stream)) => {
            worker.istio_metrics().count_connection(Direction::Inbound, Protocol::Mtls);
            let caller = client.caller(&worker, to);
            serve_stream(worker, caller, stream, istio::first_bytes_timeout(&hello)).await;
        }
        Err(reason) => reason.count(&worker, "inbound"),
    }
}

/// Serves a client without a sidecar that has connected to `to`, unless that port requires mTLS.
async fn serve_plaintext(
    worker: Rc<Worker>,
    stream: impl Transport + 'static,
    to: SocketAddr,
    first_bytes_timeout: Duration,
) {
    let Some(caller) = Caller::unauthenticated(&worker, &stream, to) else { return };
    serve_stream(worker, caller, stream, first_bytes_timeout).await;
}
