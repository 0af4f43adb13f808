//! Gateways of several clusters in one process, with their CAs, an application, a client that acts as a sidecar, and a
//! cable between gateways that can be pulled.

#![allow(dead_code, reason = "the benchmark uses only a part")]

pub mod cable;

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc, time::Duration};

use bytes::BytesMut;
use isthmus_ca::{Ca, Settings};
use isthmus_gateway::{
    Config,
    config::{DRAIN_DEADLINE_SECONDS, OUTAGE_TIMEOUT_SECONDS, STREAM_MEMORY_MIB},
    context::{Context, Limits},
    frame_reader,
    metrics::Metrics,
    run::{Gateway, Ports},
    workers::Threads,
};
use isthmus_mesh::{
    model::{ClusterHealth, Endpoint, EndpointState, Endpoints, RemoteCluster, Resource, Service, TrafficPolicy},
    name::{ClusterName, MeshDomain, ServiceName},
    statement::{Consumers, GatewayAddresses},
};
use isthmus_runtime::{
    config::Common,
    drain::{Drain, DrainTrigger},
    feed::{PathReport, Report},
    gateway_credential,
    identity::Identity,
};
use isthmus_wire::{
    frame::{self, Kind},
    tunnel::{Header, OpenResponse, PathUpdate, open_response},
};
use prost::Message;
use tempfile::TempDir;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::mpsc,
};

/// The time after which a test fails. A busy machine needs less.
pub const LIMIT: Duration = Duration::from_secs(60);

/// An address at which nothing listens.
pub const NO_MEMBER: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 1);

pub fn mesh() -> MeshDomain {
    "mesh.test".parse().unwrap()
}

pub fn service() -> ServiceName {
    "bookinfo/reviews".parse().unwrap()
}

/// A cluster with its CA.
pub struct Cluster {
    pub name: ClusterName,
    pub ca: Ca,
    /// If true, gateways carry streams on threads of their own, as in production. If not, they use the test's runtime.
    pub own_threads: bool,
    /// Changes the configuration of its gateways.
    pub configure: fn(&mut Config),
    /// Changes the limits of its gateways.
    pub set_limits: fn(&mut Limits),
    dir: TempDir,
}

impl Cluster {
    pub fn new(name: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let name = name.parse().unwrap();
        let ca = Ca::open_or_create(dir.path(), &mesh(), &name, Settings::default()).unwrap();
        Self { name, ca, own_threads: false, configure: |_| (), set_limits: |_| (), dir }
    }

    /// Issues an identity that trusts the roots of `others`.
    pub fn identity(&self, account: &str, others: &[&Cluster]) -> Identity {
        let id = format!("spiffe://{}/ns/isthmus-system/sa/{account}", self.ca.trust_domain()).parse().unwrap();
        let mut roots = self.ca.trust_roots();
        for other in others {
            roots.add(other.ca.trust_domain(), other.ca.roots().remove(0));
        }
        Identity::new(self.ca.issue_local(&id).unwrap(), roots)
    }

    /// Returns the resource that describes this cluster to the gateways of others, with UDP addresses only.
    pub fn remote_cluster_at(&self, gateways: &[SocketAddr]) -> Resource {
        self.remote_cluster_with(gateways, &[])
    }

    pub fn remote_cluster_with(&self, udp: &[SocketAddr], tcp: &[SocketAddr]) -> Resource {
        let texts = |addresses: &[SocketAddr]| addresses.iter().map(ToString::to_string).collect();
        Resource::Cluster(RemoteCluster {
            name: self.name.clone(),
            region: "r".into(),
            trust_domain: self.ca.trust_domain().clone(),
            gateways: GatewayAddresses { udp: texts(udp), tcp: texts(tcp) },
            share: 1.0,
            health: ClusterHealth::Healthy,
            rtt_us: 0,
        })
    }

    /// Starts a second gateway of the cluster.
    pub fn second_gateway(&self, member: SocketAddr, others: &[&Cluster]) -> Running {
        let ports = Ports { tunnel: 0, edge: 0, local: 0 };
        let dir = Arc::new(tempfile::tempdir().unwrap());
        let name = format!("gateway-2-{}", self.name);
        self.gateway_named(name, ports, dir, "gateway", member, others).unwrap()
    }

    pub fn gateway(&self, account: &str, member: SocketAddr, others: &[&Cluster]) -> Running {
        let ports = Ports { tunnel: 0, edge: 0, local: 0 };
        let dir = Arc::new(tempfile::tempdir().unwrap());
        self.gateway_at(ports, dir, account, member, others).unwrap()
    }

    pub fn gateway_at(
        &self,
        ports: Ports,
        dir: Arc<TempDir>,
        account: &str,
        member: SocketAddr,
        others: &[&Cluster],
    ) -> Result<Running, isthmus_gateway::Error> {
        self.gateway_named(format!("gateway-{}", self.name), ports, dir, account, member, others)
    }

    fn gateway_named(
        &self,
        name: String,
        ports: Ports,
        dir: Arc<TempDir>,
        account: &str,
        member: SocketAddr,
        others: &[&Cluster],
    ) -> Result<Running, isthmus_gateway::Error> {
        let common = Common {
            mesh: mesh(),
            cluster: self.name.clone(),
            locality: Default::default(),
            name,
            address: "127.0.0.1".parse().unwrap(),
            state_dir: dir.path().to_owned(),
            enrolment: None,
            admin: None,
            log: None,
        };
        let control = "127.0.0.1:1".to_owned();
        let member = member.to_string();
        let drain_deadline_seconds = DRAIN_DEADLINE_SECONDS;
        let mut config = Config {
            common,
            control,
            member,
            listen: None,
            segmentation_offload: true,
            drain_deadline_seconds,
            outage_timeout_seconds: OUTAGE_TIMEOUT_SECONDS,
            stream_memory_mib: STREAM_MEMORY_MIB,
            transit: false,
            lanes: false,
            force_lanes: false,
            workers: Some(2),
        };
        (self.configure)(&mut config);
        let (trigger, drain) = Drain::pair();
        let metrics = Metrics::new(&prometheus::Registry::new()).unwrap();
        let identity = self.identity(account, others);
        let threads = if self.own_threads { Threads::start(config.workers()).unwrap() } else { Threads::current() };
        let mut gateway = Gateway::bind(&config, ports, identity, metrics, drain, threads)?;
        (self.set_limits)(&mut gateway.context.limits);
        let tunnel = gateway.tunnel;
        let edge = gateway.edge;
        let local = gateway.local;
        let context = gateway.context.clone();
        let (reports, received) = mpsc::unbounded_channel();
        let task = tokio::spawn(gateway.serve(move |report| drop(reports.send(report))));
        Ok(Running { context, tunnel, edge, local, reports: received, trigger, task, dir })
    }
}

pub struct Running {
    pub context: Context,
    pub tunnel: SocketAddr,
    pub edge: SocketAddr,
    pub local: SocketAddr,
    pub reports: mpsc::UnboundedReceiver<Report>,
    pub trigger: DrainTrigger,
    pub task: tokio::task::JoinHandle<()>,
    dir: Arc<TempDir>,
}

impl Running {
    /// Returns the number of streams that the end of a drain closed, by direction and remote cluster.
    pub fn closed_at_drain(&self, direction: &str, cluster: &str) -> u64 {
        self.context.metrics.closed_at_drain.with_label_values(&[direction, cluster]).get()
    }

    pub fn apply(&self, resources: impl IntoIterator<Item = Resource>) {
        assert!(self.context.snapshots.apply(resources, &[]).is_empty());
    }

    /// Waits until this gateway has dialled so many tunnels and reports that the path is up.
    pub async fn wait_for_tunnels(&mut self, tunnels: usize) {
        let connected = async {
            while self.context.tunnels.all().iter().filter(|tunnel| tunnel.info.dialled).count() < tunnels {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(LIMIT, connected).await.expect("too few tunnels are dialled");
        self.wait_for_path("up", 1).await;
    }

    /// Waits until a path with this state and at least so many tunnels is reported.
    pub async fn wait_for_path(&mut self, state: &str, tunnels: u32) -> PathReport {
        self.wait_for_report(state, |path| path.state == state && path.tunnels >= tunnels).await
    }

    /// Waits until a path is reported as lost for this reason.
    pub async fn wait_for_lost(&mut self, reason: &str) {
        self.wait_for_report(reason, |path| path.state == "lost" && path.reason.contains(reason)).await;
    }

    pub async fn wait_for_report(&mut self, description: &str, matches: impl Fn(&PathReport) -> bool) -> PathReport {
        let mut last = vec![];
        let reported = async {
            while let Some(report) = self.reports.recv().await {
                match report.paths.iter().position(&matches) {
                    Some(index) => return report.paths[index].clone(),
                    None => last = report.paths,
                }
            }
            panic!("the gateway closed");
        };
        let reported = tokio::time::timeout(LIMIT, reported).await;
        reported.unwrap_or_else(|_| panic!("no path is {description}: {last:?}"))
    }
}

/// Returns the resources of `reviews` with these endpoints, exported to `consumers`.
pub fn reviews(consumers: Consumers, endpoints: &[(&str, SocketAddr)]) -> Vec<Resource> {
    let endpoint = |(id, address): &(&str, SocketAddr)| Endpoint {
        id: id.parse().unwrap(),
        address: *address,
        locality: Default::default(),
        labels: BTreeMap::new(),
        identity: "spiffe://west.mesh.test/ns/bookinfo/sa/reviews".parse().unwrap(),
        weight: 1,
        state: EndpointState::Ready,
        targets: [(9080, 9080)].into(),
        reach: Default::default(),
    };
    let local = endpoints.iter().map(endpoint).collect();
    vec![
        Resource::Service(Service {
            name: service(),
            global: false,
            clusterset: true,
            address_index: None,
            clusterset_ip: None,
            cluster_ips: vec![],
            ports: vec![],
            exported: Some(consumers),
            routes: vec![],
            stream_routes: vec![],
            added_ports: vec![],
            grpc_web_ports: vec![],
            subsets: BTreeMap::new(),
            policy: TrafficPolicy::default(),
        }),
        Resource::Endpoints(Endpoints { service: service(), local, remote: BTreeMap::new() }),
    ]
}

/// Starts a server that returns every byte, and closes a connection when its client does.
pub async fn echo() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((mut tcp, _)) = listener.accept().await {
            tokio::spawn(async move {
                let (mut from, mut to) = tcp.split();
                let _ = tokio::io::copy(&mut from, &mut to).await;
                let _ = to.shutdown().await;
            });
        }
    });
    address
}

pub fn header(cluster: &str) -> Header {
    Header {
        namespace: "bookinfo".into(),
        service: "reviews".into(),
        port: 9080,
        cluster: cluster.into(),
        source_identity: "spiffe://forged.mesh.test/ns/a/sa/b".into(),
        ..Header::default()
    }
}

/// Like [`call_once`], but repeats the call after a timeout, because this machine may have stalled.
pub async fn call(cluster: &Cluster, gateway: SocketAddr, header: &Header, first: &[u8]) -> Call {
    let until = tokio::time::Instant::now() + LIMIT;
    loop {
        let call = call_once(cluster, gateway, header, first).await;
        if !call.is_unanswered() || tokio::time::Instant::now() > until {
            return call;
        }
    }
}

/// Opens a stream as a sidecar of `cluster` does: sends the header and `first` in one write, and reads the answer.
pub async fn call_once(cluster: &Cluster, gateway: SocketAddr, header: &Header, first: &[u8]) -> Call {
    let mut bytes = signed(cluster, Kind::SignedHeader, header.encode_to_vec());
    bytes.extend_from_slice(first);
    let mut tcp = TcpStream::connect(gateway).await.unwrap();
    tcp.write_all(&bytes).await.unwrap();
    let mut buffer = BytesMut::new();
    let frame = frame_reader::next(&mut tcp, &mut buffer).await.unwrap();
    let answer: OpenResponse = frame::decode(Kind::OpenResponse, frame).unwrap();
    Call { answer: answer.outcome.unwrap(), tcp, buffer }
}

pub fn signed(cluster: &Cluster, kind: Kind, header: Vec<u8>) -> BytesMut {
    let id = format!("spiffe://{}/ns/bookinfo/sa/page", cluster.ca.trust_domain()).parse().unwrap();
    let credential = cluster.ca.issue_local(&id).unwrap().credential.clone().unwrap();
    let mut bytes = BytesMut::new();
    frame::encode_into(kind, &gateway_credential::sign_header(&credential, header), &mut bytes).unwrap();
    bytes
}

pub struct Call {
    pub answer: open_response::Outcome,
    pub tcp: TcpStream,
    pub buffer: BytesMut,
}

impl Call {
    /// Returns `accepted`, or the reason of the refusal.
    pub fn outcome(&self) -> &'static str {
        match &self.answer {
            open_response::Outcome::Refuse(refused) => isthmus_gateway::refusal::reason_name(refused.reason()),
            open_response::Outcome::Accept(_) => "accepted",
        }
    }

    /// Returns true if one of the gateways has waited in vain.
    fn is_unanswered(&self) -> bool {
        self.outcome() == "timeout" || self.detail().contains("did not answer within")
    }

    /// Returns the text of the refusal, or nothing.
    pub fn detail(&self) -> &str {
        match &self.answer {
            open_response::Outcome::Refuse(refused) => &refused.detail,
            open_response::Outcome::Accept(_) => "",
        }
    }

    /// Closes the sending side and reads the remaining bytes.
    pub async fn finish(mut self) -> Vec<u8> {
        self.tcp.shutdown().await.unwrap();
        let mut rest = self.buffer.to_vec();
        tokio::time::timeout(LIMIT, self.tcp.read_to_end(&mut rest)).await.unwrap().unwrap();
        rest
    }
}

/// Repeats the call until it has this outcome.
pub async fn call_until(cluster: &Cluster, gateway: SocketAddr, header: &Header, outcome: &str) -> Call {
    let until = tokio::time::Instant::now() + LIMIT;
    loop {
        let call = call(cluster, gateway, header, b"").await;
        if call.outcome() == outcome {
            return call;
        }
        assert!(tokio::time::Instant::now() < until, "{:?}, not {outcome}", call.answer);
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// Returns the remote gateway and the tunnel of an accepted call.
pub fn route_of(call: &Call) -> (String, String) {
    match &call.answer {
        open_response::Outcome::Accept(accept) => (accept.gateway.clone(), accept.tunnel.clone()),
        open_response::Outcome::Refuse(refused) => panic!("{refused:?}"),
    }
}

/// Waits until a gateway has tunnels in both directions with every remote cluster.
pub async fn wait_until_complete(gateway: &Running) {
    let tunnels = &gateway.context.tunnels;
    let complete = async {
        while !tunnels.are_complete() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(LIMIT, complete).await.expect("tunnels in both directions");
}

/// Waits for a path update that matches.
pub async fn wait_for_update(
    updates: &mut mpsc::UnboundedReceiver<PathUpdate>,
    description: &str,
    matches: impl Fn(&PathUpdate) -> bool,
) {
    let received = async {
        while let Some(update) = updates.recv().await {
            if matches(&update) {
                return;
            }
        }
        panic!("the gateway closed before this update: {description}");
    };
    tokio::time::timeout(LIMIT, received).await.unwrap_or_else(|_| panic!("no update arrived: {description}"));
}

/// Subscribes to path updates, as a sidecar does.
pub async fn subscribe(cluster: &Cluster, gateway: SocketAddr) -> mpsc::UnboundedReceiver<PathUpdate> {
    let mut tcp = TcpStream::connect(gateway).await.unwrap();
    tcp.write_all(&signed(cluster, Kind::Subscribe, vec![])).await.unwrap();
    let (sender, receiver) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        let mut buffer = BytesMut::new();
        while let Ok(frame) = frame_reader::next(&mut tcp, &mut buffer).await {
            let _ = sender.send(frame::decode(Kind::PathUpdate, frame).unwrap());
        }
    });
    receiver
}

/// A gateway on a runtime of its own. Killing it sends nothing to its peers, but closes its TCP connections.
pub struct KillableGateway {
    runtime: tokio::runtime::Runtime,
    pub running: Running,
}

impl KillableGateway {
    pub async fn start(cluster: &Cluster, dir: &Arc<TempDir>, tunnel: u16, others: &[&Cluster]) -> Self {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let ports = Ports { tunnel, edge: 0, local: 0 };
        let until = tokio::time::Instant::now() + LIMIT;
        loop {
            let guard = runtime.enter();
            let started = cluster.gateway_at(ports, dir.clone(), "gateway", NO_MEMBER, others);
            drop(guard);
            match started {
                Ok(running) => return Self { runtime, running },
                Err(error) => assert!(tokio::time::Instant::now() < until, "{error}"),
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    pub fn kill(self) {
        drop(self.running);
        self.runtime.shutdown_background();
    }
}
