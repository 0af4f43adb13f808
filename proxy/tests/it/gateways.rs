//! Two local gateways: how sidecars react to path updates, and what the loss of a gateway costs.

mod outages;
mod sharing;

use std::net::SocketAddr;

use crate::support::{
    Cluster, PORT, Sidecar, TIMEOUT, endpoint, eventually,
    gateway::Gateway,
    group,
    http::{self, Gate},
    resources, with_gateways,
};
use isthmus_wire::tunnel::path_update::State;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    task::JoinSet,
};

const URL: &str = "http://details.bookinfo.svc.clusterset.local:9080/x";

/// A client and two gateways in east, and one endpoint of `details` in west, whose responses wait at a gate.
struct TestMesh {
    client: Sidecar,
    _remote_sidecar: Sidecar,
    first: Gateway,
    second: Gateway,
    gate: Gate,
    _clusters: (Cluster, Cluster),
}

impl TestMesh {
    /// `index` gives the test addresses of its own.
    async fn new(index: u8) -> Self {
        let (east, west) = (Cluster::new("east", 156), Cluster::new("west", 157));
        let (server, gate) = (endpoint(&west, "details-1", "details", index), Gate::open());
        let inbound = server.address;
        let remote_sidecar =
            west.sidecar("details-1", "details", index, resources(&west, &[&east], vec![server], vec![]));
        gate.application(remote_sidecar.port(PORT), "details-1").await;
        let [first_at, second_at] =
            [2 * index - 1, 2 * index].map(|index| SocketAddr::new(east.addresses.gateway_at(index), 15444));
        let remote_endpoints = || vec![("west", vec![("details-1", inbound)])];
        let (first, second) =
            (Gateway::start(first_at, remote_endpoints()).await, Gateway::start(second_at, remote_endpoints()).await);
        let client_resources = resources(&east, &[&west], vec![], vec![(&west, group(&west, "details", 1))]);
        let client = east.sidecar("curl", "curl", index, with_gateways(client_resources, &[first_at, second_at]));
        let mesh = Self { client, _remote_sidecar: remote_sidecar, first, second, gate, _clusters: (east, west) };
        eventually("both gateways are used", || async {
            http::ok(mesh.explicit_proxy(), URL).await?;
            let open = (mesh.first.streams("first"), mesh.second.streams("first"));
            match open {
                (1.., 1..) => return Ok(()),
                // If one gateway answered late, the other has got both warm connections, and the sidecar needs no third.
                (2.., 0) => mesh.first.close_streams().await,
                (0, 2..) => mesh.second.close_streams().await,
                _ => {}
            }
            Err(format!("{open:?}"))
        })
        .await;
        mesh
    }

    fn explicit_proxy(&self) -> SocketAddr {
        self.client.port(15080)
    }

    /// Sends requests at once. Returns when the application has received all of them and holds its responses back.
    async fn start_requests(&self, method: &'static str, count: usize) -> JoinSet<Result<(String, String), String>> {
        self.gate.set(false);
        let (explicit, before) = (self.explicit_proxy(), self.gate.count());
        let mut requests = JoinSet::new();
        for _ in 0..count {
            requests.spawn(http::request(method, explicit, URL));
        }
        self.gate.wait_for(before + count).await;
        requests
    }
}

impl TestMesh {
    /// Drains the second gateway.
    async fn move_all_to_first_gateway(&self) {
        self.second.send_update("", "", State::Draining);
        eventually("all streams over the first gateway", || async {
            http::ok(self.explicit_proxy(), URL).await?;
            let open = self.second.streams("first");
            if open == 0 { Ok(()) } else { Err(format!("{open} streams over the second gateway")) }
        })
        .await;
    }

    async fn first_gateway_is_unused(&self, tunnel: &str) {
        eventually("its connections end with their last requests", || async {
            let open = self.first.streams(tunnel);
            if open == 0 { Ok(()) } else { Err(format!("{open} are open")) }
        })
        .await;
    }
}

async fn all_are_answered(requests: JoinSet<Result<(String, String), String>>) {
    for answer in requests.join_all().await {
        let (status, body) = answer.expect("an answer");
        assert!(status.contains(" 200"), "{status}: {body}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_draining_gateway_keeps_its_requests_and_gets_no_new_ones() {
    let mesh = TestMesh::new(1).await;
    let safe_requests = mesh.start_requests("GET", 8).await;
    let received = mesh.gate.count();
    mesh.first.send_update("", "", State::Draining);
    let unsafe_requests = mesh.start_requests("POST", 8).await;
    assert_eq!(mesh.gate.count(), received + 8, "no request is sent twice");
    mesh.gate.set(true);
    all_are_answered(safe_requests).await;
    all_are_answered(unsafe_requests).await;
    mesh.first_gateway_is_unused("first").await;
    let opened = mesh.first.requested_streams();
    for _ in 0..20 {
        http::ok(mesh.explicit_proxy(), URL).await.expect("no request fails");
    }
    assert_eq!(mesh.first.requested_streams(), opened, "no new streams");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_draining_tunnel_is_replaced_and_its_gateway_stays_in_use() {
    let mesh = TestMesh::new(2).await;
    mesh.first.use_tunnel("second");
    mesh.first.send_update("west", "first", State::Draining);
    mesh.first_gateway_is_unused("first").await;
    mesh.second.send_update("", "", State::Draining);
    eventually("another tunnel of the same gateway is used", || async {
        http::ok(mesh.explicit_proxy(), URL).await?;
        let open = mesh.first.streams("second");
        if open > 0 { Ok(()) } else { Err("no stream over it".to_owned()) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_on_a_dead_gateway_are_retried_outside_the_retry_budget() {
    // The retry budget would allow about 30.
    const MANY: usize = 100;
    let mesh = TestMesh::new(3).await;
    mesh.move_all_to_first_gateway().await;
    let requests = mesh.start_requests("GET", MANY).await;
    let received = mesh.gate.count();
    mesh.second.send_update("", "", State::Up);
    mesh.first.kill();
    mesh.gate.wait_for(received + MANY).await;
    mesh.gate.set(true);
    all_are_answered(requests).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_survives_any_number_of_tunnel_losses() {
    let mesh = TestMesh::new(8).await;
    mesh.move_all_to_first_gateway().await;
    let requests = mesh.start_requests("GET", 3).await;
    let mut lost_tunnel = "first".to_owned();
    for number in 1..=5 {
        let (next, received) = (format!("tunnel-{number}"), mesh.gate.count());
        mesh.first.use_tunnel(&next);
        mesh.first.send_update("west", &lost_tunnel, State::Lost);
        mesh.gate.wait_for(received + 3).await;
        lost_tunnel = next;
    }
    mesh.gate.set(true);
    all_are_answered(requests).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_move_away_from_a_gateway_that_hangs() {
    let mesh = TestMesh::new(5).await;
    let requests = mesh.start_requests("GET", 8).await;
    let received = mesh.gate.count();
    mesh.first.freeze();
    // The sidecar decides how many requests use the first gateway. All of them arrive a second time.
    mesh.gate.wait_for(received + 1).await;
    mesh.gate.set(true);
    all_are_answered(requests).await;
    let opened = mesh.first.requested_streams();
    for _ in 0..20 {
        http::ok(mesh.explicit_proxy(), URL).await.expect("no request fails");
    }
    assert_eq!(mesh.first.requested_streams(), opened, "no new streams");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_outlive_a_frozen_gateway_and_it_is_used_again_afterwards() {
    let mesh = TestMesh::new(7).await;
    mesh.move_all_to_first_gateway().await;
    let unsafe_requests = mesh.start_requests("POST", 2).await;
    let safe_requests = mesh.start_requests("GET", 1).await;
    let received = mesh.gate.count();
    mesh.second.send_update("", "", State::Up);
    mesh.first.freeze();
    // The safe request arrives through the second gateway, so the sidecar has noticed the silence.
    mesh.gate.wait_for(received + 1).await;
    mesh.first.thaw();
    mesh.gate.set(true);
    all_are_answered(unsafe_requests).await;
    all_are_answered(safe_requests).await;
    assert_eq!(mesh.gate.count(), received + 1, "only the safe request is sent twice");
    let opened = mesh.first.requested_streams();
    mesh.second.send_update("", "", State::Draining);
    eventually("new streams through the first gateway", || async {
        http::ok(mesh.explicit_proxy(), URL).await?;
        (mesh.first.requested_streams() > opened).then_some(()).ok_or("none".to_owned())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_draining_sidecar_exits_when_no_request_is_in_flight() {
    let mesh = TestMesh::new(4).await;
    let mut idle = TcpStream::connect(mesh.explicit_proxy()).await.unwrap();
    let request = format!("GET {URL} HTTP/1.1\r\nhost: x\r\n\r\n");
    idle.write_all(request.as_bytes()).await.unwrap();
    assert_eq!(idle.read_u8().await.unwrap(), b'H', "the connection stays open after the response");
    let unsafe_requests = mesh.start_requests("POST", 1).await;
    mesh.client.drain.trigger().drain("a test");
    let mut rest = Vec::new();
    tokio::time::timeout(TIMEOUT, idle.read_to_end(&mut rest)).await.expect("an idle connection is closed").unwrap();
    assert!(!mesh.client.drain.is_closed(), "a request is in flight");
    mesh.gate.set(true);
    all_are_answered(unsafe_requests).await;
    tokio::time::timeout(TIMEOUT, mesh.client.drain.closed()).await.unwrap();
    assert_eq!(mesh.client.drain.reason().as_deref(), Some("no connection is in flight any more"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_wait_shortly_for_a_path_to_the_only_cluster_and_then_fail() {
    let mesh = TestMesh::new(6).await;
    eventually("both paths are lost, and a request fails after its wait", || async {
        // The fake goes on carrying streams, and a connection that was still opening has missed the last change.
        for state in [State::Suspect, State::Lost] {
            mesh.first.send_update("west", "", state);
            mesh.second.send_update("west", "", state);
        }
        let (status, body) = http::get(mesh.explicit_proxy(), URL).await?;
        if status.contains(" 503") { Ok(()) } else { Err(format!("{status}: {body}")) }
    })
    .await;
    // These requests find no path. One recovers while they wait.
    let mut requests = JoinSet::new();
    for method in ["GET", "POST", "GET", "POST"] {
        requests.spawn(http::request(method, mesh.explicit_proxy(), URL));
    }
    mesh.second.send_update("west", "", State::Up);
    all_are_answered(requests).await;
}
