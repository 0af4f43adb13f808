//! What one change costs to compile, in clusters of different sizes: `cargo bench -p isthmus-config --bench compile`.
//!
//! The cost of a change should follow from the change, and not from the number of services.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a benchmark stops at the first error")]

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use isthmus_config::{
    compile::{Compilation, Files, Inputs, LocalCluster, RemoteInput, Workload, WorkloadSet},
    resource::parse_documents,
};
use isthmus_mesh::{
    model::{ClusterHealth, EndpointState},
    name::{ClusterName, Locality},
    statement::{Content, GatewayAddresses, content_index::ContentIndex},
};

/// How often each change is measured.
const ROUNDS: u32 = 50;
/// The services of a namespace.
const PER_NAMESPACE: usize = 100;

struct Cluster {
    local: LocalCluster,
    files: Arc<Files>,
    workloads: WorkloadSet,
    remote: BTreeMap<ClusterName, RemoteInput>,
    compilation: Compilation,
}

impl Cluster {
    /// Makes a cluster with this number of services, each exported and with one workload.
    fn new(name: &str, services: usize) -> Self {
        let local = LocalCluster {
            mesh: "mesh.test".parse().unwrap(),
            cluster: name.parse().unwrap(),
            region: name.into(),
            zones: vec![],
            nodes: BTreeMap::new(),
            gateways: vec![],
            advertised_gateways: GatewayAddresses::default(),
            federation_member: None,
            roots: vec!["root".into()],
            revocation_lists: vec![],
            commit: String::new(),
            mesh_config: Default::default(),
            istio: None,
        };
        let workloads = (0..services).map(|index| workload(name, index, EndpointState::Ready)).collect();
        let mut cluster = Self {
            local,
            files: Arc::default(),
            workloads,
            remote: BTreeMap::new(),
            compilation: Compilation::default(),
        };
        (0..services).for_each(|index| cluster.write_service(index, 80));
        cluster
    }

    fn write_service(&mut self, index: usize, port: usize) {
        let metadata = format!("metadata: {{name: s{index}, namespace: n{}}}", index / PER_NAMESPACE);
        let text = format!(
            "{{apiVersion: v1, kind: Service, {metadata}, spec: {{selector: {{app: s{index}}}, ports: [{{port: {port}}}]}}}}\n\
             ---\n{{apiVersion: multicluster.x-k8s.io/v1alpha1, kind: ServiceExport, {metadata}}}\n"
        );
        let file = format!("{index}.yaml");
        let objects = parse_documents(&file, &text).into_iter().map(|object| Arc::new(object.unwrap())).collect();
        Arc::make_mut(&mut self.files).insert(file, Arc::new(objects));
    }

    fn import_from(&mut self, other: &Self, contents: ContentIndex) {
        let input = RemoteInput {
            trust_domain: other.local.cluster.trust_domain(&other.local.mesh),
            roots: vec![],
            contents: Arc::new(contents),
            share: 1.0,
            health: ClusterHealth::Healthy,
            rtt_us: 1_000,
            stale: false,
        };
        self.remote.insert(other.local.cluster.clone(), input);
    }

    /// Compiles, and returns how long it took.
    fn compile(&mut self) -> Duration {
        let previous = std::mem::take(&mut self.compilation);
        let address_indexes = previous.compiled.address_indexes.clone();
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let started = Instant::now();
        self.compilation = previous.next(&Inputs {
            local_cluster: &self.local,
            files: &self.files,
            workloads: &self.workloads,
            remote_clusters: &self.remote,
            address_indexes: &address_indexes,
            now_ms: u64::try_from(now.as_millis()).unwrap_or_default(),
            operators: &[],
            first_seen_ms: &BTreeMap::new(),
            exports_first_seen_ms: &BTreeMap::new(),
            pins: &BTreeMap::new(),
        });
        started.elapsed()
    }

    /// Returns the mean time to compile one change.
    fn mean(&mut self, mut change: impl FnMut(&mut Self, usize)) -> Duration {
        let mut total = Duration::ZERO;
        for round in 0..ROUNDS {
            change(self, round as usize);
            let before = self.compilation.compiled.resources.clone();
            total += self.compile();
            assert!(self.compilation.compiled.resources != before, "the change has an effect");
        }
        total / ROUNDS
    }
}

fn workload(cluster: &str, index: usize, state: EndpointState) -> Arc<Workload> {
    let namespace = index / PER_NAMESPACE;
    Arc::new(Workload {
        id: format!("s{index}-1.n{namespace}").parse().unwrap(),
        identity: format!("spiffe://{cluster}.mesh.test/ns/n{namespace}/sa/s{index}").parse().unwrap(),
        labels: [("app".to_owned(), format!("s{index}")), ("version".to_owned(), "v1".to_owned())].into(),
        address: ([10, 0, (index >> 8) as u8, index as u8], 15006).into(),
        locality: Locality { region: cluster.into(), zone: "a".into() },
        state,
        weight: 1,
        ports: BTreeMap::new(),
        sidecar: Default::default(),
        captured_ports: None,
        mtls_at_ports: false,
        pod: None,
    })
}

fn contents(cluster: &Cluster) -> ContentIndex {
    cluster.compilation.compiled.contents.values().cloned().collect()
}

/// Returns the time to compile a cluster from nothing, an edit of one Service, and a change of one workload.
fn local_changes(services: usize) -> [Duration; 3] {
    let mut cluster = Cluster::new("east", services);
    let first = cluster.compile();
    let edit = cluster.mean(|cluster, round| cluster.write_service(round, 1000 + round));
    let state =
        cluster.mean(|cluster, round| cluster.workloads.insert(workload("east", round, EndpointState::Draining)));
    [first, edit, state]
}

/// Returns the time to compile so many imports at once, and a change of one of them.
fn remote_changes(imports: usize) -> [Duration; 2] {
    let mut west = Cluster::new("west", imports);
    west.compile();
    let mut east = Cluster::new("east", 10);
    east.import_from(&west, contents(&west));
    let first = east.compile();
    let change = east.mean(|east, round| {
        let Some(input) = east.remote.values_mut().next() else { return };
        let index = Arc::make_mut(&mut input.contents);
        let name = format!("n{}/s{round}", round / PER_NAMESPACE).parse().unwrap();
        let summary = index.services()[&name].values().find_map(|content| match content.as_ref() {
            Content::Summary(summary) => Some(summary.clone()),
            _ => None,
        });
        let mut summary = summary.unwrap();
        summary.count.ready += 1;
        index.insert(Arc::new(Content::Summary(summary)));
    });
    [first, change]
}

fn main() {
    let [small, large] = [100, 5000].map(local_changes);
    let names = ["compiled from nothing", "one Service edited", "one workload changed"];
    println!("{:24}{:>16}{:>16}{:>8}", "", "100 services", "5,000 services", "ratio");
    for ((name, small), large) in names.iter().zip(small).zip(large) {
        println!("{name:24}{small:>16.1?}{large:>16.1?}{:>8.1}", large.as_secs_f64() / small.as_secs_f64());
    }
    let [small, large] = [100, 8000].map(remote_changes);
    println!("\n{:24}{:>16}{:>16}{:>8}", "", "100 imports", "8,000 imports", "ratio");
    for ((name, small), large) in ["compiled from nothing", "one of them changed"].iter().zip(small).zip(large) {
        println!("{name:24}{small:>16.1?}{large:>16.1?}{:>8.1}", large.as_secs_f64() / small.as_secs_f64());
    }
}
