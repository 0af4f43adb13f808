//! Terminates the TLS that a Sidecar object gives a port of the workload, for clients with and without a sidecar.

use std::{rc::Rc, sync::Arc, time::Duration};

use isthmus_http::{ReadAhead, Transport};
use isthmus_runtime::tls;
use tokio_rustls::TlsAcceptor;

use super::Caller;
use crate::{
    security::refusal_reason::RefusalReason,
    telemetry::certificate::PeerCertificate,
    tls::servers::{ClientCertificate, Handshake},
    upstream::tls_transport::TlsTransport,
    worker::Worker,
};

/// Limit for the handshake, as at an ingress.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns true if the caller's port terminates TLS.
pub(super) fn is_required(worker: &Worker, caller: &Caller) -> bool {
    worker.shared.servers.table.load().inbound_tls(caller.application.borrow().address.port()).is_some()
}

/// Returns the decrypted connection.
pub(super) async fn terminate(
    worker: &Worker,
    caller: &mut Caller,
    client: Box<dyn Transport>,
) -> Result<Box<dyn Transport>, RefusalReason> {
    let port = caller.application.borrow().address.port();
    let acceptor = worker.shared.servers.table.load().inbound_tls(port).and_then(|port| port.acceptor.clone());
    let acceptor = acceptor.ok_or(RefusalReason::NoCertificate)?;
    let accepting = TlsAcceptor::from(Arc::clone(&acceptor.config)).accept(ReadAhead::new(client));
    let stream = tokio::time::timeout(HANDSHAKE_TIMEOUT, accepting).await.or(Err(RefusalReason::HalfOpen))?.map_err(
        |error| {
            tracing::debug!(client = %caller.client, port, reason = tls::explain(&error), "a TLS handshake failed");
            RefusalReason::Handshake
        },
    )?;
    let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
    caller.port_certificate =
        chain.first().and_then(|leaf| ClientCertificate::parse(leaf)).map(|leaf| leaf.forwarded());
    // A client with a sidecar is described by the certificate that has given it its identity.
    if !caller.is_authenticated() {
        Rc::make_mut(&mut caller.downstream).certificate = PeerCertificate::of(chain);
    }
    caller.client.port_tls.get_or_init(|| Handshake::new(&acceptor, chain));
    Ok(Box::new(TlsTransport::of_client(stream)))
}
