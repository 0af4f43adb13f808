//! The connection pools of a worker: [`Pools`] for destinations in reach, and [`remote`] connections to other clusters.

pub(crate) mod remote;

use std::{
    cell::{OnceCell, RefCell},
    collections::HashMap,
    net::SocketAddr,
    rc::Rc,
    sync::Arc,
};

use futures_util::{
    FutureExt as _,
    future::{LocalBoxFuture, Shared},
};
use isthmus_http::{Transport, http1, http2};
use isthmus_mesh::{
    model::ConnectionPool,
    name::{ServiceName, SpiffeId},
};
use isthmus_wire::tunnel::Metadata;
use prost::Message;
use rustls::CommonState;

use crate::{
    telemetry::{PeerLabels, details::Upstream},
    upstream::{
        dial::{Dial, SourceAddress},
        external::Server,
        inner_protocol::knows_offers,
        lifetime::{Usage, max_idle},
        preface::{Confirmation, ReceivedPreface},
    },
};

/// A new connection, with its other end.
pub(crate) type Connected = (Box<dyn Transport>, Peer);

/// New HTTP/2 connections that take no request, after which a request fails. The first may have met a restart.
const MAX_UNUSABLE: usize = 2;

/// The other end of a connection, with the metadata that it sent.
pub(crate) struct Peer {
    preface: Option<ReceivedPreface>,
    identity: Option<SpiffeId>,
    /// Metadata to use until the peer has sent its own.
    assumed: Metadata,
    labels: OnceCell<Arc<PeerLabels>>,
    assumed_labels: OnceCell<Arc<PeerLabels>>,
    /// The connection, if the peer is a server.
    pub(crate) upstream: Option<Rc<Upstream>>,
    pub(crate) usage: Usage,
    /// True if it is a proxy that makes and declines offers.
    pub(crate) knows_offers: bool,
    /// True if it is a proxy that passes the connection of its client on unread.
    pub(crate) passes_bytes: bool,
    /// What the peer waits for, if it is the client of a TCP connection.
    pub(crate) confirmation: Confirmation,
    /// True if the peer is a server whose policies have denied the TCP connection.
    pub(crate) has_denied: bool,
}

impl Peer {
    pub(crate) fn new(preface: Option<ReceivedPreface>, identity: Option<SpiffeId>, assumed: Metadata) -> Self {
        let (labels, assumed_labels, upstream, usage) = Default::default();
        Self {
            preface,
            identity,
            assumed,
            labels,
            assumed_labels,
            upstream,
            usage,
            knows_offers: false,
            passes_bytes: false,
            confirmation: Confirmation::default(),
            has_denied: false,
        }
    }

    /// Adds what the handshake of an inner connection says.
    pub(crate) fn with_session(self, session: &CommonState) -> Self {
        Self { knows_offers: knows_offers(session), ..self }
    }

    /// Adds the connection to a server.
    pub(crate) fn reached_by(self, stream: &impl Transport, gateway_path: String) -> Self {
        Self { upstream: Some(Upstream::new(stream, gateway_path)), ..self }
    }

    pub(crate) fn identity(&self) -> Option<&SpiffeId> {
        self.identity.as_ref()
    }

    /// Returns true once the peer has sent its metadata. A proxy of Istio's has an identity, and sends none on a stream.
    pub(crate) fn is_known(&self) -> bool {
        self.preface.as_ref().map_or(self.identity.is_some(), |preface| preface.get().is_some())
    }

    /// Takes the metadata that a proxy of Istio's has sent in headers. It is read only once for a connection.
    pub(crate) fn learn(&self, read: impl FnOnce() -> Option<Metadata>) {
        self.labels.get_or_init(|| {
            let metadata = read().unwrap_or_else(|| self.assumed.clone());
            Arc::new(PeerLabels::new(metadata, self.identity.as_ref()))
        });
    }

    /// Returns true if the peer is a sidecar whose metadata has not arrived yet.
    pub(crate) fn owes_metadata(&self) -> bool {
        self.preface.is_some() && !self.is_known()
    }

    /// Returns the peer's metadata, once it has arrived.
    pub(crate) fn metadata(&self) -> Option<Metadata> {
        Metadata::decode(self.preface.as_ref()?.get()?.clone()).ok()
    }

    /// Returns the peer's labels for metrics: from its metadata, or assumed until that has arrived.
    pub(crate) fn labels(&self) -> Arc<PeerLabels> {
        let from_metadata = || {
            let metadata = self.metadata()?;
            // If the metadata names no cluster, the one that the connection leads to is right.
            let cluster =
                if metadata.cluster.is_empty() { self.assumed.cluster.clone() } else { metadata.cluster.clone() };
            Some(Arc::new(PeerLabels::new(Metadata { cluster, ..metadata }, self.identity.as_ref())))
        };
        if let Some(labels) = self.labels.get() {
            return Arc::clone(labels);
        }
        match from_metadata() {
            Some(labels) => Arc::clone(self.labels.get_or_init(|| labels)),
            None => Arc::clone(
                self.assumed_labels
                    .get_or_init(|| Arc::new(PeerLabels::new(self.assumed.clone(), self.identity.as_ref()))),
            ),
        }
    }
}

/// The destination of pooled connections.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct PoolKey {
    address: SocketAddr,
    source: SourceAddress,
    /// The service and its port, for a connection to an endpoint.
    service: Option<(ServiceName, u16)>,
    /// The identity of the server. `None`: a plaintext connection.
    identity: Option<SpiffeId>,
    /// When the `connectionPool` changes, requests take new connections.
    settings: Option<Arc<ConnectionPool>>,
    server: Option<Rc<Server>>,
}

impl PoolKey {
    /// Returns the key of inner connections to an endpoint.
    pub(crate) fn for_service(address: SocketAddr, service: ServiceName, port: u16, identity: SpiffeId) -> Self {
        Self { service: Some((service, port)), ..Self::for_workload(address, identity) }
    }

    /// Returns the key of connections that carry tunnels to one workload.
    pub(crate) fn for_workload(address: SocketAddr, identity: SpiffeId) -> Self {
        Self { identity: Some(identity), ..Self::plain(Dial::external(address)) }
    }

    /// Returns the key of plaintext connections.
    pub(crate) fn plain(dial: Dial) -> Self {
        Self { address: dial.to, source: dial.source, service: None, identity: None, settings: None, server: None }
    }

    pub(crate) fn with_server(self, server: Option<Rc<Server>>) -> Self {
        Self { server, ..self }
    }

    pub(crate) fn with_settings(self, settings: Option<Arc<ConnectionPool>>) -> Self {
        Self { settings, ..self }
    }
}

pub(crate) type Http1Pool = http1::Pool<Rc<Peer>>;
pub(crate) type Http2Connection = http2::Connection<Rc<Peer>>;
/// Opens an HTTP/2 connection. The error says why that failed.
pub(crate) type Opening = LocalBoxFuture<'static, Result<Rc<Http2Connection>, Rc<str>>>;

/// The HTTP/2 connections to one destination. There is more than one if the server allows fewer streams than are needed,
/// or if uploads that it does not read fill the window of a connection.
#[derive(Default)]
struct Http2Pool {
    connections: Vec<Rc<Http2Connection>>,
    /// The connection that is being opened. All requests that need one wait for it.
    opening: Option<Shared<Opening>>,
}

/// The connections of a worker to the application, to local endpoints, and to destinations outside the mesh.
#[derive(Default)]
pub(crate) struct Pools {
    http1: RefCell<HashMap<PoolKey, Rc<Http1Pool>>>,
    http2: RefCell<HashMap<PoolKey, Http2Pool>>,
}

impl Pools {
    /// Returns the idle HTTP/1.1 connections to a destination.
    pub(crate) fn http1(&self, key: PoolKey) -> Rc<Http1Pool> {
        Rc::clone(self.http1.borrow_mut().entry(key).or_default())
    }

    /// Returns an HTTP/2 connection that takes another request now, and opens one if there is none.
    pub(crate) async fn http2(&self, key: PoolKey, open: impl Fn() -> Opening) -> Result<Rc<Http2Connection>, Rc<str>> {
        let mut unusable = 0;
        while unusable < MAX_UNUSABLE {
            let opening = {
                let mut pools = self.http2.borrow_mut();
                let pool = pools.entry(key.clone()).or_default();
                let settings = key.settings.as_deref();
                pool.connections.retain(|one| one.is_open() && !one.peer.usage.is_spent(settings, one.is_idle()));
                if let Some(connection) = pool.connections.iter().find(|connection| connection.has_room()) {
                    connection.peer.usage.count(settings);
                    return Ok(Rc::clone(connection));
                }
                pool.opening.get_or_insert_with(|| open().shared()).clone()
            };
            let opened = opening.clone().await;
            let mut pools = self.http2.borrow_mut();
            let pool = pools.entry(key.clone()).or_default();
            // Only the first one to wake up finds it here.
            if pool.opening.take_if(|current| current.ptr_eq(&opening)).is_some()
                && let Ok(connection) = &opened
            {
                pool.connections.push(Rc::clone(connection));
            }
            let opened = opened?;
            unusable += usize::from(!opened.is_open() || opened.is_idle() && !opened.has_room());
        }
        Err("the server takes no request on a new HTTP/2 connection; it may speak only HTTP/1.1".into())
    }

    /// Drops the connections that are closed, and those that idled for too long.
    pub(crate) fn remove_unusable(&self) {
        self.http1.borrow_mut().retain(|key, pool| {
            pool.remove_unusable(max_idle(key.settings.as_deref()));
            !pool.is_empty() || Rc::strong_count(pool) > 1
        });
        self.http2.borrow_mut().retain(|_, pool| {
            pool.connections.retain(|connection| connection.is_open() && !connection.is_idle());
            !pool.connections.is_empty() || pool.opening.is_some()
        });
    }
}
