//! Builds clusters from YAML.

use std::{collections::BTreeMap, sync::Arc};

use isthmus_config::{
    compile::{
        AddressIndexes, Compilation, Compiled, Files, Inputs, LocalCluster, RemoteInput, Workload, compile,
        finding::Kind,
    },
    resource::{Object, parse_changed_documents, supported_kinds},
};
use isthmus_mesh::{
    model::{ClusterHealth, EndpointState, Resource, Service},
    name::{ClusterName, Locality, ServiceName},
    statement::GatewayAddresses,
};

pub const DETAILS: &str = "
apiVersion: v1
kind: Service
metadata: {name: details, namespace: bookinfo}
spec:
  selector: {app: details}
  ports: [{name: http, port: 9080}]
---
apiVersion: multicluster.x-k8s.io/v1alpha1
kind: ServiceExport
metadata: {name: details, namespace: bookinfo}
";
pub const ROUTES: &str = "
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {name: details, namespace: bookinfo}
spec: {host: details, subsets: [{name: v1, labels: {version: v1}}]}
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: details, namespace: bookinfo}
spec:
  hosts: [details]
  http: [{route: [{destination: {host: details, subset: v1}, weight: 90}, {destination: {host: details, subset: v9}, weight: 10}], timeout: 2s}]
";

pub const POLICY: &str = "
apiVersion: isthmus.dev/v1alpha1
kind: FailoverPolicy
metadata: {name: resident, namespace: bookinfo}
spec: {services: {names: [details]}, constraints: {never: [west]}}
";

#[derive(Clone)]
pub struct Cluster {
    pub local_cluster: LocalCluster,
    pub files: Files,
    pub texts: BTreeMap<String, String>,
    pub workloads: Vec<Workload>,
    pub remote_clusters: BTreeMap<ClusterName, RemoteInput>,
    pub operators: Vec<ClusterName>,
    pub address_indexes: AddressIndexes,
    pub now_ms: u64,
    pub pins: BTreeMap<ServiceName, Vec<ClusterName>>,
}

impl Cluster {
    pub fn new(name: &str, files: &[&str], zones: &[&str]) -> Self {
        let cluster: ClusterName = name.parse().unwrap();
        let local_cluster = LocalCluster {
            mesh: "mesh.local".parse().unwrap(),
            cluster,
            region: name.into(),
            zones: vec![],
            nodes: BTreeMap::new(),
            gateways: vec![],
            advertised_gateways: GatewayAddresses::udp_and_tcp(vec![format!("{name}:15443")]),
            federation_member: None,
            roots: vec![format!("{name} root")],
            revocation_lists: vec![],
            commit: String::new(),
            mesh_config: Default::default(),
            istio: None,
        };
        let workloads = zones.iter().enumerate().map(|(index, zone)| workload(name, index, zone)).collect();
        let (remote_clusters, operators, address_indexes, now_ms, pins) = Default::default();
        let mut cluster = Self {
            local_cluster,
            files: Files::default(),
            texts: BTreeMap::new(),
            workloads,
            remote_clusters,
            operators,
            address_indexes,
            now_ms,
            pins,
        };
        files.iter().for_each(|text| cluster.add_file(text));
        cluster
    }

    pub fn add_file(&mut self, text: &str) {
        self.set_file(&format!("{:02}.yaml", self.files.len()), text);
    }

    /// Replaces a file, or removes it if `text` is empty.
    pub fn set_file(&mut self, name: &str, text: &str) {
        let old_text = self.texts.insert(name.to_owned(), text.to_owned());
        let (old_text, old) = old_text.zip(self.files.remove(name)).unwrap_or_default();
        let objects = parse_changed_documents(name, text, (&old_text, &old)).unwrap();
        self.files.extend((!text.is_empty()).then(|| (name.to_owned(), Arc::new(objects))));
    }

    /// Adds text at the top of a file.
    pub fn prepend(&mut self, name: &str, text: &str) {
        self.set_file(name, &format!("{text}\n---\n{}", self.texts.get(name).map_or("", String::as_str)));
    }

    /// Makes the objects of a file like those from an API server, which have no line.
    pub fn move_to_api_server(&mut self, name: &str) {
        let objects = self.files[name].iter().map(|object| Arc::new(Object { line: 0, ..Object::clone(object) }));
        self.files.insert(name.to_owned(), Arc::new(objects.collect()));
    }

    pub fn compile(&self) -> Compiled {
        self.with_inputs(compile)
    }

    /// Compiles on top of an earlier compilation.
    pub fn compile_next(&self, previous: Compilation) -> Compilation {
        self.with_inputs(|inputs| previous.next(inputs))
    }

    fn with_inputs<T>(&self, compile: impl FnOnce(&Inputs<'_>) -> T) -> T {
        compile(&Inputs {
            local_cluster: &self.local_cluster,
            files: &Arc::new(self.files.clone()),
            workloads: &self.workloads.iter().cloned().collect(),
            remote_clusters: &self.remote_clusters,
            address_indexes: &self.address_indexes,
            now_ms: self.now_ms,
            operators: &self.operators,
            first_seen_ms: &BTreeMap::new(),
            exports_first_seen_ms: &BTreeMap::new(),
            pins: &self.pins,
        })
    }

    pub fn import_from(&mut self, other: &Self) {
        let contents = Arc::new(other.compile().contents.values().cloned().collect());
        let trust_domain = other.local_cluster.cluster.trust_domain(&other.local_cluster.mesh);
        let (roots, health) = (other.local_cluster.roots.clone(), ClusterHealth::Healthy);
        let input = RemoteInput { trust_domain, roots, contents, share: 1.0, health, rtt_us: 0, stale: false };
        self.remote_clusters.insert(other.local_cluster.cluster.clone(), input);
    }
}

/// Returns an object of any kind that the mesh reads. `key` is `Kind namespace/name`, and `fields` follow `metadata`.
/// The kind `ApiGateway` stands for the Gateway of the Gateway API.
pub fn yaml(key: &str, metadata: &str, fields: &str) -> String {
    let (kind, name) = key.split_once(' ').unwrap();
    let (namespace, name) = name.split_once('/').unwrap();
    let (group, kind) = match kind {
        "ApiGateway" => ("gateway.networking.k8s.io", "Gateway"),
        _ => supported_kinds().into_iter().find(|(_, known)| *known == kind).unwrap(),
    };
    let version = if group.is_empty() { "v1".into() } else { format!("{group}/v1") };
    format!(
        "{{apiVersion: {version}, kind: {kind}, metadata: {{name: {name}, namespace: {namespace}, {metadata}}}, {fields}}}"
    )
}

/// Compiles objects beside the service `bookinfo/details` and its pod.
pub fn with_details(objects: &[String]) -> Compiled {
    Cluster::new("east", &Vec::from_iter(objects.iter().map(String::as_str).chain([DETAILS])), &["a"]).compile()
}

pub fn workload(cluster: &str, index: usize, zone: &str) -> Workload {
    let label = |name: &str, value: &str| (name.to_owned(), value.to_owned());
    Workload {
        id: format!("details-{index}").parse().unwrap(),
        identity: format!("spiffe://{cluster}.mesh.local/ns/bookinfo/sa/details").parse().unwrap(),
        labels: [label("app", "details"), label("version", "v1"), label("pod-template-hash", &format!("h{index}"))]
            .into(),
        address: "127.0.0.1:15006".parse().unwrap(),
        locality: Locality { region: cluster.into(), zone: zone.into() },
        state: EndpointState::Ready,
        weight: 1,
        ports: BTreeMap::new(),
        sidecar: Default::default(),
        captured_ports: None,
        mtls_at_ports: false,
        pod: None,
    }
}

pub fn service(compiled: &Compiled) -> &Service {
    match compiled.resources.get("service/bookinfo/details").map(AsRef::as_ref) {
        Some(Resource::Service(service)) => service,
        other => panic!("{other:?}"),
    }
}

pub fn remote_usable(compiled: &Compiled) -> u32 {
    let Some(Resource::Endpoints(endpoints)) = compiled.resources.get("endpoints/bookinfo/details").map(AsRef::as_ref)
    else {
        return 0;
    };
    endpoints.remote.values().flatten().map(|group| group.usable).sum()
}

pub fn finding_fields(compiled: &Compiled) -> Vec<(Kind, &str)> {
    compiled.findings.iter().map(|finding| (finding.kind, finding.field.as_str())).collect()
}
