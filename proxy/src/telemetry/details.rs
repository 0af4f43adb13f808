//! What logs, spans and expressions know of a request beyond the labels of its metrics.

use std::{
    cell::{Cell, OnceCell, RefCell},
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    rc::Rc,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use isthmus_http::{Headers, TlsParameters, Transport};
use socket2::SockRef;
use tokio::net::TcpStream;

use super::{
    certificate::PeerCertificate, decisions::Decisions, labels::PeerLabels, sampling::Trace,
    script_metadata::ScriptMetadata,
};
use crate::clock::Expiry;

/// The details of one request or connection. Forwarding fills in the cells, so a cancelled request has them too.
#[derive(Clone, Default)]
pub(crate) struct Details {
    pub(crate) downstream: Option<Rc<Downstream>>,
    /// The client that a trusted proxy has named in a header. It replaces the address of the connection.
    pub(crate) forwarded_client: Option<IpAddr>,
    pub(crate) upstream: Option<Rc<Upstream>>,
    /// The port of the service, or of the application. 0: the destination is outside the mesh.
    pub(crate) port: Cell<u16>,
    pub(crate) subset: OnceCell<Box<str>>,
    /// True if the route has replaced the authority of the request.
    pub(crate) has_rewritten_authority: Cell<bool>,
    pub(crate) attempts: Cell<u32>,
    /// The endpoint of the last attempt.
    pub(crate) attempted: RefCell<Option<Arc<str>>>,
    /// Its labels, if that attempt had a connection.
    pub(crate) attempted_peer: RefCell<Option<Arc<PeerLabels>>>,
    /// The time since the Unix epoch, once something has asked for it.
    pub(crate) start_time: OnceCell<Duration>,
    /// When the last attempt began, if it is not the first.
    pub(crate) retried: Cell<Option<Instant>>,
    /// The time until the last byte of the request. It is right only if the configuration reads it.
    pub(crate) request_duration: Option<Duration>,
    /// The time until the last attempt had begun and its connection was open.
    pub(crate) connect_duration: Option<Duration>,
    /// The time until the head of the upstream's response.
    pub(crate) response_duration: Option<Duration>,
    /// That of the route's timeout, if it has one.
    pub(crate) expiry: OnceCell<Expiry>,
    /// True if the request was recorded when its client gave up, so that a late response is not recorded as well.
    pub(crate) is_recorded: Cell<bool>,
    /// They are kept only if the configuration reads them.
    pub(crate) response_headers: Option<Box<Headers>>,
    pub(crate) trailers: Option<Box<Headers>>,
    /// Why the sidecar itself answered, or refused the connection.
    pub(crate) failure: Option<Box<str>>,
    /// `None`: this proxy is not the destination.
    pub(crate) decisions: Option<Rc<Decisions>>,
    /// `None`: the request is not sampled.
    pub(crate) trace: Option<Rc<Trace>>,
    /// `None`: the proxy has no scripts.
    pub(crate) script_metadata: Option<Rc<ScriptMetadata>>,
}

impl Details {
    /// Returns why a security policy denied it.
    pub(crate) fn denial(&self) -> Option<&str> {
        Some(self.decisions.as_ref()?.denial.get()?)
    }

    /// Returns the address of the client, as far as it can be trusted.
    pub(crate) fn client_address(&self) -> Option<IpAddr> {
        let peer = || self.downstream.as_ref()?.remote.parse().ok().map(|peer: SocketAddr| peer.ip());
        self.forwarded_client.or_else(peer)
    }

    pub(crate) fn count_attempt(&self, upstream: &Arc<str>) {
        self.retried.set((self.attempts.get() > 0).then(Instant::now));
        self.attempts.set(self.attempts.get() + 1);
        self.attempted.replace(Some(Arc::clone(upstream)));
        self.attempted_peer.take();
    }

    /// Returns what is known of the last attempt, before another one begins beside it.
    pub(crate) fn last_attempt(&self) -> SavedAttempt {
        SavedAttempt {
            upstream: self.attempted.borrow().clone(),
            peer: self.attempted_peer.borrow().clone(),
            retried: self.retried.get(),
        }
    }

    /// Describes the request by an earlier attempt, which has outlasted the later ones.
    pub(crate) fn restore_attempt(&self, attempt: SavedAttempt) {
        self.attempted.replace(attempt.upstream);
        self.attempted_peer.replace(attempt.peer);
        self.retried.set(attempt.retried);
    }
}

/// The part of [`Details`] that each attempt overwrites.
pub(crate) struct SavedAttempt {
    upstream: Option<Arc<str>>,
    peer: Option<Arc<PeerLabels>>,
    retried: Option<Instant>,
}

/// The workload of this sidecar.
#[derive(Default)]
pub(crate) struct Workload {
    pub(crate) name: String,
    pub(crate) address: String,
    pub(crate) mesh: String,
    pub(crate) labels: BTreeMap<String, String>,
    pub(crate) has_capture: bool,
}

/// The connection of a client. Its addresses are formatted once for all its requests.
#[derive(Clone)]
pub(crate) struct Downstream {
    pub(crate) id: u64,
    pub(crate) remote: String,
    /// The other end of the socket, if `remote` is from a header of the PROXY protocol.
    pub(crate) load_balancer: Option<Box<str>>,
    pub(crate) local: String,
    pub(crate) server_name: String,
    /// The host outside the mesh that a CONNECT request has named, if this is its tunnel. It is in lower case.
    pub(crate) connect_host: Option<Box<str>>,
    pub(crate) tls: Option<TlsParameters>,
    pub(crate) certificate: Option<Rc<PeerCertificate>>,
    /// The workload whose sidecar accepted it.
    pub(crate) workload: Arc<Workload>,
}

tokio::task_local! {
    /// The connection that carries the CONNECT tunnel which this task serves.
    static CARRIER: Rc<Downstream>;
}

impl Downstream {
    /// Returns the port that the client connected to.
    pub(crate) fn local_port(&self) -> Option<u16> {
        self.local.rsplit_once(':')?.1.parse().ok()
    }

    pub(crate) fn with_server_name(&self, name: &str) -> Rc<Self> {
        Rc::new(Self { server_name: name.to_ascii_lowercase(), ..self.clone() })
    }

    /// Returns the tunnel of a CONNECT request for this host.
    pub(crate) fn with_connect_host(&self, host: &str) -> Rc<Self> {
        let server_name = host.to_ascii_lowercase();
        Rc::new(Self { connect_host: Some(server_name.trim_end_matches('.').into()), server_name, ..self.clone() })
    }

    /// Serves a tunnel in this connection. The tunnel has no socket, so its requests count as those of this connection.
    pub(crate) fn carry<F: Future>(self: Rc<Self>, tunnel: F) -> impl Future<Output = F::Output> {
        CARRIER.scope(self, tunnel)
    }

    pub(crate) fn new(workload: &Arc<Workload>, client: &impl Transport, server_name: &str) -> Rc<Self> {
        static NEXT_ID: AtomicU64 = AtomicU64::new(1);
        if let Ok(carrier) = CARRIER.try_with(Rc::clone) {
            return if server_name.is_empty() { carrier } else { carrier.with_server_name(server_name) };
        }
        let local = |tcp| if workload.has_capture { redirected_from(tcp) } else { tcp.local_addr() };
        Rc::new(Self {
            id: NEXT_ID.fetch_add(1, Ordering::Relaxed),
            remote: text(client.tcp().map(TcpStream::peer_addr)),
            load_balancer: None,
            local: text(client.tcp().map(local)),
            server_name: server_name.into(),
            connect_host: None,
            tls: client.tls(),
            certificate: None,
            workload: Arc::clone(workload),
        })
    }
}

/// Returns where the client connected to. For a connection that was not redirected, that is its local address.
pub(crate) fn redirected_from(stream: &TcpStream) -> std::io::Result<SocketAddr> {
    let (local, socket) = (stream.local_addr()?, SockRef::from(stream));
    let original = if local.is_ipv4() { socket.original_dst_v4() } else { socket.original_dst_v6() };
    Ok(original.ok().and_then(|address| address.as_socket()).unwrap_or(local))
}

/// The connection to a server.
pub(crate) struct Upstream {
    pub(crate) local: String,
    /// The other end of the socket, which may be a sidecar or a gateway.
    pub(crate) remote: String,
    /// Both gateways as `cluster/name`. Empty within a cluster.
    pub(crate) gateway_path: String,
    pub(crate) tls: Option<TlsParameters>,
    pub(crate) opened: Instant,
}

impl Upstream {
    pub(crate) fn new(server: &impl Transport, gateway_path: String) -> Rc<Self> {
        let [local, remote] = [TcpStream::local_addr, TcpStream::peer_addr].map(|end| text(server.tcp().map(end)));
        Rc::new(Self { local, remote, gateway_path, tls: server.tls(), opened: Instant::now() })
    }
}

fn text(address: Option<std::io::Result<SocketAddr>>) -> String {
    address.and_then(Result::ok).map(|address| address.to_string()).unwrap_or_default()
}
