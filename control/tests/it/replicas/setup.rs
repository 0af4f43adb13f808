//! Starts replicas of one control on loopback.

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use isthmus_ca::{Ca, Settings};
use isthmus_config::compile;
use isthmus_control::{
    api::{LargeTable, PublisherStatus},
    failover::ActiveState,
    feed::Service as FeedService,
    metrics::Metrics,
    objects::{self, SourceSnapshot},
    reconciler::{
        Handle, Input, LocalSettings, StateFiles,
        compiler::Contents,
        internal::{Setup, Task},
    },
    remote_clusters::RemoteClusters,
    replicas::{
        grpc::Service,
        peers::{Peers, ReplicaAddresses},
    },
};
use isthmus_mesh::{name::SpiffeId, statement::Content};
use isthmus_runtime::{
    drain::{Drain, DrainTrigger},
    grpc,
    identity::Identity,
    listen,
    readiness::Readiness,
    tls::{self, AllowedPeers, ClientAuth},
};
use isthmus_wire::{feed::feed_server::FeedServer, replicas::replicas_server::ReplicasServer};
use tokio::sync::watch;

use crate::support::{east, mesh};

pub const SERVICE: &str = "{apiVersion: v1, kind: Service, metadata: {name: cart, namespace: shop}, \
                       spec: {selector: {app: cart}, ports: [{port: 80}]}}";

/// What both replicas share.
pub struct Cluster {
    pub folder: tempfile::TempDir,
    pub ca: Ca,
    network: u8,
    pub drain: Drain,
}

/// One replica.
pub struct Replica {
    pub reconciler: Handle,
    pub contents: watch::Receiver<Option<Arc<Contents>>>,
    pub active_state: watch::Receiver<Option<Arc<ActiveState>>>,
    pub readiness: Readiness,
    pub trigger: DrainTrigger,
    pub address: SocketAddr,
    _replica_addresses: watch::Sender<Option<ReplicaAddresses>>,
}

impl Cluster {
    pub fn new(network: u8) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let ca = Ca::open_or_create(&folder.path().join("ca"), &mesh(), &east(), Settings::default()).unwrap();
        Self { folder, ca, network, drain: Drain::new() }
    }

    pub fn identity(&self, namespace: &str, account: &str) -> Identity {
        let id = format!("spiffe://{}/ns/{namespace}/sa/{account}", self.ca.trust_domain());
        self.ca.local_identity(&id.parse().unwrap(), self.drain.clone()).unwrap()
    }

    pub fn at(&self, host: u8) -> IpAddr {
        IpAddr::from([127, self.network, host, 1])
    }

    /// Starts a replica like [`Cluster::replica_with_ca`], with the CA of the cluster.
    pub async fn replica(&self, host: u8, port: u16, replica_addresses: ReplicaAddresses) -> Replica {
        self.replica_with_ca(self.ca.clone(), (host, port), replica_addresses).await
    }

    /// Starts a replica like [`Cluster::start_replica`], in a mesh without other clusters.
    pub async fn replica_with_ca(&self, ca: Ca, at: (u8, u16), replica_addresses: ReplicaAddresses) -> Replica {
        let replica = self.start_replica(ca, at, replica_addresses).await;
        replica.reconciler.send(Input::RemoteClusters(Arc::new(RemoteClusters::default()))).await;
        replica
    }

    /// Starts a replica. The first one chooses a port (`port` is 0), and the others use the same. It knows the replicas
    /// in `replica_addresses`, and has no federation member.
    pub async fn start_replica(&self, ca: Ca, (host, port): (u8, u16), replica_addresses: ReplicaAddresses) -> Replica {
        let (trigger, drain) = Drain::pair();
        let state_dir = self.folder.path().join(format!("{host}-{}", next_directory()));
        std::fs::create_dir_all(&state_dir).unwrap();
        let setup = Setup {
            settings: settings(),
            public_dns: None,
            is_replicated: true,
            state_files: StateFiles::in_directory(&state_dir),
            metrics: Metrics::new(&prometheus::Registry::new()).unwrap(),
        };
        let readiness = Readiness::new();
        let (reconciler, handle) = Task::open(setup, readiness.require("model")).unwrap();
        tokio::spawn(reconciler.run(drain.clone()));
        let control_identity = SpiffeId::system(self.ca.trust_domain(), "control").unwrap();
        let identity = self.identity("isthmus-system", "control");
        let listener = listen::tcp(SocketAddr::new(self.at(host), port)).unwrap();
        let address = listener.local_addr().unwrap();
        let trust_domain = self.ca.trust_domain().clone();
        let tls = tls::server_config(
            &identity,
            AllowedPeers::TrustDomain(trust_domain.clone()),
            &[grpc::ALPN],
            ClientAuth::Optional,
        );
        let feed = FeedServer::new(FeedService::new(handle.clone(), trust_domain, drain.clone()));
        let replicas = ReplicasServer::new(Service::new(
            (handle.clone(), self.ca.clone()),
            handle.outputs().active_state.clone(),
            control_identity.clone(),
            drain.clone(),
        ));
        let routes = tonic::service::Routes::new(feed).add_service(replicas);
        tokio::spawn(grpc::serve(listener, tls, routes, drain.clone()));
        let (address_sender, replicas) = watch::channel(Some(replica_addresses));
        let peers = Peers {
            name: format!("control-{host}"),
            port: address.port(),
            identity,
            control_identity,
            reconciler: handle.clone(),
            ca,
            replicas,
        };
        tokio::spawn(peers.run(drain));
        let objects = Arc::new([("f".to_owned(), Arc::new(objects::parse("f", SERVICE).unwrap()))].into());
        handle
            .send(Input::Sources(SourceSnapshot { loaded: true, revision: 1, objects, ..SourceSnapshot::default() }))
            .await;
        Replica {
            contents: handle.outputs().contents.clone(),
            active_state: handle.outputs().active_state.clone(),
            reconciler: handle,
            readiness,
            trigger,
            address,
            _replica_addresses: address_sender,
        }
    }

    /// Starts two replicas that know of each other.
    pub async fn start_two(&self) -> (Replica, Replica) {
        let replica_addresses: ReplicaAddresses = [1, 2].map(|host| (format!("control-{host}"), self.at(host))).into();
        let first = self.replica(1, 0, replica_addresses.clone()).await;
        let second = self.replica(2, first.address.port(), replica_addresses).await;
        (first, second)
    }
}

pub fn settings() -> LocalSettings {
    let core = compile::LocalCluster {
        mesh: mesh(),
        cluster: east(),
        region: "us-east".into(),
        zones: vec![],
        nodes: Default::default(),
        gateways: vec![],
        advertised_gateways: Default::default(),
        federation_member: None,
        roots: vec![],
        revocation_lists: vec![],
        commit: String::new(),
        mesh_config: Default::default(),
        istio: None,
    };
    LocalSettings { core, dns_for: None }
}

/// Returns a new number for the state directory of a replica.
pub fn next_directory() -> u64 {
    static NEXT: std::sync::atomic::AtomicU64 = std::sync::atomic::AtomicU64::new(0);
    NEXT.fetch_add(1, std::sync::atomic::Ordering::Relaxed)
}

impl Replica {
    pub async fn activate(&self) {
        self.reconciler
            .send(Input::PublisherStatus(PublisherStatus { active: true, ..PublisherStatus::default() }))
            .await;
    }

    pub async fn endpoint(&self, id: &str) -> Option<String> {
        let rows = self.reconciler.tables(Some(LargeTable::Endpoints(None))).await?;
        rows.endpoints.iter().find(|row| row.endpoint == id).map(|row| row.state.clone())
    }

    pub fn publishes_operation(&self) -> bool {
        let contents = self.contents.borrow();
        let mut contents = contents.iter().flat_map(|contents| contents.values());
        contents.any(|content| matches!(&**content, Content::Operation(operation) if operation.ended.is_none()))
    }
}
