//! The ports of the relay to which a program without namespaces is led. Each stands for one destination, and stays open
//! as long as the program runs, because the program may keep the changed address.

use std::{collections::HashMap, io, net::SocketAddr, sync::Arc};

use anyhow::Result;
use isthmus_localmesh::{plan::workload_spec::AddedWorkload, state::StateDir};
use isthmus_mesh::{family, ports};
use isthmus_tcp::peer;
use tokio::{
    net::{TcpSocket, TcpStream, UdpSocket},
    runtime::Handle,
    sync::Semaphore,
    time::timeout,
};

use super::{
    BACKLOG, Outbound,
    dns::{QUERY_TIMEOUT, Resolver},
    egress::Egress,
    held_sockets::HeldSockets,
    sidecar::Sidecar,
    stream::Stream,
    udp::MAX_QUERIES,
};

const MAX_DESTINATIONS: usize = 4096;
/// Room for a method, a scheme and the longest host name.
const REQUEST_START_BYTES: usize = 300;

/// The ports for one program. Its methods are for a thread that has entered the runtime, and may block.
pub(crate) struct LocalPorts {
    outbound: Outbound,
    resolver: Arc<Resolver>,
    egress: Arc<Egress>,
    /// The address of the listener for each destination.
    listeners: HashMap<SocketAddr, SocketAddr>,
    /// The port of 127.0.0.1 for each nameserver.
    nameservers: HashMap<SocketAddr, u16>,
}

/// How a listener reaches its destination.
#[derive(Clone)]
enum Route {
    Service(Sidecar),
    /// The sidecar as `http_proxy`. Its clients look no name up, so they wait here for a server that is starting.
    Proxy(Arc<Resolver>),
    Outside(Arc<Egress>),
}

impl LocalPorts {
    pub(crate) fn new(outbound: &Outbound, state: &StateDir, workload: &AddedWorkload) -> Result<Self> {
        Ok(Self {
            outbound: outbound.clone(),
            resolver: Arc::new(Resolver::new(state, workload)?),
            egress: Egress::start(outbound.sidecar),
            listeners: HashMap::new(),
            nameservers: HashMap::new(),
        })
    }

    pub(crate) fn held(&self) -> &Arc<HeldSockets> {
        &self.outbound.held
    }

    /// Returns true for the address of a service or of one of its members.
    pub(crate) fn is_service(&self, address: SocketAddr) -> bool {
        self.outbound.sidecar.serves(address.ip())
    }

    /// Returns the address to which a TCP connection must go instead. `None`: it needs no relay.
    pub(crate) fn for_connection(&mut self, to: SocketAddr) -> io::Result<Option<SocketAddr>> {
        // The program uses an address again that was changed in its memory.
        if self.held().is_listener(to) {
            return Ok(None);
        }
        let Some(route) = self.route(to) else { return Ok(None) };
        if !self.listeners.contains_key(&to) {
            self.listeners.insert(to, self.listen(to, route)?);
        }
        Ok(self.listeners.get(&to).copied())
    }

    /// Returns the UDP port of 127.0.0.1 that answers in place of a nameserver.
    pub(crate) fn for_nameserver(&mut self, nameserver: SocketAddr) -> io::Result<u16> {
        if let Some(port) = self.nameservers.get(&nameserver) {
            return Ok(*port);
        }
        let socket = std::net::UdpSocket::bind((family::LOCALHOST, 0))?;
        socket.set_nonblocking(true)?;
        let port = socket.local_addr()?.port();
        tokio::spawn(answer_queries(Arc::new(UdpSocket::from_std(socket)?), Arc::clone(&self.resolver), nameserver));
        self.nameservers.insert(nameserver, port);
        Ok(port)
    }

    fn route(&self, to: SocketAddr) -> Option<Route> {
        let sidecar = self.outbound.sidecar;
        if self.is_service(to) {
            Some(Route::Service(sidecar))
        } else if to == SocketAddr::new(sidecar.0, ports::EXPLICIT_PROXY) {
            self.resolver.is_starting().then(|| Route::Proxy(Arc::clone(&self.resolver)))
        } else {
            Handle::current().block_on(self.egress.is_restricted(to)).then(|| Route::Outside(Arc::clone(&self.egress)))
        }
    }

    fn listen(&self, to: SocketAddr, route: Route) -> io::Result<SocketAddr> {
        if self.listeners.len() >= MAX_DESTINATIONS {
            return Err(io::Error::other(format!("it has called {MAX_DESTINATIONS} destinations through the mesh")));
        }
        // The address is kept if possible, because the program may go on to use it with another port.
        let ip = if to.ip().is_loopback() { to.ip() } else { family::LOCALHOST };
        let socket = TcpSocket::new_v4()?;
        socket.bind((ip, 0).into())?;
        let listener = socket.listen(BACKLOG)?;
        peer::prepare(&listener)?;
        let address = listener.local_addr()?;
        self.held().add_listener(address);
        let serve = move |stream, program| route.clone().serve(to, stream, program);
        tokio::spawn(self.outbound.clone().accept(listener, true, serve));
        Ok(address)
    }
}

impl Route {
    async fn serve(self, to: SocketAddr, stream: Stream, program: TcpStream) {
        match self {
            Self::Service(sidecar) => stream.copy_to(program, sidecar.connect(&to.to_string())).await,
            Self::Outside(egress) => stream.copy_to(program, egress.connect(to)).await,
            Self::Proxy(resolver) => {
                let mut start = [0; REQUEST_START_BYTES];
                if program.peek(&mut start).await.is_ok()
                    && let Some(host) = requested_host(&String::from_utf8_lossy(&start))
                {
                    resolver.wait_at_start(host).await;
                }
                stream.copy_to(program, TcpStream::connect(to)).await;
            }
        }
    }
}

fn requested_host(request: &str) -> Option<&str> {
    request.split(' ').nth(1)?.trim_start_matches("http://").split([':', '/', '?']).next()
}

async fn answer_queries(socket: Arc<UdpSocket>, resolver: Arc<Resolver>, nameserver: SocketAddr) {
    let queries = Arc::new(Semaphore::new(MAX_QUERIES));
    let mut buffer = Vec::with_capacity(u16::MAX.into());
    while let Ok(permit) = Arc::clone(&queries).acquire_owned().await {
        buffer.clear();
        let Ok((_, program)) = socket.recv_buf_from(&mut buffer).await else { continue };
        let query = buffer.clone();
        let socket = Arc::clone(&socket);
        let resolver = Arc::clone(&resolver);
        tokio::spawn(async move {
            if let Ok(Some(response)) = timeout(QUERY_TIMEOUT, resolver.answer(&query, nameserver)).await {
                let _ = socket.send_to(&response, program).await;
            }
            drop(permit);
        });
    }
}
