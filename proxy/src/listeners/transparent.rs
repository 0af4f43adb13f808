//! Listeners for the connections that traffic capture redirects. Each connection is served by its original destination.
//!
//! Outbound: a service gets the connection as if its client had used the service's address. A workload with a sidecar,
//! or a pod of a headless import, gets the bytes over mTLS, because the client chose it. A Service without sidecars, routes and rules is
//! passed through unread. [`external`] has everything else, including the ports of pods that no Service lists.
//!
//! Inbound: connections to the sidecar's port 15006 carry mTLS. All others are for the application, in plaintext or from a
//! proxy of either mesh.

use std::{io, net::SocketAddr, rc::Rc};

use isthmus_http::Transport;
use isthmus_mesh::{interception::InterceptionMode, ports};
use isthmus_runtime::{listen, slots::Slots};
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;

use super::{CONFIGURATION_WAIT, SERVER_FIRST_TIMEOUT, accept, external, serve_client};
use crate::{
    error::Error,
    inbound,
    outbound::{
        pod,
        stream::{self, EndpointTarget},
    },
    security::{Reason, refusal_reason::RefusalReason},
    snapshot::Destination,
    telemetry::details::redirected_from,
    worker::Worker,
};

/// Listens for redirected connections in both directions, on all interfaces.
pub(super) fn listen(
    worker: &Rc<Worker>,
    mode: InterceptionMode,
    acceptor: &TlsAcceptor,
    handshake_slots: &Slots,
) -> Result<(), Error> {
    let bind = |port, transparent| {
        let listeners = listen::tcp_all_interfaces(port, transparent);
        listeners.map_err(Error::io(if transparent {
            "cannot listen for TPROXY; the sidecar needs the capability NET_ADMIN"
        } else {
            "cannot listen for redirected connections"
        }))
    };
    for listener in bind(ports::OUTBOUND, false)? {
        accept(worker, listener, serve_outbound);
    }
    for listener in bind(ports::INBOUND, mode == InterceptionMode::Tproxy)? {
        let (acceptor, handshake_slots) = (acceptor.clone(), handshake_slots.clone());
        accept(worker, listener, move |worker, stream| {
            serve_inbound(worker, mode, acceptor.clone(), handshake_slots.clone(), stream)
        });
    }
    Ok(())
}

pub(super) async fn serve_inbound(
    worker: Rc<Worker>,
    mode: InterceptionMode,
    acceptor: TlsAcceptor,
    handshake_slots: Slots,
    stream: TcpStream,
) {
    match original_destination(&stream, mode) {
        Ok(to) if to.port() == ports::INBOUND => inbound::serve_at(worker, acceptor, handshake_slots, stream, to).await,
        // In an ambient pod, the other ports of a sidecar belong to the application.
        Ok(to) if ports::SIDECAR.contains(&to.port()) && !worker.shared.network().is_of_pod() => {
            refuse(&worker, &stream, "inbound", RefusalReason::OwnPort);
        }
        Ok(to) => inbound::serve_captured(worker, acceptor, handshake_slots, stream, to, SERVER_FIRST_TIMEOUT).await,
        Err(_) => refuse(&worker, &stream, "inbound", RefusalReason::HalfOpen),
    }
}

/// Returns where the client connected to. For a connection that was not redirected, that is its local address.
fn original_destination(stream: &TcpStream, mode: InterceptionMode) -> io::Result<SocketAddr> {
    if mode == InterceptionMode::Tproxy { stream.local_addr() } else { redirected_from(stream) }
}

pub(super) fn refuse(worker: &Worker, stream: &TcpStream, port: &str, reason: RefusalReason) {
    reason.count(worker, port);
    // As if no server listened, and not as if it had closed in order.
    stream.reset();
}

pub(super) async fn serve_outbound(worker: Rc<Worker>, client: TcpStream) {
    // The application keeps calling while its sidecar restarts, and no address is known as a service yet.
    if tokio::time::timeout(CONFIGURATION_WAIT, worker.shared.until_configured()).await.is_err() {
        return refuse(&worker, &client, "outbound", RefusalReason::Security(Reason::NotReady));
    }
    let (Ok(to), Ok(local)) = (original_destination(&client, InterceptionMode::Redirect), client.local_addr()) else {
        return;
    };
    if to == local {
        // The client connected to the sidecar itself. Passing that through would redirect it here in a loop.
        return refuse(&worker, &client, "outbound", RefusalReason::Loop);
    }
    let to = pod::effective_destination(&worker, to).await;
    let destination = worker.shared.snapshot.load().resolve(to);
    match destination {
        Destination::Service(state, scope) => {
            serve_client(worker, state, scope, to.port(), client).await;
        }
        Destination::Workload(state, endpoint, port) => {
            // The members of a database replicate by address, which has to go on in a standby and during a switchover.
            let gates = &worker.shared.gates;
            let other_service = || worker.shared.snapshot.load().workload_through(to, |service| !gates.has(service));
            let other = gates.has(&state.service.name).then(other_service).flatten();
            let (state, endpoint, port) = other.unwrap_or((state, endpoint, port));
            let target = EndpointTarget { state: &state, endpoint, port, address: to };
            let mut client = client;
            stream::proxy_to_endpoint(&worker, &target, &mut client).await;
        }
        Destination::Pod(service, name) => Box::pin(pod::proxy(&worker, &service, &name, to.port(), client)).await,
        Destination::Unassigned => refuse(&worker, &client, "outbound", RefusalReason::UnknownAddress),
        Destination::Passthrough => {
            let downstream = worker.downstream(&client);
            external::pass_through(&worker, client, to, downstream).await;
        }
        Destination::Unknown => Box::pin(external::serve(worker, client, to)).await,
    }
}

#[cfg(test)]
mod tests {
    use tokio::{io::AsyncReadExt, net::TcpListener};

    use super::*;
    use crate::inbound::tests::worker;

    #[tokio::test(start_paused = true)]
    async fn a_sidecar_without_its_configuration_passes_nothing_through() {
        let worker = worker();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (captured, _) = listener.accept().await.unwrap();

        Box::pin(serve_outbound(Rc::clone(&worker), captured)).await;

        assert_eq!(client.read_u8().await.unwrap_err().kind(), io::ErrorKind::ConnectionReset);
        assert_eq!(worker.telemetry.borrow().metrics.refused.with_label_values(&["outbound", "not_ready"]).get(), 1);
        // The explicit proxy and the calls of scripts ask this.
        assert!(worker.shared.snapshot.load().refusal_of_unknown().unwrap().contains("no configuration"));
    }
}
