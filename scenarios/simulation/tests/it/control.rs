//! The part of control that takes part in the federation: the reconciler, and its two streams to the member.

use std::{collections::BTreeSet, path::Path, sync::Arc, time::Duration};

use base64::{Engine, engine::general_purpose::STANDARD};
use futures_util::FutureExt;
use isthmus_config::compile::LocalCluster;
use isthmus_control::{
    federation::{
        exchange::Exchange,
        key_rotation::KeyRotation,
        known_members::KeyStore,
        publish_stream::{self, PublishStream},
        publisher::Publisher,
        remote_state::{self, RemoteState},
        watch_stream::WatchStream,
    },
    metrics::Metrics,
    objects::{self, SourceSnapshot},
    reconciler::{
        Handle, Input, LocalSettings, QUEUE_CAPACITY, StateFiles,
        internal::{self, Task},
    },
};
use isthmus_kubernetes::leader::LeaderStatus;
use isthmus_mesh::{name::SpiffeId, statement::GatewayAddresses};
use isthmus_runtime::{
    disk::StateFile, drain::Drain, grpc, identity::Identity, readiness::Readiness, tls::AllowedPeers,
};
use isthmus_wire::{federation::LocalRoots, signing::FederationKey};
use tokio::sync::{mpsc, watch};

use crate::{authority::MESH, bug::Bug, network::Addresses, process::Process};

/// What control starts with.
pub struct Setup<'a> {
    pub cluster: &'a str,
    pub state_dir: &'a Path,
    pub addresses: Addresses,
    pub identity: Identity,
    pub key: FederationKey,
    pub key_file: &'a Path,
    pub bug: Option<Bug>,
}

pub struct Control {
    pub process: Process,
    pub reconciler: Handle,
    pub identity: Identity,
    pub exchange: Exchange,
    pub key_rotation: KeyRotation,
    files: Vec<StateFile>,
}

impl Control {
    pub fn start(setup: Setup<'_>) -> Self {
        let process = Process::new(setup.cluster);
        let identity = setup.identity.clone();
        let files = StateFiles::in_directory(setup.state_dir);
        let awaited = vec![files.failover.clone(), files.address_indexes.clone()];
        let cluster = setup.cluster.parse().unwrap();
        let store = KeyStore { file: setup.key_file.to_owned(), secret: None };
        let (reconciler, exchange) = process.enter(|| start_tasks(setup, files));
        let key_rotation = KeyRotation::new(cluster, store, exchange.clone());
        process.spawn(key_rotation.clone().run(Drain::new()));
        Self { process, reconciler, identity, exchange, key_rotation, files: awaited }
    }

    pub fn tick(&self) {
        self.process.tick();
        // Threads write these files in real time, and no virtual time may pass meanwhile.
        while self.files.iter().any(|file| file.attempted().now_or_never().is_none()) {
            std::thread::yield_now();
        }
    }

    /// Replaces the objects by these services of the namespace `shop`, and their exports.
    pub fn export(&self, services: &BTreeSet<String>) {
        let parse = |name: &String| {
            let metadata = format!("metadata: {{name: {name}, namespace: shop}}");
            let text = format!(
                "{{apiVersion: v1, kind: Service, {metadata}, spec: {{selector: {{app: a}}, ports: [{{port: 80}}]}}}}\n---\n\
                 {{apiVersion: multicluster.x-k8s.io/v1alpha1, kind: ServiceExport, {metadata}}}"
            );
            (name.clone(), Arc::new(objects::parse(name, &text).unwrap()))
        };
        let objects = Arc::new(services.iter().map(parse).collect());
        self.send(Input::Sources(SourceSnapshot { loaded: true, objects, ..SourceSnapshot::default() }));
    }

    pub fn publish_roots(&self) {
        self.send(Input::CaRoots(encoded_roots(&self.identity)));
    }

    fn send(&self, input: Input) {
        let reconciler = self.reconciler.clone();
        self.process.spawn(async move { reconciler.send(input).await });
    }
}

fn encoded_roots(identity: &Identity) -> Vec<String> {
    identity.local_roots().iter().map(|root| STANDARD.encode(root)).collect()
}

fn settings(setup: &Setup<'_>) -> LocalSettings {
    let core = LocalCluster {
        mesh: MESH.parse().unwrap(),
        cluster: setup.cluster.parse().unwrap(),
        region: "here".into(),
        zones: vec!["zone".into()],
        nodes: Default::default(),
        gateways: vec![],
        advertised_gateways: GatewayAddresses::udp_and_tcp(vec![setup.addresses.gateway.to_string()]),
        federation_member: None,
        roots: encoded_roots(&setup.identity),
        revocation_lists: vec![],
        commit: String::new(),
        mesh_config: Default::default(),
        istio: None,
    };
    LocalSettings { core, dns_for: None }
}

/// Connects the tasks as control does.
fn start_tasks(setup: Setup<'_>, files: StateFiles) -> (Handle, Exchange) {
    let settings = settings(&setup);
    let metrics = Metrics::new(&prometheus::Registry::new()).unwrap();
    let (versions_sender, published_versions) = mpsc::channel(QUEUE_CAPACITY);
    let reconciler = internal::Setup {
        settings: settings.clone(),
        public_dns: None,
        is_replicated: false,
        state_files: files,
        metrics: metrics.clone(),
    };
    let (reconciler, handle) = Task::open(reconciler, Readiness::new().require("model")).unwrap();
    let handle = with_bug(handle, setup.bug);
    let member = SpiffeId::system(setup.identity.spiffe().trust_domain(), "federation").unwrap();
    let channel = grpc::channel(&setup.identity, setup.addresses.member, AllowedPeers::only(member));
    let exchange = Exchange::new(channel.clone());

    let file = StateFile::new(setup.state_dir.join("epoch.json"), "the epoch");
    let saved = publish_stream::load_epoch(file.path()).unwrap();
    let publisher = Publisher::new(settings.mesh.clone(), settings.cluster.clone(), setup.key, saved.epoch);
    let (remote_files, heard) = remote_state::StateFiles::open(setup.state_dir.join("heard.json")).unwrap();
    let watch_stream = WatchStream {
        state: RemoteState::new(settings.mesh.clone(), settings.cluster.clone(), heard, &metrics),
        files: remote_files,
        channel: channel.clone(),
        published_versions: versions_sender,
        own_statements: publisher.own_statements(),
        exchange: exchange.clone(),
        reconciler: handle.clone(),
        metrics: metrics.clone(),
    };
    let publish_stream = PublishStream {
        publisher,
        file,
        saved,
        leader_status: watch::channel(LeaderStatus::Leader).1,
        channel,
        contents: handle.outputs().contents.clone(),
        heartbeat: handle.outputs().heartbeat.clone(),
        published_versions,
        exchange: exchange.clone(),
        reconciler: handle.clone(),
        metrics,
    };
    tokio::spawn(reconciler.run(Drain::new()));
    tokio::spawn(watch_stream.run(Drain::new()));
    tokio::spawn(publish_stream.run(Drain::new()));
    tokio::spawn(send_roots(exchange.clone(), setup.identity));
    (handle, exchange)
}

async fn send_roots(exchange: Exchange, identity: Identity) {
    loop {
        let roots = identity.local_roots().iter().map(|root| root.to_vec()).collect();
        let _ = exchange.client().sync_trust(LocalRoots { roots }).await;
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

/// Returns the handle of a reconciler with this bug.
fn with_bug(handle: Handle, bug: Option<Bug>) -> Handle {
    let Some(bug) = bug else { return handle };
    handle.intercepted(move |input| match (input, bug) {
        (Input::OwnStatements(_, reply), Bug::NothingAdopted) => Some(Input::OwnStatements(vec![], reply)),
        (Input::CaRoots(_), Bug::RootsNotPublished) => None,
        (input, _) => Some(input),
    })
}
