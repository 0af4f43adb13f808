//! The listeners of a worker: the explicit proxy, the inbound port, listeners with a fixed upstream, and the addresses
//! of services. With traffic capture, redirected connections take the place of the last. The cluster proxy has only
//! its port for the gateways, and its ports for imports.

mod application_users;
mod connect;
mod external;
mod forwards;
mod frontends;
mod ingress;
pub(crate) mod pod;
mod silent;
mod transparent;

use std::{net::SocketAddr, rc::Rc, sync::Arc, time::Duration};

use futures_util::future::OptionFuture;
use isthmus_http::{Method, Refusal, Request, Response, Service, Transport};
use isthmus_mesh::{
    model::{filter::Direction, port_protocol},
    name::HostScope,
    ports,
    statement::Protocol,
};
use isthmus_runtime::{
    drain::Drain,
    keepalive, listen,
    slots::Slots,
    tls::{self, AllowedPeers, ClientAuth},
};
use tokio::{
    net::{TcpListener, TcpStream},
    task::JoinHandle,
};
use tokio_rustls::TlsAcceptor;

use self::application_users::ApplicationUsers;
use crate::{
    error::Error,
    inbound,
    outbound::{
        self, ClientEntry, StaticUpstream,
        stream::{self, ServiceConnection},
    },
    protocol::{
        detect::{Detected, detect_within},
        http_server::{Patches, drain_announced, patches_change, serve_http},
    },
    routing::route::destination::Called,
    snapshot::ServiceState,
    telemetry::details::Downstream,
    upstream::inner_protocol::InnerProtocol,
    worker::{
        Worker,
        program_end::{Program, Uploads},
    },
};

/// A client that sends nothing for this time may wait for the server to speak first.
const SERVER_FIRST_TIMEOUT: Duration = Duration::from_millis(300);
/// Concurrent TLS handshakes of inner connections on a worker.
const MAX_HANDSHAKES: usize = 512;
/// How long a connection of the application waits for the configuration of a sidecar that has just started.
const CONFIGURATION_WAIT: Duration = Duration::from_secs(2);

/// Runs the listeners of a worker. Returns when all are open, or, without traffic capture, when the drain starts.
pub(crate) async fn run(worker: Rc<Worker>, drain: Drain) -> Result<(), Error> {
    if worker.shared.config.is_sidecar() {
        return run_sidecar(worker, drain).await;
    }
    if worker.shared.config.cluster_proxy {
        return run_cluster_proxy(worker, drain).await;
    }
    ingress::follow(&worker, &drain).await;
    Ok(())
}

async fn run_cluster_proxy(worker: Rc<Worker>, drain: Drain) -> Result<(), Error> {
    let acceptor = mesh_acceptor(&worker);
    let handshake_slots = Slots::new(MAX_HANDSHAKES);
    let listener = bind(SocketAddr::new(worker.shared.config.common.address, ports::CLUSTER_PROXY))?;
    accept(&worker, listener, move |worker, stream| {
        inbound::serve_for_pod(worker, acceptor.clone(), handshake_slots.clone(), stream)
    });
    frontends::follow(&worker, Rc::new(ApplicationUsers::all()), &drain).await;
    Ok(())
}

/// Returns what ends the mutual TLS of inner connections.
fn mesh_acceptor(worker: &Worker) -> TlsAcceptor {
    let identity = worker.shared.connector.identity();
    let alpn = InnerProtocol::all_alpn();
    TlsAcceptor::from(tls::server_config(identity, AllowedPeers::Any, &alpn, ClientAuth::Required))
}

async fn run_sidecar(worker: Rc<Worker>, drain: Drain) -> Result<(), Error> {
    let (common, capture) = (&worker.shared.config.common, worker.shared.config.capture);
    // Requests at the explicit proxy are sent in the name of this workload, so it cannot be reached from outside. A pod
    // has its loopback address for itself. On a host, other users have it too.
    let addresses = if capture.is_some() { listen::loopbacks() } else { vec![common.local_address()] };
    let users = Rc::new(ApplicationUsers::new(&worker.shared)?);
    for address in addresses {
        listen_as_explicit_proxy(&worker, Rc::clone(&users), SocketAddr::new(address, ports::EXPLICIT_PROXY))?;
    }
    let acceptor = mesh_acceptor(&worker);
    let handshake_slots = Slots::new(MAX_HANDSHAKES);
    match capture {
        Some(mode) => transparent::listen(&worker, mode, &acceptor, &handshake_slots)?,
        None => {
            let listener = bind(SocketAddr::new(common.address, ports::INBOUND))?;
            accept(&worker, listener, move |worker, stream| {
                inbound::serve(worker, acceptor.clone(), handshake_slots.clone(), stream)
            });
        }
    }
    forwards::listen(&worker, &users)?;
    for listener in &worker.shared.config.listeners {
        let entry = Rc::new(ClientEntry::Static(StaticUpstream::new(listener.upstream)));
        accept(&worker, bind(listener.address)?, move |worker, stream| {
            serve_outbound_http(worker, Rc::clone(&entry), stream)
        });
    }
    if capture.is_none() {
        frontends::follow(&worker, users, &drain).await;
    }
    Ok(())
}

fn listen_as_explicit_proxy(
    worker: &Rc<Worker>,
    users: Rc<ApplicationUsers>,
    address: SocketAddr,
) -> Result<(), Error> {
    accept(worker, users.guard(bind(address)?), move |worker, stream| {
        let is_allowed = users.allow(&stream);
        async move {
            if is_allowed {
                // Just after the start, a known service would get a 404, which clients do not retry.
                let _ = tokio::time::timeout(CONFIGURATION_WAIT, worker.shared.until_configured()).await;
                serve_outbound_http(worker, Rc::new(ClientEntry::ExplicitProxy), stream).await;
            } else {
                application_users::refuse_http(&worker, stream).await;
            }
        }
    });
    Ok(())
}

fn bind(address: SocketAddr) -> Result<TcpListener, Error> {
    listen::tcp_shared(address).map_err(Error::io("cannot listen on a port"))
}

/// Accepts connections in a task, and serves each in a task of its own.
fn accept<F, W>(worker: &Rc<Worker>, listener: TcpListener, serve: F) -> JoinHandle<()>
where
    F: Fn(Rc<Worker>, TcpStream) -> W + 'static,
    W: Future<Output = ()> + 'static,
{
    keepalive::enable(&listener);
    let worker = Rc::clone(worker);
    isthmus_http::task::spawn(async move {
        loop {
            let (stream, _) = listen::accept(&listener).await;
            let _ = stream.set_nodelay(true);
            let in_flight = worker.shared.in_flight.enter();
            // Without the box, the block would have room for this large future twice: once captured, and once awaited.
            let serving = Box::pin(serve(Rc::clone(&worker), stream));
            isthmus_http::task::spawn(async move {
                serving.await;
                drop(in_flight);
            });
        }
    })
}

/// Serves HTTP requests of the application.
async fn serve_outbound_http<S: Transport + 'static>(worker: Rc<Worker>, entry: Rc<ClientEntry>, stream: S) {
    let shared = Arc::clone(&worker.shared);
    let downstream = worker.downstream(&stream);
    let port = match &*entry {
        ClientEntry::Service(_, port, _) => Some(*port),
        ClientEntry::Address { to, .. } => Some(to.port()),
        ClientEntry::ExplicitProxy | ClientEntry::Static(_) => None,
    };
    let current =
        || shared.filters.chain(Direction::Outbound).and_then(|chain| Patches::of(&chain, port.as_slice(), ""));
    let outdated = patches_change(&shared, current);
    let shutdown = async {
        tokio::select! {
            () = drain_announced(&shared) => {}
            () = outdated => {}
        }
    };
    let mut patches = current();
    // At the explicit proxy, only the request says which port it is for.
    if let Some(patches) = &mut patches
        && matches!(*entry, ClientEntry::ExplicitProxy)
    {
        patches.options.strips_host_port = None;
    }
    let socket = shared.config.application_socket.as_deref();
    let program = socket.map(|socket| Program { drain: &shared.drain, socket, is_client: true });
    let uploads = program.map(|_| Uploads::default());
    let abandoned = uploads.clone().zip(program).map(|(uploads, program)| Box::pin(uploads.abandoned_by(program)));
    let service = OutboundService { worker, entry, downstream, uploads };
    tokio::select! {
        biased;
        () = serve_http(stream, service, patches, shutdown) => {}
        Some(()) = OptionFuture::from(abandoned) => {}
    }
}

#[derive(Clone)]
struct OutboundService {
    worker: Rc<Worker>,
    entry: Rc<ClientEntry>,
    downstream: Rc<Downstream>,
    /// `None`: the application is no program of `isthmus run`.
    uploads: Option<Uploads>,
}

impl Service for OutboundService {
    fn call(&self, request: Request) -> impl Future<Output = Response> + 'static {
        let Self { worker, entry, downstream, uploads } = self.clone();
        if let Some(uploads) = uploads {
            uploads.note(&request);
        }
        async move {
            if request.head.method == Method::CONNECT && matches!(*entry, ClientEntry::ExplicitProxy) {
                return connect::serve(worker, downstream, request).await;
            }
            outbound::serve(worker, entry, downstream, request).await
        }
    }

    fn refuse(&self, refusal: Refusal) -> Response {
        outbound::refuse(&self.worker, &self.downstream, &refusal)
    }

    fn idle_grace(&self) -> Duration {
        if self.worker.shared.is_retired() { Duration::MAX } else { Duration::ZERO }
    }
}

/// Serves a client that connected to a port of a service. If the protocol must be detected, and neither side speaks, the
/// first one that does decides.
async fn serve_client<S>(worker: Rc<Worker>, state: Arc<ServiceState>, scope: HostScope, port: u16, client: S)
where
    S: Transport + 'static,
{
    let entry = || Rc::new(ClientEntry::Service(state.service.name.clone(), port, scope));
    match port_protocol(&state.service, port).unwrap_or_default() {
        Protocol::Tcp | Protocol::Tls => stream::proxy_to_service(worker, state, scope, port, client).await,
        Protocol::Http | Protocol::Http2 | Protocol::Grpc => serve_outbound_http(worker, entry(), client).await,
        Protocol::Detect => match detect_within(client, SERVER_FIRST_TIMEOUT).await {
            Ok((Detected::Http, client)) => serve_outbound_http(worker, entry(), client).await,
            Ok((Detected::Opaque, client)) => stream::proxy_to_service(worker, state, scope, port, client).await,
            Ok((Detected::Silent, client)) => {
                let connection =
                    ServiceConnection::open(&worker, Called { state: &state, scope }, port, worker.downstream(&client))
                        .await;
                if let Some(client) = silent::proxy(&worker, connection, client).await {
                    serve_outbound_http(worker, entry(), client).await;
                }
            }
            Err(error) => tracing::debug!(%error, "a client disconnected before its protocol was detected"),
        },
    }
}
