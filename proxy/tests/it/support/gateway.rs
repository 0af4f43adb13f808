//! A fake that stands for both the local and the remote gateway. It reads the signed header, answers with the endpoint
//! that it picked, and passes the bytes on to that endpoint's sidecar unread. It sends the path updates that a test
//! tells it to.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU32, Ordering},
    },
    time::Duration,
};

use bytes::BytesMut;
use isthmus_wire::{
    frame::{self, Kind},
    tunnel::{Accept, Header, OpenResponse, PathUpdate, SignedHeader, open_response, path_update::State},
};
use prost::Message;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::{broadcast, watch},
};

/// A remote endpoint: its id, and the address of its sidecar.
pub type RemoteEndpoint = (&'static str, SocketAddr);

/// Time between path updates.
const UPDATE_INTERVAL: Duration = Duration::from_millis(250);

/// A gateway that runs until it is dropped.
pub struct Gateway {
    /// The received stream headers, in order.
    pub headers: Arc<Mutex<Vec<Header>>>,
    shared: Arc<Shared>,
    killed: watch::Sender<bool>,
    frozen: watch::Sender<bool>,
    task: tokio::task::JoinHandle<()>,
}

struct Shared {
    headers: Arc<Mutex<Vec<Header>>>,
    remote_endpoints: Mutex<Vec<(&'static str, Vec<RemoteEndpoint>)>>,
    /// The tunnel of new streams.
    tunnel: Mutex<String>,
    /// Open streams by tunnel.
    open: Mutex<BTreeMap<String, usize>>,
    updates: broadcast::Sender<PathUpdate>,
    /// The protocol version that it states.
    version: AtomicU32,
    /// True if answers take longer than any stream waits that is not a last resort.
    is_slow: AtomicBool,
    /// Ends the open streams. Each has a receiver.
    closing: watch::Sender<()>,
}

impl Drop for Gateway {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Gateway {
    /// Listens at `address`. New streams go to the first endpoint of the cluster that the header does not ask to avoid,
    /// as a gateway does if that endpoint has no open connection.
    pub async fn start(address: SocketAddr, remote_endpoints: Vec<(&'static str, Vec<RemoteEndpoint>)>) -> Self {
        let listener = TcpListener::bind(address).await.unwrap();
        let headers = Arc::<Mutex<Vec<Header>>>::default();
        let (tunnel, open, updates) = (Mutex::new("first".into()), Mutex::default(), broadcast::channel(64).0);
        let remote_endpoints = Mutex::new(remote_endpoints);
        let shared = Arc::new(Shared {
            headers: headers.clone(),
            remote_endpoints,
            tunnel,
            open,
            updates,
            version: AtomicU32::new(2),
            is_slow: AtomicBool::new(false),
            closing: watch::Sender::new(()),
        });
        let (killed, frozen, shared_by_task) = (watch::Sender::new(false), watch::Sender::new(false), shared.clone());
        let (kills, freezes) = (killed.clone(), frozen.clone());
        let task = tokio::spawn(async move {
            loop {
                let (tcp, _) = listener.accept().await.unwrap();
                let (shared_by_task, mut killed, mut frozen) =
                    (shared_by_task.clone(), kills.subscribe(), freezes.subscribe());
                tokio::spawn(async move {
                    let serving = serve(tcp, &shared_by_task);
                    tokio::pin!(serving);
                    let serving_unless_frozen = async {
                        while frozen.wait_for(|frozen| !*frozen).await.is_ok() {
                            tokio::select! {
                                _ = &mut serving => return,
                                _ = frozen.wait_for(|frozen| *frozen) => {}
                            }
                        }
                    };
                    tokio::select! {
                        () = serving_unless_frozen => {}
                        _ = killed.wait_for(|killed| *killed) => {}
                    }
                });
            }
        });
        Self { headers, shared, killed, frozen, task }
    }

    /// Sends a path update to all sidecars.
    pub fn send_update(&self, cluster: &str, tunnel: &str, state: State) {
        let update = PathUpdate {
            cluster: cluster.into(),
            state: state.into(),
            rtt_us: 900,
            tunnel: tunnel.into(),
            ..PathUpdate::default()
        };
        assert!(self.shared.updates.send(update).is_ok(), "a sidecar listens");
    }

    /// Tells all sidecars that an acknowledgement is overdue on a tunnel.
    pub fn send_overdue(&self, cluster: &str, tunnel: &str) {
        let update = PathUpdate { tunnel: tunnel.into(), overdue: true, ..up(cluster) };
        assert!(self.shared.updates.send(update).is_ok(), "a sidecar listens");
    }

    /// Tells all sidecars whether the path to a cluster is free of loss.
    pub fn send_loss_free(&self, cluster: &str, loss_free: bool) {
        assert!(self.shared.updates.send(PathUpdate { loss_free, ..up(cluster) }).is_ok(), "a sidecar listens");
    }

    /// Returns true once a sidecar has subscribed to path updates.
    pub fn has_subscriber(&self) -> bool {
        self.shared.updates.receiver_count() > 0
    }

    /// States this protocol version from now on.
    pub fn set_version(&self, version: u32) {
        self.shared.version.store(version, Ordering::Relaxed);
    }

    /// Answers only last resorts from now on, as if the round trip had become too long for other streams.
    pub fn slow_down(&self) {
        self.shared.is_slow.store(true, Ordering::Relaxed);
    }

    /// Uses this tunnel for new streams.
    pub fn use_tunnel(&self, tunnel: &str) {
        *self.shared.tunnel.lock().unwrap() = tunnel.into();
    }

    /// Leads new streams to other endpoints.
    pub fn set_endpoints(&self, remote_endpoints: Vec<(&'static str, Vec<RemoteEndpoint>)>) {
        *self.shared.remote_endpoints.lock().unwrap() = remote_endpoints;
    }

    /// Returns the number of open streams over a tunnel.
    pub fn streams(&self, tunnel: &str) -> usize {
        self.shared.open.lock().unwrap().get(tunnel).copied().unwrap_or_default()
    }

    /// Closes the open streams, and returns when they no longer count as open.
    pub async fn close_streams(&self) {
        loop {
            self.shared.closing.send_replace(());
            // A stream that begins meanwhile has missed the signal.
            if tokio::time::timeout(UPDATE_INTERVAL, self.shared.closing.closed()).await.is_ok() {
                return;
            }
        }
    }

    /// Returns the number of streams that were requested so far.
    pub fn requested_streams(&self) -> usize {
        self.headers.lock().unwrap().len()
    }

    /// Hangs: keeps all connections open and does nothing more.
    pub fn freeze(&self) {
        self.frozen.send_replace(true);
    }

    /// Goes on after [`Self::freeze`].
    pub fn thaw(&self) {
        self.frozen.send_replace(false);
    }

    /// Ends at once and closes all connections.
    pub fn kill(&self) {
        self.task.abort();
        self.killed.send_replace(true);
    }
}

impl Shared {
    /// Returns the endpoint for a new stream.
    fn endpoint(&self, header: &Header) -> Option<RemoteEndpoint> {
        let all = self.remote_endpoints.lock().unwrap();
        let (_, endpoints) = all.iter().find(|(cluster, _)| *cluster == header.cluster)?;
        // An endpoint with a name such as `details-v1` serves that service with that version.
        let serves = |id: &str| {
            let is_version = |own| header.labels.get("version").is_none_or(|version| *version == format!("v{own}"));
            id.rsplit_once("-v").is_none_or(|(service, version)| service == header.service && is_version(version))
        };
        let mut endpoints: Vec<_> = endpoints.iter().copied().filter(|(id, _)| serves(id)).collect();
        if header.affinity != 0 {
            endpoints.sort_by_key(|(id, _)| std::cmp::Reverse(isthmus_mesh::hash::rendezvous(header.affinity, id)));
        }
        let preferred = endpoints.iter().find(|(id, _)| !header.avoid.iter().any(|avoided| avoided == id));
        preferred.or(endpoints.first()).copied()
    }

    fn clusters(&self) -> Vec<&'static str> {
        self.remote_endpoints.lock().unwrap().iter().map(|(cluster, _)| *cluster).collect()
    }
}

/// Counts an open stream until it is dropped.
struct Open<'a>(&'a Shared, String);

impl<'a> Open<'a> {
    fn new(shared: &'a Shared) -> Self {
        let tunnel = shared.tunnel.lock().unwrap().clone();
        *shared.open.lock().unwrap().entry(tunnel.clone()).or_default() += 1;
        Self(shared, tunnel)
    }
}

impl Drop for Open<'_> {
    fn drop(&mut self) {
        *self.0.open.lock().unwrap().get_mut(&self.1).unwrap() -= 1;
    }
}

async fn serve(mut tcp: TcpStream, shared: &Shared) -> Option<()> {
    let mut buffer = BytesMut::new();
    let (kind, bytes) = loop {
        if let Some(frame) = frame::next_frame(&mut buffer).ok()? {
            break frame;
        }
        if tcp.read_buf(&mut buffer).await.ok()? == 0 {
            return None;
        }
    };
    if kind == Kind::Subscribe {
        return serve_updates(tcp, shared).await;
    }
    let signed = SignedHeader::decode(bytes).ok()?;
    let header = Header::decode(signed.header.as_slice()).ok()?;
    shared.headers.lock().unwrap().push(header.clone());
    if shared.is_slow.load(Ordering::Relaxed) && !header.last_resort {
        return tokio::io::copy(&mut tcp, &mut tokio::io::sink()).await.ok().map(drop);
    }
    let (id, address) = shared.endpoint(&header)?;
    let mut closing = shared.closing.subscribe();
    let open = Open::new(shared);
    let (endpoint_id, gateway, tunnel) = (id.into(), "far".into(), open.1.clone());
    let accept = Accept { endpoint_id, zone: "a".into(), gateway, tunnel, ..Accept::default() };
    let answer = OpenResponse { outcome: Some(open_response::Outcome::Accept(accept)) };
    let mut endpoint = TcpStream::connect(address).await.ok()?;
    tcp.set_nodelay(true).and(endpoint.set_nodelay(true)).ok()?;
    tcp.write_all(&frame::encode(Kind::OpenResponse, &answer).ok()?).await.ok()?;
    endpoint.write_all(&buffer).await.ok()?;
    tokio::select! {
        copied = tokio::io::copy_bidirectional(&mut tcp, &mut endpoint) => copied.ok().map(drop),
        _ = closing.changed() => None,
    }
}

fn up(cluster: &str) -> PathUpdate {
    PathUpdate { cluster: cluster.into(), state: State::Up.into(), rtt_us: 900, ..PathUpdate::default() }
}

/// Sends that the gateway, its paths and its tunnel of new streams are up, then the updates of the test.
async fn serve_updates(mut tcp: TcpStream, shared: &Shared) -> Option<()> {
    let mut updates = shared.updates.subscribe();
    let encode = |update: PathUpdate| {
        let wire_max = if update.cluster.is_empty() { shared.version.load(Ordering::Relaxed) } else { 0 };
        frame::encode(Kind::PathUpdate, &PathUpdate { wire_max, ..update }).ok()
    };
    let tunnel = shared.tunnel.lock().unwrap().clone();
    let paths = shared.clusters().into_iter();
    let paths = paths.flat_map(|cluster| [up(cluster), PathUpdate { tunnel: tunnel.clone(), ..up(cluster) }]);
    let listing: Vec<_> = std::iter::once(up("")).chain(paths).filter_map(encode).collect();
    tcp.set_nodelay(true).ok()?;
    tcp.write_all(&listing.concat()).await.ok()?;
    let mut last_update = up("");
    loop {
        let update = match tokio::time::timeout(UPDATE_INTERVAL, updates.recv()).await {
            Ok(update) => update.ok()?,
            Err(_) => last_update.clone(),
        };
        if update.cluster.is_empty() {
            last_update = update.clone();
        }
        tcp.write_all(&encode(update)?).await.ok()?;
    }
}
