//! Two clusters whose sidecars get what the compiler makes of YAML. `east` runs and exports `details` (v1 and v2) and
//! `ratings`; both clusters have a client with the label `app: curl`. All of them are in the namespace `bookinfo`.

use std::{
    collections::BTreeMap,
    net::{SocketAddr, TcpListener},
    sync::Arc,
};

use base64::{Engine, engine::general_purpose::STANDARD};
use isthmus_config::{
    compile::{self, Compiled, Finding, Inputs, LocalCluster, RemoteInput, Workload},
    resource::parse_documents,
};
use isthmus_mesh::{
    model::{ClusterHealth, Endpoint, Failover, Resource, ingress::TARGET_PORTS},
    ports::EXPLICIT_PROXY,
    service_address,
    statement::GatewayAddresses,
};
use isthmus_proxy::Ingress;
use tokio::net::TcpStream;

use super::{
    Cluster, Config, PORT, Sidecar,
    echo::{Client, Echo, Speaks, serve_tcp},
    endpoint, eventually,
    gateway::Gateway,
    mesh, tier,
    ways::Way,
};

/// The port of both services that is declared as TCP.
pub const TCP_PORT: u16 = 9000;
/// The port of both services that is declared as TLS. The same application as at [`TCP_PORT`] is behind it.
pub const TLS_PORT: u16 = 9443;
/// Each has the labels `app` and `version` of its name, and its position from 1 as index.
const WORKLOADS: [&str; 3] = ["details-v1", "details-v2", "ratings-v1"];
const CLIENT_INDEX: u8 = 9;

const SERVICE: &str = "
apiVersion: v1
kind: Service
metadata: {name: NAME, namespace: bookinfo}
spec:
  selector: {app: NAME}
  ports: [{name: http, port: 9080}, {name: tcp, port: 9000}, {name: tls, port: 9443, targetPort: 9000}]
---
apiVersion: multicluster.x-k8s.io/v1alpha1
kind: ServiceExport
metadata: {name: NAME, namespace: bookinfo}
";

pub struct YamlMesh {
    pub east: Cluster,
    pub west: Cluster,
    pub gateway: Gateway,
    pub echo: Echo,
    pub servers: Vec<Sidecar>,
    /// The sidecars of the clients in `east` and `west`.
    pub callers: Vec<Sidecar>,
    /// The configuration of `east` and `west`.
    pub compiled: [Compiled; 2],
}

impl YamlMesh {
    /// Starts the mesh with these objects in both clusters.
    pub async fn start(yaml: &str) -> Self {
        let number = claim_numbers();
        let (east, west) = (Cluster::new("east", number), Cluster::new("west", number + 1));
        let endpoints = WORKLOADS.into_iter().zip(workloads(&east).map(|workload| workload.address));
        let gateway = Gateway::start(west.gateway(), vec![("east", endpoints.collect())]).await;
        let (echo, servers, callers, compiled) = Default::default();
        let mut mesh = Self { east, west, gateway, echo, servers, callers, compiled };
        mesh.compile(yaml);
        for (name, index) in WORKLOADS.into_iter().zip(1..) {
            let sidecar = Sidecar::start(mesh.config(Way::SameCluster, name, index));
            mesh.echo.serve(sidecar.port(PORT), name).await;
            serve_tcp(sidecar.port(TCP_PORT), name).await;
            mesh.servers.push(sidecar);
        }
        let ways = [Way::SameCluster, Way::OtherCluster];
        mesh.callers = ways.map(|way| Sidecar::start(mesh.config(way, "curl-v1", CLIENT_INDEX))).into();
        let listeners = mesh.servers.iter().map(|server| server.port(15006));
        for to in listeners.chain(mesh.callers.iter().map(|caller| caller.port(EXPLICIT_PROXY))) {
            connect(to).await;
        }
        eventually("all sidecars follow their control", || async {
            let following = (mesh.east.fake_control.streams(), mesh.west.fake_control.streams());
            if following == (WORKLOADS.len() + 1, 1) { Ok(()) } else { Err(format!("{following:?}")) }
        })
        .await;
        mesh.apply(yaml).await;
        mesh
    }

    /// Returns the configuration of a proxy with the name `APP-VERSION`. Indexes from 10 are free.
    pub fn config(&self, way: Way, name: &str, index: u8) -> Config {
        self.config_with_account(way, name, &labels(name)["app"], index)
    }

    pub fn config_with_account(&self, way: Way, name: &str, account: &str, index: u8) -> Config {
        let cluster = [&self.east, &self.west][way as usize];
        let resources = self.compiled[way as usize].resources.values().map(|resource| Resource::clone(resource));
        let config = cluster.sidecar_config(name, account, index, resources.collect());
        Config { labels: labels(name), ..config }
    }

    /// Starts an ingress with the label `app: ingress`, and waits until it listens on `port`, the last of its Gateways.
    pub async fn start_ingress(&self, way: Way, port: u16) -> Sidecar {
        self.start_ingress_as("ingress", way, port).await
    }

    /// Does the same in `east` with the identity of the built-in ingress, whose word on its clients counts at sidecars.
    pub async fn start_built_in_ingress(&self, port: u16) -> Sidecar {
        self.start_ingress_as("isthmus-system/ingressgateway", Way::SameCluster, port).await
    }

    async fn start_ingress_as(&self, account: &str, way: Way, port: u16) -> Sidecar {
        let control = &[&self.east, &self.west][way as usize].fake_control;
        let streams = control.streams();
        let ingress = Ingress { target_ports: TARGET_PORTS.into(), ..Ingress::default() };
        let config = self.config_with_account(way, "ingress-v1", account, 10);
        let proxy = Sidecar::start(Config { ingress: Some(ingress), ..config });
        connect(proxy.port(port)).await;
        eventually("the ingress follows its control", || async {
            if control.streams() > streams { Ok(()) } else { Err("it has no feed".into()) }
        })
        .await;
        proxy
    }

    /// Replaces the objects, waits until all proxies have them in force, and returns the findings of `east`.
    pub async fn apply(&mut self, yaml: &str) -> Vec<Finding> {
        let old = self.compiled.clone();
        self.compile(yaml);
        for ((cluster, old), new) in [&self.east, &self.west].into_iter().zip(&old).zip(&self.compiled) {
            let removals = old.resources.keys().filter(|key| !new.resources.contains_key(*key));
            let upserts: Vec<_> = new.resources.values().map(AsRef::as_ref).collect();
            cluster.fake_control.apply(&upserts, removals.map(ToString::to_string).collect()).await;
        }
        self.compiled[0].findings.clone()
    }

    /// Returns a client that calls `host:port` through the explicit proxy.
    pub fn client(&self, way: Way, speaks: Speaks, authority: &str) -> Client {
        Client { to: self.callers[way as usize].port(EXPLICIT_PROXY), authority: authority.into(), speaks }
    }

    /// Returns a client of a service for each protocol, in both clusters.
    pub fn clients(&self, service: &str) -> Vec<Client> {
        let authority = format!("{service}.bookinfo.svc.clusterset.local:{PORT}");
        let of = |way| [Speaks::Http1, Speaks::Http2, Speaks::Grpc].map(|speaks| self.client(way, speaks, &authority));
        [Way::SameCluster, Way::OtherCluster].map(of).concat()
    }

    /// Connects to the address that a client has for `namespace/name`.
    pub async fn connect(&self, way: Way, service: &str, port: u16) -> TcpStream {
        let resource = &*self.compiled[way as usize].resources[format!("service/{service}").as_str()];
        let Resource::Service(service) = resource else { panic!("{resource:?}") };
        let address = service_address::on_workload(self.callers[way as usize].address, service.address_index.unwrap());
        connect((address.unwrap(), port).into()).await
    }

    fn compile(&mut self, yaml: &str) {
        let [details, ratings] = ["details", "ratings"].map(|name| SERVICE.replace("NAME", name));
        let workloads: Vec<_> = workloads(&self.east).map(Arc::new).collect();
        let [east, west] = &mut self.compiled;
        compile_cluster((&self.east, east), (&self.west, west), &[yaml, &details, &ratings], &workloads);
        compile_cluster((&self.west, west), (&self.east, east), &[yaml], &[]);
    }
}

/// Returns a document of `security.istio.io` in `bookinfo`, whose `spec` has these fields.
pub fn security_object(kind: &str, name: &str, spec: &str) -> String {
    let metadata = format!("{{name: {name}, namespace: bookinfo}}");
    format!("\n---\napiVersion: security.istio.io/v1\nkind: {kind}\nmetadata: {metadata}\nspec: {{{spec}}}\n")
}

/// Returns a document with these fields of the mesh configuration.
pub fn mesh_config(fields: &str) -> String {
    format!("\n---\napiVersion: install.istio.io/v1alpha1\nkind: IstioOperator\nspec: {{meshConfig: {{{fields}}}}}\n")
}

/// Returns the first of two free cluster numbers. A socket keeps other tests from them until this process ends.
pub fn claim_numbers() -> u8 {
    let claim = |number: &u8| TcpListener::bind(SocketAddr::from(([127, *number, 0, 1], PORT))).map(std::mem::forget);
    (10..180).step_by(2).find(|number| claim(number).is_ok()).unwrap()
}

/// Connects to a proxy once it listens, also if the proxy then resets the connection at once.
pub async fn connect(to: SocketAddr) -> TcpStream {
    eventually("a proxy listens", || async { connect_once(to).await.map_err(|error| error.to_string()) }).await
}

/// `TcpStream::connect` fails if a reset arrives before its task runs again. This returns that connection as one that has ended.
async fn connect_once(to: SocketAddr) -> std::io::Result<TcpStream> {
    let socket = socket2::Socket::new(socket2::Domain::for_address(to), socket2::Type::STREAM, None)?;
    socket.set_nonblocking(true)?;
    if let Err(error) = socket.connect(&to.into())
        && error.raw_os_error() != Some(rustix::io::Errno::INPROGRESS.raw_os_error())
    {
        return Err(error);
    }
    let stream = TcpStream::from_std(socket.into())?;
    stream.writable().await?;
    match stream.take_error()? {
        Some(error) if error.kind() != std::io::ErrorKind::ConnectionReset => Err(error),
        _ => Ok(stream),
    }
}

fn labels(name: &str) -> BTreeMap<String, String> {
    let (app, version) = name.rsplit_once('-').unwrap();
    [("app".into(), app.into()), ("version".into(), version.into())].into()
}

fn workloads(cluster: &Cluster) -> impl Iterator<Item = Workload> {
    WORKLOADS.into_iter().zip(1..).map(|(name, index)| {
        let labels = labels(name);
        let Endpoint { id, identity, address, locality, state, .. } = endpoint(cluster, name, &labels["app"], index);
        Workload {
            id,
            identity,
            labels,
            address,
            locality,
            state,
            weight: 1,
            ports: BTreeMap::new(),
            sidecar: Default::default(),
            captured_ports: None,
            mtls_at_ports: false,
            pod: None,
        }
    })
}

fn roots(cluster: &Cluster) -> Vec<String> {
    cluster.ca.roots().iter().map(|root| STANDARD.encode(root)).collect()
}

fn settings(cluster: &Cluster) -> LocalCluster {
    LocalCluster {
        mesh: mesh(),
        cluster: cluster.name.clone(),
        region: cluster.name.to_string(),
        zones: vec![],
        nodes: BTreeMap::new(),
        gateways: vec![cluster.gateway()],
        advertised_gateways: GatewayAddresses::default(),
        federation_member: None,
        roots: roots(cluster),
        revocation_lists: vec![],
        commit: String::new(),
        mesh_config: Default::default(),
        istio: None,
    }
}

/// Compiles the files of a cluster, and decides that each service prefers it to the other one.
fn compile_cluster(
    (cluster, compiled): (&Cluster, &mut Compiled),
    (other, published): (&Cluster, &Compiled),
    texts: &[&str],
    workloads: &[Arc<Workload>],
) {
    let files = texts.iter().enumerate().map(|(index, text)| {
        let name = format!("{index}.yaml");
        let objects = parse_documents(&name, text).into_iter().map(|object| Arc::new(object.unwrap())).collect();
        (name, Arc::new(objects))
    });
    let (trust_domain, roots, health) = (other.ca.trust_domain().clone(), roots(other), ClusterHealth::Healthy);
    let contents = Arc::new(published.contents.values().cloned().collect());
    let remote = RemoteInput { trust_domain, roots, contents, share: 1.0, health, rtt_us: 1000, stale: false };
    *compiled = compile::compile(&Inputs {
        local_cluster: &settings(cluster),
        files: &Arc::new(files.collect()),
        workloads: &workloads.iter().cloned().collect(),
        remote_clusters: &[(other.name.clone(), remote)].into(),
        address_indexes: &compiled.address_indexes,
        now_ms: 0,
        operators: &[],
        first_seen_ms: &BTreeMap::new(),
        exports_first_seen_ms: &BTreeMap::new(),
        pins: &BTreeMap::new(),
    });
    for service in compiled.failover.keys().cloned() {
        let tiers = vec![tier(cluster, 1.0, None), tier(other, 1.0, None)];
        let decision = Resource::Failover(Failover { service, tiers, when_nothing_healthy: None });
        compiled.resources.insert(decision.key().into(), Arc::new(decision));
    }
}
