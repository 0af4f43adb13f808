//! A silent tunnel: which requests wait on it, which leave it, and which are hedged.

use std::net::SocketAddr;

use isthmus_mesh::service_address;
use isthmus_wire::tunnel::path_update::State;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    task::JoinHandle,
};

use crate::{
    gateways::URL,
    support::{
        Cluster, PORT, Sidecar, TIMEOUT, endpoint, eventually, failover_decision,
        gateway::Gateway,
        group,
        http::{self, Gate},
        metric, resources, tier,
    },
};

type Pending = JoinHandle<Result<(String, String), String>>;

/// A client and a gateway in east, and an endpoint of `details` in west and in north. Responses wait at gates.
struct TestMesh {
    client: Sidecar,
    gateway: Gateway,
    west: Gate,
    north: Gate,
    _servers: Vec<Sidecar>,
    clusters: [Cluster; 3],
}

impl TestMesh {
    /// West is preferred. North is the next priority if it has a share, and is excluded otherwise.
    async fn new(index: u8, share_of_north: Option<f64>) -> Self {
        Self::start(index, share_of_north, &["west", "north"]).await
    }

    /// The gateway accepts streams only to the clusters in `reachable`.
    async fn start(index: u8, share_of_north: Option<f64>, reachable: &[&str]) -> Self {
        let east = Cluster::new("east", 156).with_gateway_at(index);
        let [west, north] = [Cluster::new("west", 157), Cluster::new("north", 158)];
        let gates = [Gate::open(), Gate::open()];
        let mut servers = vec![];
        let mut remote_endpoints = vec![];
        for (cluster, name, gate) in [(&west, "west", &gates[0]), (&north, "north", &gates[1])] {
            let server = endpoint(cluster, name, "details", index);
            let inbound = server.address;
            let sidecar = cluster.sidecar(name, "details", index, resources(cluster, &[&east], vec![server], vec![]));
            gate.application(sidecar.port(PORT), name).await;
            eventually("the remote sidecar listens", || connect(inbound)).await;
            remote_endpoints.push((name, Vec::from_iter(reachable.contains(&name).then_some((name, inbound)))));
            servers.push(sidecar);
        }
        let gateway = Gateway::start(east.gateway(), remote_endpoints).await;
        let groups = [&west, &north].map(|cluster| (cluster, group(cluster, "details", 1)));
        let mut resources = resources(&east, &[&west, &north], vec![], groups.into());
        let fallback = share_of_north.map(|share| tier(&north, share, None));
        resources.push(failover_decision(std::iter::once(tier(&west, 1.0, None)).chain(fallback).collect(), None));
        let client = east.sidecar("curl", "curl", index, resources);
        let [west_gate, north_gate] = gates;
        let clusters = [east, west, north];
        let mesh = Self { client, gateway, west: west_gate, north: north_gate, _servers: servers, clusters };
        eventually("the client has subscribed", || async {
            mesh.gateway.has_subscriber().then_some(()).ok_or("not yet".to_owned())
        })
        .await;
        mesh.wait_until_served_by("west").await;
        mesh
    }

    fn send(&self, method: &'static str) -> Pending {
        tokio::spawn(http::request(method, self.client.port(15080), URL))
    }

    /// Sends a request, and returns when the application in west holds its response back.
    async fn hold_in_west(&self, method: &'static str) -> Pending {
        self.west.set(false);
        let before = self.west.count();
        let request = self.send(method);
        self.west.wait_for(before + 1).await;
        request
    }

    /// Sends unsafe requests, which no hedge can answer, until they go to this cluster.
    async fn wait_until_served_by(&self, cluster: &str) {
        eventually(cluster, || async {
            let (_, body) = self.send("POST").await.unwrap()?;
            if body == cluster { Ok(()) } else { Err(body) }
        })
        .await;
    }

    async fn hedges(&self, result: &str) -> u64 {
        metric(&self.client.metrics().await, "isthmus_proxy_hedges_total", &format!("result=\"{result}\""))
    }

    /// Opens a connection that the client's sidecar passes on as TCP.
    async fn open_tcp(&self) -> TcpStream {
        let address = SocketAddr::new(service_address::on_workload(self.client.address, 16).unwrap().into(), PORT);
        eventually("the address of the service", || connect(address)).await
    }

    fn set_west(&self, path: State, tunnel: State) {
        self.gateway.send_update("west", "", path);
        self.gateway.send_update("west", "first", tunnel);
    }
}

async fn connect(address: SocketAddr) -> Result<TcpStream, String> {
    TcpStream::connect(address).await.map_err(|error| error.to_string())
}

/// Returns the cluster that answered.
async fn answer(request: Pending) -> String {
    let (status, body) = request.await.unwrap().unwrap();
    assert!(status.contains(" 200"), "{status}: {body}");
    body
}

/// Sends bytes that are not HTTP, and returns the cluster that answered.
async fn exchange(tcp: &mut TcpStream) -> String {
    tcp.write_all(b"\x00\x01\r\n\r\n").await.unwrap();
    let mut buffer = [0; 256];
    let read = tokio::time::timeout(TIMEOUT, tcp.read(&mut buffer)).await.unwrap().unwrap();
    String::from_utf8_lossy(&buffer[..read]).rsplit('\n').next().unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_safe_requests_on_an_overdue_tunnel_are_hedged() {
    let mesh = TestMesh::new(21, Some(1.0)).await;
    let unsafe_request = mesh.hold_in_west("POST").await;
    let safe_request = mesh.hold_in_west("GET").await;
    let before = mesh.north.count();
    assert_eq!(mesh.hedges("won").await, 0, "a slow application is no reason");
    mesh.gateway.send_overdue("west", "first");
    assert_eq!(answer(safe_request).await, "north");
    mesh.west.set(true);
    assert_eq!(answer(unsafe_request).await, "west");
    assert_eq!(mesh.north.count(), before + 1);
    assert_eq!(mesh.hedges("won").await, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_first_attempt_wins_if_it_is_answered_before_its_hedge() {
    let mesh = TestMesh::new(22, Some(1.0)).await;
    let request = mesh.hold_in_west("GET").await;
    let before = mesh.north.count();
    mesh.north.set(false);
    mesh.gateway.send_overdue("west", "first");
    mesh.north.wait_for(before + 1).await;
    mesh.west.set(true);
    assert_eq!(answer(request).await, "west");
    assert_eq!(mesh.hedges("lost").await, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hedge_that_fails_leaves_the_request_waiting() {
    let mesh = TestMesh::start(23, Some(1.0), &["west"]).await;
    let request = mesh.hold_in_west("GET").await;
    mesh.gateway.send_overdue("west", "first");
    eventually("the hedge fails", || async { (mesh.hedges("failed").await > 0).then_some(()).ok_or("no".to_owned()) })
        .await;
    mesh.west.set(true);
    assert_eq!(answer(request).await, "west");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_requests_and_connections_avoid_an_overdue_path_until_it_recovers() {
    let mesh = TestMesh::new(24, Some(1.0)).await;
    mesh.gateway.send_overdue("west", "first");
    eventually("a request is diverted", || async {
        answer(mesh.send("POST")).await;
        (mesh.hedges("diverted").await > 0).then_some(()).ok_or("no".to_owned())
    })
    .await;
    assert_eq!(answer(mesh.send("POST")).await, "north");
    // A connection stays with a cluster that a pin or a policy has put first.
    let [east, west, north] = &mesh.clusters;
    for (name, expected) in [("pinned", "west"), ("tier 1", "west"), ("nearest", "north")] {
        let mut first = tier(west, 1.0, None);
        first.name = name.into();
        east.fake_control.apply(&[&failover_decision(vec![first, tier(north, 1.0, None)], None)], vec![]).await;
        assert_eq!(exchange(&mut mesh.open_tcp().await).await, expected, "{name}");
    }
    mesh.gateway.send_update("west", "first", State::Up);
    mesh.wait_until_served_by("west").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_without_a_share_gets_a_hedge_only_from_a_suspect_tunnel() {
    let mesh = TestMesh::new(25, Some(0.0)).await;
    mesh.gateway.send_overdue("west", "first");
    for _ in 0..20 {
        answer(mesh.send("GET")).await;
    }
    assert_eq!(mesh.hedges("won").await + mesh.hedges("lost").await + mesh.hedges("diverted").await, 0);
    let request = mesh.hold_in_west("GET").await;
    mesh.set_west(State::Suspect, State::Suspect);
    assert_eq!(answer(request).await, "north");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_and_connections_to_the_only_cluster_outlive_an_outage() {
    let mesh = TestMesh::new(26, None).await;
    let mut tcp = mesh.open_tcp().await;
    assert_eq!(exchange(&mut tcp).await, "west");
    let requests = [mesh.hold_in_west("GET").await, mesh.hold_in_west("POST").await];
    mesh.gateway.send_overdue("west", "first");
    mesh.set_west(State::Suspect, State::Suspect);
    mesh.set_west(State::Lost, State::Suspect);
    // A new request waits for the path in vain, so the outage lasts longer than any request waits for a path.
    eventually("the path is lost", || async {
        let refusal = tokio::time::timeout(TIMEOUT / 20, mesh.send("POST")).await;
        let (status, body) = refusal.map_err(|_| "it was sent before the update arrived")?.unwrap()?;
        if status.contains(" 503") { Ok(()) } else { Err(body) }
    })
    .await;
    let received = mesh.west.count();
    mesh.set_west(State::Up, State::Up);
    mesh.west.set(true);
    for request in requests {
        assert_eq!(answer(request).await, "west");
    }
    assert_eq!(mesh.west.count(), received, "no request is sent again");
    assert_eq!(metric(&mesh.client.metrics().await, "isthmus_proxy_retries_total", "why=\"UC\""), 0);
    assert_eq!(exchange(&mut tcp).await, "west");
    assert_eq!(mesh.north.count(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_connection_waits_a_moment_for_a_lost_path() {
    let mesh = TestMesh::new(30, None).await;
    let opened = std::cell::Cell::new(0);
    eventually("a connection that began without a path is served", || async {
        mesh.set_west(State::Lost, State::Lost);
        let (status, _) = mesh.send("POST").await.unwrap()?;
        if !status.contains(" 503") {
            return Err("the update has not arrived".to_owned());
        }
        let mut tcp = mesh.open_tcp().await;
        opened.set(opened.get() + 1);
        tcp.write_all(b"\x00\x01\r\n\r\n").await.map_err(|error| error.to_string())?;
        let mut buffer = [0; 256];
        let early = tokio::time::timeout(TIMEOUT / 200, tcp.read(&mut buffer)).await;
        if early.is_ok() {
            return Err("it has ended without waiting".to_owned());
        }
        mesh.set_west(State::Up, State::Up);
        // On a stalled machine the wait may have run out by now, and the next round tries again.
        let read = tcp.read(&mut buffer).await.map_err(|error| error.to_string())?;
        buffer[..read].ends_with(b"west").then_some(()).ok_or("it was closed".to_owned())
    })
    .await;
    let report = eventually("the first request and the connection are reported as served", || async {
        let report = mesh.clusters[0].fake_control.load_report("bookinfo/details", "west");
        if report.requests - report.errors >= 2 { Ok(report) } else { Err(format!("{report:?}")) }
    });
    assert!(report.await.calls.unwrap().connections <= opened.get(), "a connection that has waited is one call");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_safe_request_follows_a_new_tunnel_to_the_same_cluster() {
    let mesh = TestMesh::new(27, None).await;
    let request = mesh.hold_in_west("GET").await;
    let received = mesh.west.count();
    mesh.set_west(State::Suspect, State::Suspect);
    mesh.gateway.use_tunnel("tcp");
    mesh.gateway.send_update("west", "tcp", State::Up);
    mesh.gateway.send_update("west", "", State::Up);
    mesh.west.wait_for(received + 1).await;
    assert!(mesh.gateway.streams("tcp") > 0);
    mesh.west.set(true);
    assert_eq!(answer(request).await, "west");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_cluster_is_waited_for_after_the_others_have_timed_out() {
    let mesh = TestMesh::new(28, Some(1.0)).await;
    mesh.gateway.slow_down();
    let before = mesh.gateway.requested_streams();
    assert_eq!(exchange(&mut mesh.open_tcp().await).await, "west");
    let last = mesh.gateway.headers.lock().unwrap()[before..].iter().rfind(|header| header.last_resort).cloned();
    assert_eq!(last.unwrap().deadline_ms, 10_000, "the connect timeout");
    // Requests find no pooled connection either, and a suspect path is the only one.
    mesh.gateway.send_update("north", "", State::Lost);
    mesh.set_west(State::Suspect, State::Suspect);
    let before = mesh.gateway.requested_streams();
    eventually("a request opens a stream", || async {
        answer(mesh.send("POST")).await;
        (mesh.gateway.requested_streams() > before).then_some(()).ok_or("no".to_owned())
    })
    .await;
    assert_eq!(answer(mesh.send("POST")).await, "west");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gateway_of_version_1_gets_no_last_resort_and_its_suspect_tunnel_is_given_up() {
    let mesh = TestMesh::new(29, None).await;
    let request = mesh.hold_in_west("GET").await;
    mesh.gateway.set_version(0);
    mesh.gateway.send_update("", "", State::Up);
    mesh.set_west(State::Suspect, State::Suspect);
    let (status, body) = request.await.unwrap().unwrap();
    assert!(status.contains(" 503"), "{status}: {body}");
    mesh.gateway.slow_down();
    mesh.set_west(State::Up, State::Up);
    let (status, body) = mesh.send("POST").await.unwrap().unwrap();
    assert!(status.contains(" 504") && body.contains("the remote gateway did not respond"), "{status}: {body}");
}
