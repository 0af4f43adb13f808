//! Inbound connections: terminates mTLS, and forwards requests or bytes to the application with the client's identity.

mod admission;
mod application;
pub(crate) mod application_metrics;
mod application_port;
mod bytes;
mod caller;
mod dialled;
mod filtering;
mod hbone;
mod http;
mod istio;
mod mesh_hello;
mod moves;
mod offer;
mod pool;
mod port_tls;
pub(crate) mod probes;
mod served_pod;
mod tunnel;

use std::{
    cell::{Cell, RefCell},
    net::{IpAddr, SocketAddr},
    rc::Rc,
    sync::Arc,
    time::{Duration, Instant},
};

use isthmus_http::{ReadAhead, Transport, batching::TLS_SEND_BUFFER};
use isthmus_mesh::name::{EndpointId, SpiffeId};
use isthmus_runtime::{
    slots::Slots,
    tls::{self, VerifiedPeer},
};
use isthmus_wire::{
    frame::{self, Kind},
    tunnel::Metadata,
};
use rustls::server::Acceptor;
use tokio::net::TcpStream;
use tokio_rustls::{
    LazyConfigAcceptor, TlsAcceptor,
    server::{StartHandshake, TlsStream},
};

pub(crate) use self::application_port::serve_application_port;
use self::{
    application::{Application, CalledService, application_at, application_of_service},
    bytes::{serve_bytes, serve_tls},
    caller::Caller,
    dialled::Dialled,
    http::proxy_http,
};
use crate::{
    security::{Client, Proof, Reason, refusal_reason::RefusalReason},
    telemetry::{certificate::PeerCertificate, details::Downstream},
    upstream::{
        connect::{parse_server_name, parse_workload_port},
        inner_protocol::{InnerProtocol, is_http1_v3, is_to_pod, knows_offers},
        movable::Channel,
        pool::Peer,
        preface::PrefacedStream,
    },
    worker::Worker,
};

/// Limit for the ClientHello of a TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Limit for the rest of the handshake. In TLS 1.3 the client's connection is open before its last message arrives here,
/// so that message has to outlive an outage of the link between two clusters, as all later bytes do.
const CLIENT_FINISHED_TIMEOUT: Duration = Duration::from_secs(70);

/// The mutual TLS of an inner connection.
type Session = TlsStream<Socket>;
type Socket = Channel<ReadAhead<TcpStream>>;

/// What a client names in its TLS handshake.
enum Called {
    /// A port of a service.
    Service(CalledService),
    /// A port of the application, by the address of this workload.
    Workload(u16, Dialled),
}

/// Serves one inner connection.
pub(crate) fn serve(
    worker: Rc<Worker>,
    acceptor: TlsAcceptor,
    handshake_slots: Slots,
    stream: TcpStream,
) -> impl Future<Output = ()> {
    serve_inner(worker, acceptor, handshake_slots, stream, None, Dialled(None))
}

/// Serves an inner connection that a client has made to this address of a pod.
pub(crate) fn serve_at(
    worker: Rc<Worker>,
    acceptor: TlsAcceptor,
    handshake_slots: Slots,
    stream: TcpStream,
    to: SocketAddr,
) -> impl Future<Output = ()> {
    serve_inner(worker, acceptor, handshake_slots, stream, None, Dialled(Some(to)))
}

/// Serves a connection that traffic capture has redirected from a port of the application, with or without mutual TLS.
pub(crate) async fn serve_captured(
    worker: Rc<Worker>,
    acceptor: TlsAcceptor,
    handshake_slots: Slots,
    stream: TcpStream,
    to: SocketAddr,
    first_bytes_timeout: Duration,
) {
    let began = Instant::now();
    match mesh_hello::is_next(&worker, &stream, to, first_bytes_timeout).await {
        Ok(true) => serve_at(worker, acceptor, handshake_slots, stream, to).await,
        Ok(false) => {
            let remaining = first_bytes_timeout.saturating_sub(began.elapsed());
            serve_application_port(worker, handshake_slots, stream, to, remaining).await;
        }
        Err(error) => tracing::debug!(%error, "a client disconnected before its protocol was detected"),
    }
}

/// Serves an inner connection that a gateway passes on to the cluster proxy, for a pod without a sidecar.
pub(crate) async fn serve_for_pod(
    worker: Rc<Worker>,
    acceptor: TlsAcceptor,
    handshake_slots: Slots,
    mut stream: TcpStream,
) {
    match served_pod::read_id(&mut stream, &handshake_slots).await {
        Ok(pod) => serve_inner(worker, acceptor, handshake_slots, stream, Some(pod), Dialled(None)).await,
        Err(reason) => reason.count(&worker, "inbound"),
    }
}

async fn serve_inner(
    worker: Rc<Worker>,
    acceptor: TlsAcceptor,
    handshake_slots: Slots,
    stream: TcpStream,
    pod: Option<EndpointId>,
    dialled: Dialled,
) {
    let Ok(from) = stream.peer_addr() else { return RefusalReason::HalfOpen.count(&worker, "inbound") };
    let Some(accepted) = handshake(&worker, acceptor, &handshake_slots, stream, from).await.transpose() else { return };
    let identified = accepted.and_then(|stream| identify(&worker, stream, from, pod, dialled));
    if let Ok((protocol, Caller { service: Some(called), .. }, _)) = &identified {
        worker.shared.gates.until_open(&called.service, *protocol).await;
    }
    match identified {
        Ok((InnerProtocol::Tcp, caller, stream)) if port_tls::is_required(&worker, &caller) => {
            Box::pin(serve_tls(worker, caller, stream)).await;
        }
        // The client's sidecar has waited for its first bytes already.
        Ok((InnerProtocol::Tcp, caller, stream)) => serve_bytes(worker, caller, stream, Duration::ZERO).await,
        Ok((_, caller, stream)) => proxy_http(worker, caller, stream).await,
        Err(reason) => reason.count(&worker, "inbound"),
    }
}

/// Reads the ClientHello, and agrees if it offers a movable stream. `None`: the connection continues an open stream instead.
async fn read_hello(worker: &Worker, stream: TcpStream) -> std::io::Result<Option<StartHandshake<Socket>>> {
    // Until the handshake is complete, the client's sidecar can still try another endpoint.
    worker.shared.until_configured().await;
    let mut first = [0];
    stream.peek(&mut first).await?;
    if first == [frame::MAGIC] {
        return moves::pass_on(worker, stream).await.map(|()| None);
    }
    let started = LazyConfigAcceptor::new(Acceptor::default(), ReadAhead::new(stream)).await?;
    let hello = started.accepted.client_hello();
    let is_offered = |wanted: &[u8]| hello.alpn().is_some_and(|mut names| names.any(|name| name == wanted));
    let channel = Channel::accept(started.io, &worker.shared.connector.kept_bytes, is_offered);
    Ok(Some(StartHandshake::from_parts(started.accepted, channel)))
}

async fn handshake(
    worker: &Worker,
    acceptor: TlsAcceptor,
    slots: &Slots,
    stream: TcpStream,
    client: SocketAddr,
) -> Result<Option<Session>, RefusalReason> {
    let slot = slots.acquire(client.ip());
    let accepting = async {
        match tokio::time::timeout(HANDSHAKE_TIMEOUT, read_hello(worker, stream)).await? {
            Ok(Some(started)) => {
                let finishing = started.into_stream(Arc::clone(acceptor.config()));
                tokio::time::timeout(CLIENT_FINISHED_TIMEOUT, finishing).await.map(|finished| finished.map(Some))
            }
            Ok(None) => Ok(Ok(None)),
            Err(error) => Ok(Err(error)),
        }
    };
    match slot.unless_evicted(Box::pin(accepting)).await.ok_or(RefusalReason::Displaced)? {
        Ok(Ok(None)) => Ok(None),
        Ok(Ok(Some(mut stream))) => {
            stream.get_mut().1.set_buffer_limit(Some(TLS_SEND_BUFFER));
            Ok(Some(stream))
        }
        Ok(Err(error)) => {
            // A health check of the port connects and closes.
            if error.kind() == std::io::ErrorKind::InvalidData {
                let reason = format!("the mutual TLS handshake failed: {}", tls::explain(&error));
                worker.shared.refusals.record(client.ip(), &reason);
            }
            tracing::debug!(reason = tls::explain(&error), "an inbound connection is refused: its handshake failed");
            Err(RefusalReason::Handshake)
        }
        Err(_) if *worker.shared.configured.borrow() => Err(RefusalReason::HalfOpen),
        Err(_) => Err(RefusalReason::Security(Reason::NotReady)),
    }
}

/// Finds out who calls which port of the application. The stream is boxed, because each step that serves it would
/// otherwise reserve room for its TLS state.
fn identify(
    worker: &Worker,
    stream: Session,
    from: SocketAddr,
    pod: Option<EndpointId>,
    dialled: Dialled,
) -> Result<(InnerProtocol, Caller, Box<dyn Transport>), RefusalReason> {
    let (protocol, id, called) = parse_handshake(&stream, pod, dialled).ok_or(RefusalReason::Unnamed)?;
    let address = from.ip();
    let client = Rc::new(verified_client(worker, &stream, from, &id, &called).ok_or(RefusalReason::Unnamed)?);
    let generation = Cell::new(worker.shared.snapshot.load().generation);
    let is_http = !matches!(protocol, InnerProtocol::Tcp);
    let application = offered_application(worker, &client, &called, is_http, address).map_err(|reason| {
        tracing::debug!(reason, "an inbound connection is refused");
        worker.shared.refusals.record(&id, &reason);
        RefusalReason::NotOffered
    })?;
    let peer_certificate = stream.get_ref().1.peer_certificates().and_then(PeerCertificate::of);
    let knows_offers = knows_offers(stream.get_ref().1);
    let speaks_http1_v3 = is_http1_v3(stream.get_ref().1);
    let connector = &worker.shared.connector;
    let (stream, preface) = PrefacedStream::new(stream, connector.metadata(), Kind::Metadata, |_| Ok(()));
    // On a TCP connection, the metadata tells the client's sidecar that the connection stands.
    let mut stream = if is_http { stream } else { stream.until_flushed() };
    let mut downstream = Downstream::new(&worker.shared.outputs.workload, &stream, &client.server_name);
    // The kernel forgets the address of a client that has reset its connection.
    if downstream.remote.is_empty() {
        return Err(RefusalReason::HalfOpen);
    }
    Rc::make_mut(&mut downstream).certificate = peer_certificate;
    let certificate = Some(format!("By={};URI={id}", connector.identity().spiffe()));
    let namespace = id.namespace().to_owned();
    let assumed = Metadata { cluster: cluster_of_trust_domain(&id), namespace, ..Metadata::default() };
    let id_for_admission = admission::caller_id(&id);
    let mut peer = Peer::new(Some(preface), Some(id), assumed);
    peer.knows_offers = knows_offers;
    peer.speaks_http1_v3 = speaks_http1_v3;
    peer.passes_bytes = !is_http;
    peer.confirmation = stream.confirmation();
    let application = RefCell::new(application);
    let service = match called {
        Called::Service(service) => Some(service),
        Called::Workload(..) => None,
    };
    let caller = Caller {
        client,
        id: id_for_admission,
        certificate,
        port_certificate: None,
        peer,
        downstream,
        address,
        service,
        application,
        generation,
    };
    moves::start(worker, stream.stream_mut());
    Ok((protocol, caller, Box::new(stream)))
}

/// Returns the application that a client has called, or the reason why it is not offered to that client.
fn offered_application(
    worker: &Worker,
    client: &Client,
    called: &Called,
    is_http: bool,
    address: IpAddr,
) -> Result<Application, String> {
    match called {
        // A client may learn later than this sidecar that the workload has left the service. It cannot retry a request
        // whose connection just ends, so HTTP gets an answer.
        Called::Service(called) => application_of_service(worker, client, called, address)
            .filter(|application| application.is_endpoint || is_http)
            .ok_or_else(|| format!("{}:{} is not offered to this client here", called.service, called.port)),
        Called::Workload(port, dialled) if !dialled.leads_to(*port) => {
            Err(format!("port {port} was called through another port of the application"))
        }
        Called::Workload(port, dialled)
            if worker.shared.captured_ports.load().iter().any(|ports| ports.contains(*port)) =>
        {
            let (own, _) = dialled.addresses(worker);
            Ok(application_at(worker, SocketAddr::new(own, *port), address))
        }
        Called::Workload(port, _) => Err(format!("port {port} is not captured here")),
    }
}

fn verified_client(
    worker: &Worker,
    stream: &Session,
    from: SocketAddr,
    id: &SpiffeId,
    called: &Called,
) -> Option<Client> {
    let own = worker.shared.connector.identity();
    let (_, session) = stream.get_ref();
    let is_local = id.trust_domain() == own.spiffe().trust_domain();
    let import = match called {
        _ if is_local => None,
        Called::Service(called) => Some((cluster_of_trust_domain(id).parse().ok()?, called.service.clone())),
        // Another cluster may call only what is exported to it, and a workload is not.
        Called::Workload(..) => return None,
    };
    let service = match called {
        Called::Service(called) if !is_to_pod(session) => Some((called.service.clone(), called.port)),
        _ => None,
    };
    Some(Client {
        service,
        identity: Some(id.clone()),
        proof: Proof::Mesh(VerifiedPeer::new(own, session.peer_certificates()?)),
        // Otherwise it is the address of a gateway.
        address: is_local.then_some(from),
        server_name: session.server_name()?.to_owned(),
        import,
        ..Client::default()
    })
}

/// Returns the cluster of an identity: the first label of its trust domain.
fn cluster_of_trust_domain(id: &SpiffeId) -> String {
    id.trust_domain().as_str().split('.').next().unwrap_or_default().to_owned()
}

/// Returns the inner protocol, the client's identity, and what it calls.
fn parse_handshake(
    stream: &Session,
    pod: Option<EndpointId>,
    dialled: Dialled,
) -> Option<(InnerProtocol, SpiffeId, Called)> {
    let (_, connection) = stream.get_ref();
    let alpn = connection.alpn_protocol()?;
    let protocol = InnerProtocol::of_alpn(alpn)?;
    let id = tls::peer_spiffe_id(connection.peer_certificates())?;
    let name = connection.server_name()?;
    let service =
        parse_server_name(name).map(|(service, port)| Called::Service(CalledService { service, port, pod, dialled }));
    Some((protocol, id, service.or_else(|| parse_workload_port(name).map(|port| Called::Workload(port, dialled)))?))
}

#[cfg(test)]
mod istio_tests;
#[cfg(test)]
pub(crate) mod tests;
#[cfg(test)]
mod workload_tests;
