//! One proxy serves several pods, each as its own sidecar would, and hands them over without cutting a connection.

mod agent;
mod labels;

use std::{net::SocketAddr, sync::atomic::Ordering};

use isthmus_mesh::{
    model::{
        CapturedPorts, Resource,
        filter::{Action, Direction, Filter, Filters, Level, Placement, Script},
        security::{Security, Target, Targeted, authorization::AuthorizationPolicy},
    },
    ports::EXPLICIT_PROXY,
    statement::{Port, Protocol},
};
use isthmus_wire::node::{
    Instance,
    agent_message::Message::{Remove, Retire, Withdraw},
    held::Phase,
    proxy_message::Message,
};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::TcpStream,
};

use self::agent::{Generation, Pod};
use crate::support::{
    Cluster, PORT, Sidecar, TIMEOUT, echo, endpoint, eventually, http, metric, resources,
    yaml::{TCP_PORT, claim_numbers, connect},
};

const DETAILS: &str = "details.bookinfo.svc.clusterset.local";

/// The ambient pods `details` and `cart`, in two namespaces, and a caller with a sidecar.
struct Mesh {
    cluster: Cluster,
    details: Pod,
    cart: Pod,
    caller: Sidecar,
    resources: Vec<Resource>,
}

impl Mesh {
    async fn start() -> Self {
        let cluster = Cluster::new("east", claim_numbers());
        let details = Pod::new(&cluster, "bookinfo", "details", 1);
        let cart = Pod::new(&cluster, "shop", "cart", 2);
        http::application(details.port(PORT), "details").await;
        echo::serve_tcp(details.port(TCP_PORT), "details").await;
        let mut served = endpoint(&cluster, "details.bookinfo", "details", 1);
        served.targets.insert(TCP_PORT, TCP_PORT);
        let mut resources = resources(&cluster, &[], vec![served], vec![]);
        for resource in &mut resources {
            if let Resource::Service(service) = resource {
                service.ports.push(Port { name: "tcp".into(), port: TCP_PORT, protocol: Protocol::Tcp });
            }
        }
        let caller = cluster.sidecar("curl", "curl", 3, resources.clone());
        Self { cluster, details, cart, caller, resources }
    }

    async fn generation(&self, index: u8) -> Generation {
        Generation::start(&self.cluster, index, &[&self.details, &self.cart], self.resources.clone()).await
    }

    async fn until_all_have_streams(&self) {
        eventually("the caller, the node and both pods have streams", || async {
            let streams = self.cluster.fake_control.streams();
            (streams >= 4).then_some(()).ok_or_else(|| streams.to_string())
        })
        .await;
    }

    fn explicit_proxy(&self) -> SocketAddr {
        self.caller.port(EXPLICIT_PROXY)
    }

    /// Sends a request to `details` that no proxy would send twice.
    async fn post(&self) {
        let (status, _) =
            http::request("POST", self.explicit_proxy(), &format!("http://{DETAILS}:{PORT}/")).await.unwrap();
        assert!(status.contains(" 200"), "{status}");
    }

    /// Opens a TCP connection to `details`.
    async fn open_stream(&self) -> Stream {
        let mut stream = Stream(BufReader::new(connect(self.explicit_proxy()).await));
        let head = format!("CONNECT {DETAILS}:{TCP_PORT} HTTP/1.1\r\nHost: {DETAILS}\r\n\r\n");
        stream.0.write_all(head.as_bytes()).await.unwrap();
        while stream.line().await.expect("the application greets") != "details\n" {}
        stream
    }
}

struct Stream(BufReader<TcpStream>);

impl Stream {
    async fn line(&mut self) -> Option<String> {
        let mut line = String::new();
        let read = tokio::time::timeout(TIMEOUT, self.0.read_line(&mut line)).await.unwrap();
        read.is_ok_and(|bytes| bytes > 0).then_some(line)
    }

    async fn echoes(&mut self) -> bool {
        self.0.write_all(b"word\n").await.is_ok() && self.line().await.as_deref() == Some("word\n")
    }
}

fn deny_all(namespace: &str) -> Resource {
    let denial = Targeted { targets: vec![Target::default()], policy: AuthorizationPolicy::deny_all(namespace, "all") };
    let security = Security { namespace: Some(namespace.into()), authorization: vec![denial], ..Security::default() };
    Resource::Security(security.into())
}

#[tokio::test]
async fn each_pod_has_its_own_identity_metrics_and_sockets() {
    let mesh = Mesh::start().await;
    let proxy = mesh.generation(4).await;
    assert_eq!(proxy.socket_requests.load(Ordering::Relaxed), 0, "an idle pod holds no spare socket");

    let hops = proxy.get(&format!("/pods/shop/cart/trace?host={DETAILS}&port={PORT}")).await;
    for identity in ["/ns/shop/sa/cart", "/ns/bookinfo/sa/details"] {
        assert!(hops.contains(identity), "{hops}");
    }
    assert_eq!(proxy.socket_requests.load(Ordering::Relaxed), 2, "one for each pod");

    let has_request = || async {
        let metrics = proxy.get("/metrics").await;
        let line = metrics.lines().find(|line| line.starts_with("istio_requests_total") && line.contains("sa/cart"));
        line.filter(|line| line.contains(r#"served_pod="details.bookinfo""#)).map(drop).ok_or(metrics.clone())
    };
    eventually("the request is counted for the pod that has served it", has_request).await;
    let metrics = proxy.get("/metrics").await;
    assert_eq!(metric(&metrics, "isthmus_node_proxy_pods", "serving"), 2);
    let mut headers: Vec<_> = metrics.lines().filter(|line| line.starts_with("# TYPE")).collect();
    headers.sort_unstable();
    assert!(headers.windows(2).all(|pair| pair[0] != pair[1]), "each metric stands once: {headers:?}");
}

#[tokio::test]
async fn a_pod_that_fails_declines_requests_and_its_neighbour_on_the_node_takes_them() {
    let cluster = Cluster::new("east", claim_numbers());
    let pods = [Pod::new(&cluster, "bookinfo", "broken", 1), Pod::new(&cluster, "bookinfo", "sound", 2)];
    let applications = echo::Echo::default();
    let mut endpoints = vec![];
    for (pod, index) in pods.iter().zip(1..) {
        applications.serve(pod.port(PORT), pod.name).await;
        endpoints.push(endpoint(&cluster, &format!("{}.bookinfo", pod.name), pod.name, index));
    }
    let resources = resources(&cluster, &[], endpoints, vec![]);
    let caller = cluster.sidecar("curl", "curl", 3, resources.clone());
    let _proxy = Generation::start(&cluster, 4, &pods.each_ref(), resources).await;
    connect(caller.port(EXPLICIT_PROXY)).await;
    let authority = format!("{DETAILS}:{PORT}");
    let client = echo::Client { to: caller.port(EXPLICIT_PROXY), authority, speaks: echo::Speaks::Http2 };

    // A 429 ejects no endpoint, so only declines can move these requests.
    eventually("twenty requests in a row succeed", || async {
        for _ in 0..20 {
            let reply = client.send("POST", "/", &[("x-status-broken", "429")], "order").await;
            if reply.status != 200 {
                return Err(format!("{reply:?}"));
            }
        }
        Ok(())
    })
    .await;
    eventually("the declines are counted", || async {
        let metrics = caller.metrics().await;
        (metric(&metrics, "isthmus_declined_requests_total", "reason=\"failing\"") > 0).then_some(()).ok_or(metrics)
    })
    .await;
}

/// Returns a script that answers all inbound requests with 418.
fn script(namespace: Option<&str>) -> Resource {
    let source = "function envoy_on_request(handle) handle:respond({[':status'] = 418}) end";
    let script = Script {
        name: "a".into(),
        placement: Placement::Last,
        source: Some(source.into()),
        named_sources: [].into(),
        limits: Default::default(),
    };
    let filter = Filter {
        origin: "a".into(),
        labels: [].into(),
        directions: vec![Direction::Inbound],
        level: Level::Listener,
        conditions: vec![],
        action: Action::Script(script.into()),
        is_fallback: false,
    };
    Resource::Filters(Filters::new(namespace.map(Into::into), vec![filter]))
}

#[tokio::test]
async fn only_the_scripts_of_a_root_namespace_run_beside_the_keys_of_other_pods() {
    let mesh = Mesh::start().await;
    let _proxy = mesh.generation(4).await;
    let control = &mesh.cluster.fake_control;
    mesh.until_all_have_streams().await;

    control.apply(&[&script(Some("bookinfo"))], vec![]).await;
    mesh.post().await;

    control.apply(&[&script(None)], vec![]).await;
    let (status, _) = http::get(mesh.explicit_proxy(), &format!("http://{DETAILS}:{PORT}/")).await.unwrap();
    assert!(status.contains(" 418"), "{status}");
}

#[tokio::test]
async fn a_policy_ends_the_connections_of_its_pod_and_not_those_of_a_neighbour() {
    let mesh = Mesh::start().await;
    let _proxy = mesh.generation(4).await;
    let control = &mesh.cluster.fake_control;
    mesh.until_all_have_streams().await;
    let mut stream = mesh.open_stream().await;

    control.apply(&[&deny_all("shop")], vec![]).await;
    mesh.post().await;
    assert!(stream.echoes().await);

    control.apply(&[&deny_all("bookinfo")], vec![]).await;
    assert_eq!(stream.line().await, None);
}

#[tokio::test]
async fn a_pod_registers_again_when_its_captured_ports_change_and_when_it_leaves() {
    let mesh = Mesh::start().await;
    let proxy = mesh.generation(4).await;
    let control = &mesh.cluster.fake_control;
    let registers = async |state: &str, ports: Option<Vec<u32>>| {
        eventually("the pod registers", || async {
            let last = control.registration("cart.shop").ok_or("it has not")?;
            let is_wanted = last.state == state && last.captured_ports.clone().map(|all| all.ports) == ports;
            is_wanted.then_some(()).ok_or(format!("{last:?}"))
        })
        .await;
    };
    registers("ready", None).await;
    mesh.until_all_have_streams().await;

    control.send_update(&mesh.cart.resource(Some(CapturedPorts::AllExcept([8080].into()))));
    registers("ready", Some(vec![8080])).await;

    proxy.send(Withdraw(Instance { id: 2 })).await;
    registers("removed", None).await;
}

#[tokio::test]
async fn the_next_generation_takes_new_connections_and_the_old_one_ends_with_its_last() {
    let mesh = Mesh::start().await;
    let mut old = mesh.generation(4).await;
    let mut old_stream = mesh.open_stream().await;
    mesh.post().await;

    let new = mesh.generation(5).await;
    old.drain.trigger().drain("SIGTERM");
    for id in [1, 2] {
        old.send(Retire(Instance { id })).await;
    }
    assert_eq!(old.next().await.0, Message::Idle(Instance { id: 2 }), "cart has no connection");
    // The caller's pooled connections move to the new generation with their next requests.
    eventually("the old generation has only the stream left", || async {
        mesh.post().await;
        let pods = old.get("/pods").await;
        pods.contains(r#""phase":"retired","connections":1,"#).then_some(()).ok_or(pods)
    })
    .await;
    let mut new_stream = mesh.open_stream().await;
    assert!(old_stream.echoes().await && !old.process.is_finished());

    drop(old_stream);
    tokio::time::timeout(TIMEOUT, &mut old.process).await.unwrap().unwrap();
    assert!(new_stream.echoes().await);
    mesh.post().await;
    drop(new);
}

#[tokio::test]
async fn a_restarted_agent_gets_the_listeners_back_and_can_remove_a_pod() {
    let mesh = Mesh::start().await;
    let mut proxy = mesh.generation(4).await;
    let mut stream = mesh.open_stream().await;

    proxy.restart_agent().await;
    for pod in [&mesh.details, &mesh.cart] {
        let (Message::Held(held), mut descriptors) = proxy.next().await else { panic!("{} is not held", pod.name) };
        assert_eq!(held.phase(), Phase::Serving);
        let listener = std::net::TcpListener::from(descriptors.remove(0));
        assert_eq!(listener.local_addr().unwrap(), pod.listener.local_addr().unwrap());
    }
    assert!(matches!(proxy.next().await.0, Message::Synced(_)));
    assert!(stream.echoes().await);

    proxy.send(Remove(Instance { id: 1 })).await;
    assert_eq!(stream.line().await, None);
}
