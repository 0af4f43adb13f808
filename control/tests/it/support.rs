//! Runs control on loopback, with clients of its feed, its admin port and its DNS.

pub mod member;
pub mod secrets;

use hickory_proto::op::{Message, MessageType, OpCode, Query};
use std::{
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    time::Duration,
};

use isthmus_control::config::{Ca, Config};
use isthmus_mesh::{
    name::{ClusterName, Locality, MeshDomain},
    statement::GatewayAddresses,
};
use isthmus_runtime::{
    config::Common,
    drain::{Drain, DrainTrigger},
    enrolment,
    feed::{self, Registration, Reporter, Role, Update, Updates},
    identity::Identity,
};
use tokio::task::JoinHandle;

/// Time limit of everything that a test waits for, also on a busy machine.
pub const LIMIT: Duration = Duration::from_secs(60);

/// The directory and the addresses (127.`net`.x.1) of one cluster.
pub struct TestCluster {
    pub folder: tempfile::TempDir,
    net: u8,
}

/// A running control.
pub struct Running {
    trigger: DrainTrigger,
    task: JoinHandle<Result<(), isthmus_control::error::Error>>,
}

impl Running {
    pub async fn stop(self) {
        self.trigger.drain("the test ends");
        self.task.await.unwrap().unwrap();
    }
}

impl TestCluster {
    pub fn new(net: u8) -> Self {
        let cluster = Self { folder: tempfile::tempdir().unwrap(), net };
        std::fs::create_dir_all(cluster.path("config")).unwrap();
        cluster
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    pub fn at(&self, host: u8) -> IpAddr {
        IpAddr::from([127, self.net, host, 1])
    }

    pub fn control(&self) -> SocketAddr {
        SocketAddr::new(self.at(1), 15012)
    }

    pub fn member(&self) -> SocketAddr {
        SocketAddr::new(self.at(2), 15050)
    }

    pub fn write(&self, file: &str, text: &str) {
        let new_file = self.path("config").join(format!(".{file}.new"));
        std::fs::write(&new_file, text).unwrap();
        std::fs::rename(&new_file, self.path("config").join(file)).unwrap();
    }

    pub fn common(&self, name: &str, host: u8) -> Common {
        Common {
            mesh: mesh(),
            cluster: east(),
            locality: Locality { region: "us-east".into(), zone: "us-east-a".into() },
            name: name.into(),
            address: self.at(host),
            state_dir: self.path(&format!("state-{name}")),
            enrolment: Some(self.path(&format!("enrolment-{name}.json")).into()),
            admin: None,
            log: None,
        }
    }

    pub fn config(&self) -> Config {
        Config {
            dashboard: Default::default(),
            common: self.common("control", 1),
            config_dir: Some(self.path("config")),
            kubernetes: None,
            federation_key: Some(self.path("federation.key")),
            member: self.member().into(),
            gateways: vec![SocketAddr::new(self.at(3), 15444).into()],
            advertise_gateways: GatewayAddresses::udp_and_tcp(vec![format!("{}:15443", self.at(3))]),
            dns_for: Some(self.at(11)),
            mesh_config: Default::default(),
            zones: vec!["us-east-a".into(), "us-east-b".into()],
            injection: None,
            webhook_port: None,
            istio: None,
            ca: Ca::default(),
        }
    }

    pub fn start(&self) -> Running {
        self.start_with(self.config())
    }

    pub fn start_with(&self, config: Config) -> Running {
        let (trigger, drain) = Drain::pair();
        let task = tokio::spawn(async move {
            let ended = isthmus_control::start(config, Default::default(), drain).await;
            if let Err(error) = &ended {
                eprintln!("control ended: {error}: {:?}", std::error::Error::source(error));
            }
            ended
        });
        Running { trigger, task }
    }

    /// Enrols a workload or a component with an enrolment file.
    pub async fn identity(&self, namespace: &str, account: &str, name: &str) -> Identity {
        self.enrol_with((namespace, account, name), |_| ()).await
    }

    /// Enrols like [`TestCluster::identity`], after a change of the enrolment file.
    pub async fn enrol_with(
        &self,
        (namespace, account, name): (&str, &str, &str),
        change: impl FnOnce(&mut enrolment::Enrolment),
    ) -> Identity {
        let common = self.common(name, 250);
        let request = isthmus_ca::enrol::EnrolmentRequest {
            trust_domain: east().trust_domain(&mesh()),
            namespace,
            service_account: account,
            workload: name,
            ttl: Duration::from_secs(600),
            control: &self.control().to_string(),
        };
        let mut enrolment_file = isthmus_ca::enrol::mint(&self.config().ca_dir(), &request).unwrap();
        change(&mut enrolment_file);
        enrolment_file.write(&self.path(&format!("enrolment-{name}.json"))).unwrap();
        within(enrolment::enrol(&common, &Drain::new())).await.unwrap()
    }

    pub fn subscribe(&self, identity: &Identity, role: Role, name: &str) -> Client {
        let (trigger, drain) = Drain::pair();
        let hello = feed::Hello { role, name: name.into(), node: String::new() };
        let cache = self.path(&format!("cache-{name}"));
        let (updates, reporter) = feed::subscribe(identity, self.control(), hello, cache, drain);
        Client { updates, reporter, trigger, resources: Default::default() }
    }

    /// Returns the rows of a path of the admin port, or none if control does not respond.
    pub async fn rows(&self, path: &str) -> Vec<serde_json::Value> {
        let address = SocketAddr::new(self.at(1), 15000);
        let Ok(text) = get(address, path).await else { return vec![] };
        serde_json::from_str(&text).unwrap_or_default()
    }

    /// Returns the metrics.
    pub async fn metrics(&self) -> String {
        get(SocketAddr::new(self.at(1), 15020), "/metrics").await.unwrap_or_default()
    }
}

/// Returns the body of a response.
pub async fn get(address: SocketAddr, path: &str) -> std::io::Result<String> {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let mut stream = tokio::net::TcpStream::connect(address).await?;
    let request = format!("GET {path} HTTP/1.1\r\nhost: 127.0.0.1\r\nconnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    let mut response = String::new();
    stream.read_to_string(&mut response).await?;
    Ok(response.split_once("\r\n\r\n").map(|(_, body)| body.to_owned()).unwrap_or_default())
}

/// A client of the feed that accepts and remembers all resources.
pub struct Client {
    pub updates: Updates,
    pub reporter: Reporter,
    trigger: DrainTrigger,
    pub resources: std::collections::BTreeMap<String, isthmus_mesh::model::Resource>,
}

impl Client {
    pub fn disconnect(self) {
        self.trigger.drain("the test ends");
        self.trigger.close("the test ends");
    }

    pub async fn next(&mut self) -> Update {
        within(self.updates.next()).await.expect("the feed sends an update")
    }

    /// Applies updates until `is_expected` returns true.
    pub async fn until(&mut self, what: &str, is_expected: impl Fn(&Self) -> bool) {
        let deadline = tokio::time::Instant::now() + LIMIT;
        while !is_expected(self) {
            let update = tokio::time::timeout_at(deadline, self.updates.next()).await;
            let update = update
                .unwrap_or_else(|_| panic!("timed out waiting for {what}; resources: {:#?}", self.resources))
                .unwrap();
            for upsert in update.upserts {
                self.resources.insert(upsert.key.to_string(), upsert.resource);
            }
            for key in update.removals {
                self.resources.remove(&key);
            }
            update.ack.accept();
        }
    }
}

pub fn registration(workload: &str, namespace: &str, app: &str, inbound: &str) -> Registration {
    Registration {
        workload: workload.into(),
        namespace: namespace.into(),
        labels: [("app".to_owned(), app.to_owned())].into(),
        inbound: inbound.into(),
        region: "us-east".into(),
        zone: "us-east-a".into(),
        state: "ready".into(),
        weight: 1,
        captured_ports: None,
    }
}

pub fn mesh() -> MeshDomain {
    "mesh.test".parse().unwrap()
}

pub fn east() -> ClusterName {
    "us-east".parse().unwrap()
}

pub async fn within<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(LIMIT, future).await.expect("timed out")
}

/// Polls until a condition holds.
pub async fn until<F: Future<Output = bool>>(what: &str, mut holds: impl FnMut() -> F) {
    let deadline = tokio::time::Instant::now() + LIMIT;
    while !holds().await {
        assert!(tokio::time::Instant::now() < deadline, "timed out waiting for {what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Queries a DNS server over UDP and TCP. Both responses must be equal, unless the answer changed in between.
pub async fn dns(server: SocketAddr, name: &str, kind: hickory_proto::rr::RecordType) -> Message {
    let mut query = Message::new(7, MessageType::Query, OpCode::Query);
    query.add_query(Query::query(name.parse().unwrap(), kind));
    let bytes = query.to_vec().unwrap();
    loop {
        let before = dns_by_udp(server, &bytes).await;
        let tcp_response = dns_by_tcp(server, &bytes).await;
        if dns_by_udp(server, &bytes).await == before {
            assert_eq!(tcp_response, before);
            return tcp_response;
        }
    }
}

async fn dns_by_udp(server: SocketAddr, question: &[u8]) -> Message {
    let socket = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
    socket.send_to(question, server).await.unwrap();
    let mut buffer = vec![0; 4096];
    let length = within(socket.recv(&mut buffer)).await.unwrap();
    Message::from_vec(&buffer[..length]).unwrap()
}

async fn dns_by_tcp(server: SocketAddr, question: &[u8]) -> Message {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let mut stream = tokio::net::TcpStream::connect(server).await.unwrap();
    stream.write_u16(u16::try_from(question.len()).unwrap()).await.unwrap();
    stream.write_all(question).await.unwrap();
    let length = within(stream.read_u16()).await.unwrap();
    let mut buffer = vec![0; usize::from(length)];
    within(stream.read_exact(&mut buffer)).await.unwrap();
    Message::from_vec(&buffer).unwrap()
}
