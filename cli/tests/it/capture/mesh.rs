//! Starts sidecars as processes in their pods, with the environment and files that injection gives them. A certificate
//! authority on the node enrols them. There is no control: they read their configuration from disk, as after a restart.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    net::{IpAddr, SocketAddr},
    os::unix::fs::{PermissionsExt, chown},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::Duration,
};

use base64::{Engine, engine::general_purpose::STANDARD};
use isthmus_ca::{
    Ca, Settings,
    enrol::{EnrolmentRequest, mint},
};
use isthmus_localmesh::wan::namespace::run_in_namespace;
use isthmus_mesh::{
    model::{Endpoint, EndpointState, Endpoints, Mesh as MeshResource, Resource, Service, TrafficPolicy, TrustBundles},
    name::{Locality, MeshDomain, ServiceName, SpiffeId, TrustDomain},
    statement::{Consumers, Port, Protocol},
};
use isthmus_runtime::{
    drain::Drain,
    grpc,
    tls::{self, AllowedPeers, ClientAuth},
};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use tempfile::TempDir;

use crate::capture::network::{Pod, TestNetwork, eventually};

/// The certificate authority of a cluster, and the files of its sidecars.
pub struct Mesh {
    cluster: &'static str,
    /// The address of the certificate authority on the node, which sidecars use as control's.
    control: String,
    ca: Ca,
    dir: TempDir,
    drain: Drain,
    runtime: tokio::runtime::Runtime,
}

impl Mesh {
    pub fn new(network: &TestNetwork) -> Self {
        Self::for_cluster(network, "east", 15012)
    }

    /// Creates a cluster with this name. Its certificate authority listens on this port of the node.
    pub fn for_cluster(network: &TestNetwork, name: &'static str, port: u16) -> Self {
        let address = format!("10.71.0.1:{port}");
        let (dir, domain) = (tempfile::tempdir().unwrap(), "mesh.test".parse::<MeshDomain>().unwrap());
        fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o755)).unwrap();
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let (drain, inside_runtime) = (Drain::new(), runtime.enter());
        let cluster = name.parse().unwrap();
        let ca = Ca::open_or_create(&dir.path().join("ca"), &domain, &cluster, Settings::default()).unwrap();
        let control = SpiffeId::system(ca.trust_domain(), "control").unwrap();
        let identity = ca.local_identity(&control, drain.clone()).unwrap();
        let config = tls::server_config(&identity, AllowedPeers::Any, &[grpc::ALPN], ClientAuth::Optional);
        let listener = run_in_namespace(&network.node.name, || std::net::TcpListener::bind(&address).unwrap()).unwrap();
        listener.set_nonblocking(true).unwrap();
        let listener = tokio::net::TcpListener::from_std(listener).unwrap();
        let routes = tonic::service::Routes::new(isthmus_ca::service(ca.clone(), None));
        runtime.spawn(grpc::serve(listener, config, routes, drain.clone()));
        drop(inside_runtime);
        Self { cluster: name, control: address, ca, dir, drain, runtime }
    }

    /// Its roots, by its trust domain.
    pub fn roots(&self) -> (TrustDomain, Vec<String>) {
        (self.ca.trust_domain().clone(), self.ca.roots().iter().map(|root| STANDARD.encode(root)).collect())
    }

    pub fn identity(&self, account: &str) -> SpiffeId {
        format!("spiffe://{}/ns/bookinfo/sa/{account}", self.ca.trust_domain()).parse().unwrap()
    }

    /// Returns the resources of a service: with its cluster IPs, a clusterset IP made of the index, its ports and its
    /// pods (service account and address).
    pub fn service(
        &self,
        name: &str,
        index: u16,
        addresses: &[&str],
        ports: &[ServicePort],
        pods: &[(&str, &str)],
    ) -> ServiceResources {
        let name = ServiceName::new("bookinfo", name).unwrap();
        let [high, low] = index.to_be_bytes();
        let to_port = |port: &ServicePort| Port { name: port.0.into(), port: port.1, protocol: port.3 };
        let service = Service {
            name: name.clone(),
            global: false,
            clusterset: true,
            address_index: Some(index),
            clusterset_ip: Some([242, 240, high, low].into()),
            cluster_ips: addresses.iter().map(|address| address.parse::<IpAddr>().unwrap()).collect(),
            ports: ports.iter().map(to_port).collect(),
            exported: Some(Consumers::All),
            routes: vec![],
            stream_routes: vec![],
            added_ports: vec![],
            grpc_web_ports: vec![],
            subsets: BTreeMap::new(),
            policy: TrafficPolicy::default(),
        };
        let endpoint = |(account, address): &(&str, &str)| Endpoint {
            id: format!("{account}-1").parse().unwrap(),
            address: SocketAddr::new(address.parse().unwrap(), 15006),
            locality: Locality { region: "east".into(), zone: "a".into() },
            labels: BTreeMap::new(),
            identity: self.identity(account),
            weight: 1,
            state: EndpointState::Ready,
            targets: ports.iter().map(|port| (port.1, port.2)).collect(),
            reach: Default::default(),
        };
        let local = pods.iter().map(endpoint).collect();
        vec![
            Resource::Service(service),
            Resource::Endpoints(Endpoints { service: name, local, remote: BTreeMap::new() }),
        ]
    }

    /// Starts the sidecar of a pod as this user and group, configured with these services, and waits until it is ready.
    pub fn start_sidecar(
        &self,
        user: (u32, u32),
        pod: &Pod,
        name: &str,
        address: &str,
        resources: &[ServiceResources],
        environment: &[(&str, &str)],
    ) -> Sidecar {
        let directory = self.dir.path().join(name);
        self.write_pod_files(&directory, name, resources, user);
        let program = Path::new(env!("CARGO_BIN_EXE_isthmus")).parent().unwrap();
        let script = format!(
            "mkdir /mnt/bin; mount --bind {} /mnt/bin; mount -t tmpfs none /var/lib; mkdir /var/lib/isthmus\n\
             mount --bind {directory}/state /var/lib/isthmus; mount -t tmpfs none /run\n\
             mkdir -p /var/run/secrets/isthmus /var/run/isthmus/roots /var/run/isthmus/pod\n\
             cp {directory}/token /var/run/secrets/isthmus; cp {directory}/roots.pem /var/run/isthmus/roots\n\
             cp {directory}/labels /var/run/isthmus/pod",
            program.display(),
            directory = directory.display()
        );
        let access_log = directory.join("log");
        let mut command = pod.command_after_script(user, &script, &["/mnt/bin/isthmus", "proxy", "--pod"]);
        self.set_environment(&mut command, name, address);
        command.envs(environment.iter().copied()).stdout(File::create(&access_log).unwrap());
        let error_log = directory.join("errors");
        let process = command.stderr(Stdio::from(File::create(&error_log).unwrap())).spawn().unwrap();
        let sidecar = Sidecar { process, access_log, error_log };
        let ready = format!("http://{}/healthz/ready", SocketAddr::new(address.parse().unwrap(), 15021));
        eventually(&format!("the sidecar of {name} is ready"), || {
            pod.get(&ready).map_err(|error| error + &fs::read_to_string(&sidecar.error_log).unwrap_or_default())
        });
        sidecar
    }

    /// Writes the files that injection and the kubelet provide in a pod, and the configuration that its sidecar has
    /// saved.
    fn write_pod_files(&self, directory: &Path, name: &str, resources: &[ServiceResources], user: (u32, u32)) {
        let request = EnrolmentRequest {
            trust_domain: self.ca.trust_domain().clone(),
            namespace: "bookinfo",
            service_account: name,
            workload: &format!("{name}-1"),
            ttl: Duration::from_secs(600),
            control: &self.control,
        };
        let enrolment = mint(&self.dir.path().join("ca"), &request).unwrap();
        let feed = directory.join("state/feed");
        fs::create_dir_all(&feed).unwrap();
        fs::write(directory.join("token"), enrolment.token).unwrap();
        fs::write(directory.join("roots.pem"), enrolment.roots.concat()).unwrap();
        fs::write(directory.join("labels"), format!("app=\"{name}\"\n")).unwrap();
        let trust = TrustBundles { roots: BTreeMap::from([self.roots()]) };
        let domain = "mesh.test".parse().unwrap();
        let cluster = self.cluster.parse().unwrap();
        let mesh = MeshResource { domain, cluster, gateways: vec![], federation_member: None };
        let common = [Resource::TrustBundles(trust), Resource::Mesh(mesh)];
        let resources = common.into_iter().chain(resources.iter().flatten().cloned());
        let resources: BTreeMap<_, _> =
            resources.map(|resource| (resource.key(), json!({ "version": 1, "resource": resource }))).collect();
        let saved = json!({ "version": 1, "body": { "run": "test", "resources": resources } });
        fs::write(feed.join("feed.json"), saved.to_string()).unwrap();
        for path in [directory.join("state"), feed.clone(), feed.join("feed.json")] {
            chown(path, Some(user.0), Some(user.1)).unwrap();
        }
    }

    fn set_environment(&self, command: &mut Command, name: &str, address: &str) {
        let pod = format!("{name}-1");
        let pairs = [
            ("POD_NAME", pod.as_str()),
            ("POD_NAMESPACE", "bookinfo"),
            ("POD_UID", "1"),
            ("POD_IP", address),
            ("SERVICE_ACCOUNT", name),
            ("ISTHMUS_MESH", "mesh.test"),
            ("ISTHMUS_CLUSTER", self.cluster),
            ("ISTHMUS_CONTROL", &self.control),
            ("ISTHMUS_REGION", "east"),
            ("ISTHMUS_ZONE", "a"),
            ("ISTHMUS_TRUST_DOMAIN", self.ca.trust_domain().as_str()),
        ];
        command.env_clear().env("PATH", std::env::var_os("PATH").unwrap()).envs(pairs);
    }
}

impl Drop for Mesh {
    fn drop(&mut self) {
        let _inside_runtime = self.runtime.enter();
        self.drain.trigger().close("the test has ended");
    }
}

/// A port of a service: name, port, target port and protocol.
pub type ServicePort = (&'static str, u16, u16, Protocol);
/// The resources of a service.
pub type ServiceResources = Vec<Resource>;

/// The process of a sidecar. It is killed when this is dropped.
pub struct Sidecar {
    process: Child,
    access_log: PathBuf,
    error_log: PathBuf,
}

impl Sidecar {
    /// Returns its log so far.
    pub fn log(&self) -> String {
        fs::read_to_string(&self.error_log).unwrap()
    }

    /// Returns its access log so far.
    pub fn access_log(&self) -> String {
        fs::read_to_string(&self.access_log).unwrap()
    }

    /// Returns the number of its open files and sockets.
    pub fn open_files(&self) -> usize {
        fs::read_dir(format!("/proc/{}/fd", self.process.id())).unwrap().count()
    }

    /// Sends SIGTERM.
    pub fn terminate(&self) {
        let id = Pid::from_raw(i32::try_from(self.process.id()).unwrap()).unwrap();
        kill_process(id, Signal::TERM).unwrap();
    }

    /// Returns true if it has exited successfully, false if it has failed, and `None` while it runs.
    pub fn exit_success(&mut self) -> Option<bool> {
        self.process.try_wait().unwrap().map(|status| status.success())
    }
}

impl Drop for Sidecar {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
