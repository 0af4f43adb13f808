//! A node proxy with a fake agent, whose sockets are those of loopback. The proxy and its pods start from their disks.

use std::{
    net::{SocketAddr, TcpListener},
    os::fd::{AsFd, OwnedFd},
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use isthmus_mesh::{
    model::{
        CapturedPorts, NodePod, Resource,
        node_pod::{AmbientPod, Mode},
    },
    ports,
};
use isthmus_proxy::{AccessLog, Format, node};
use isthmus_runtime::{
    config::Common,
    drain::Drain,
    enrolment::{self, Enrolment, EnrolmentSource, PodEnrolment},
    packet_socket::{self, Connection},
};
use isthmus_wire::node::{Add, AgentMessage, Listener, ProxyMessage, Sockets, agent_message, proxy_message::Message};
use socket2::{Domain, Socket, Type};
use tokio::{sync::mpsc, task::JoinHandle};

use crate::support::{Cluster, TIMEOUT, http};

/// A pod. Its name is also its UID and its service account.
pub struct Pod {
    pub namespace: &'static str,
    pub name: &'static str,
    pub listener: TcpListener,
}

impl Pod {
    pub fn new(cluster: &Cluster, namespace: &'static str, name: &'static str, index: u8) -> Self {
        let listener = TcpListener::bind((cluster.addresses.workload(index), ports::INBOUND)).unwrap();
        listener.set_nonblocking(true).unwrap();
        Self { namespace, name, listener }
    }

    pub fn port(&self, port: u16) -> SocketAddr {
        SocketAddr::new(self.listener.local_addr().unwrap().ip(), port)
    }

    pub fn resource(&self, captured_ports: Option<CapturedPorts>) -> Resource {
        let ambient = AmbientPod { service_account: self.name.into(), captured_ports, ..AmbientPod::default() };
        Resource::NodePod(Box::new(NodePod {
            node: "n1".into(),
            uid: self.name.into(),
            namespace: self.namespace.into(),
            name: self.name.into(),
            gate: Default::default(),
            mode: Mode::Ambient(Box::new(ambient)),
        }))
    }
}

/// One generation of the proxy, and the agent's end of its link.
pub struct Generation {
    pub drain: Drain,
    pub process: JoinHandle<()>,
    /// The requests for sockets that the agent has answered.
    pub socket_requests: Arc<AtomicUsize>,
    admin: SocketAddr,
    socket: PathBuf,
    link: Option<Link>,
}

struct Link {
    connection: Arc<Connection>,
    messages: mpsc::UnboundedReceiver<(Message, Vec<OwnedFd>)>,
    reader: JoinHandle<()>,
}

impl Generation {
    /// Starts a proxy at the workload address with this index, and serves the pods. Their ids count from 1.
    pub async fn start(cluster: &Cluster, index: u8, pods: &[&Pod], mut resources: Vec<Resource>) -> Self {
        let trust: Vec<_> = resources.iter().filter(|one| matches!(one, Resource::TrustBundles(_))).cloned().collect();
        resources.extend(pods.iter().map(|pod| pod.resource(None)));
        let own = cluster.sidecar_config(&format!("node-{index}"), "isthmus-system/node", index, resources);
        std::fs::create_dir(own.common.state_dir.join("pods")).unwrap();
        for pod in pods {
            let account = format!("{}/{}", pod.namespace, pod.name);
            let saved = cluster.sidecar_config(&format!("{}-{index}", pod.name), &account, index, trust.clone()).common;
            save_identity(&saved).await;
            std::fs::rename(&saved.state_dir, own.common.state_dir.join("pods").join(pod.name)).unwrap();
        }
        let mut common = own.common;
        save_identity(&common).await;
        common.enrolment = Some(enrolment_of_pod(&common));
        common.admin = Some(serde_json::from_value(serde_json::json!({"commands": "tcp"})).unwrap());
        let socket = common.state_dir.join("agent.sock");
        let admin = SocketAddr::new(common.address, ports::NODE_PROXY_ADMIN);
        let config = node::Config {
            common,
            control: own.control,
            node: "n1".into(),
            agent_socket: socket.clone(),
            // All pods share one thread.
            workers: 1.try_into().ok(),
            access_log: AccessLog { format: Format::Off, path: None },
        };
        let drain = Drain::new();
        let serving = node::serve(config, drain.clone());
        let process = tokio::spawn(async { serving.await.unwrap() });
        let mut generation = Self { drain, process, socket_requests: Arc::default(), admin, socket, link: None };
        generation.restart_agent().await;
        assert!(matches!(generation.next().await.0, Message::Synced(_)));
        for (id, pod) in (1..).zip(pods) {
            generation.add(id, pod).await;
        }
        generation
    }

    /// Ends the link, and waits until the proxy has connected again.
    pub async fn restart_agent(&mut self) {
        let listener = packet_socket::Listener::bind(&self.socket).unwrap();
        if let Some(old) = self.link.take() {
            old.reader.abort();
        }
        let connection = Arc::new(tokio::time::timeout(TIMEOUT, listener.accept()).await.unwrap().unwrap());
        let (sender, messages) = mpsc::unbounded_channel();
        let reader = tokio::spawn(read(Arc::clone(&connection), sender, Arc::clone(&self.socket_requests)));
        self.link = Some(Link { connection, messages, reader });
    }

    async fn add(&mut self, id: u64, pod: &Pod) {
        let address = pod.port(0).ip().to_string();
        let add =
            Add { id, pod_uid: pod.name.into(), address, listeners: vec![Listener::Inbound.into()], ..Add::default() };
        let message = AgentMessage { message: Some(agent_message::Message::Add(add)) };
        self.link.as_ref().unwrap().connection.send(&message, &[pod.listener.as_fd()]).await.unwrap();
        let (answer, _) = self.next().await;
        assert!(matches!(answer, Message::Serving(instance) if instance.id == id), "{answer:?}");
    }

    pub async fn send(&self, message: agent_message::Message) {
        self.link.as_ref().unwrap().connection.send(&AgentMessage { message: Some(message) }, &[]).await.unwrap();
    }

    /// Returns the next message that is no request for sockets.
    pub async fn next(&mut self) -> (Message, Vec<OwnedFd>) {
        tokio::time::timeout(TIMEOUT, self.link.as_mut().unwrap().messages.recv()).await.unwrap().unwrap()
    }

    /// Returns the body of a route of the admin port.
    pub async fn get(&self, target: &str) -> String {
        http::ok(self.admin, target).await.unwrap()
    }
}

impl Drop for Generation {
    fn drop(&mut self) {
        self.drain.trigger().close("the test is over");
    }
}

async fn save_identity(common: &Common) {
    let renewal = Drain::new();
    enrolment::enrol(common, &renewal).await.unwrap();
    renewal.trigger().close("the node proxy takes over");
}

/// Returns the files that Kubernetes would mount. The token of a host would name one identity, and no other is loaded with it.
fn enrolment_of_pod(common: &Common) -> EnrolmentSource {
    let Enrolment { trust_domain, roots, control, .. } = common.enrolment.as_ref().unwrap().read().unwrap();
    let service_account_token = common.state_dir.join("token");
    let roots_file = common.state_dir.join("mounted-roots.pem");
    std::fs::write(&service_account_token, "a.b.c").unwrap();
    std::fs::write(&roots_file, roots.concat()).unwrap();
    EnrolmentSource::Pod(PodEnrolment { service_account_token, roots: roots_file, trust_domain, control })
}

async fn read(
    connection: Arc<Connection>,
    messages: mpsc::UnboundedSender<(Message, Vec<OwnedFd>)>,
    socket_requests: Arc<AtomicUsize>,
) {
    while let Ok(Some((ProxyMessage { message: Some(message) }, descriptors))) = connection.receive().await {
        let Message::SocketRequest(request) = message else {
            let _ = messages.send((message, descriptors));
            continue;
        };
        socket_requests.fetch_add(1, Ordering::Relaxed);
        let new_socket = |_| Socket::new(Domain::IPV4, Type::STREAM.nonblocking(), None).unwrap();
        let sockets: Vec<_> = (0..request.count).map(new_socket).collect();
        let descriptors: Vec<_> = sockets.iter().map(AsFd::as_fd).collect();
        let answer = agent_message::Message::Sockets(Sockets { request: request.request, error: String::new() });
        let _ = connection.send(&AgentMessage { message: Some(answer) }, &descriptors).await;
    }
}
