//! Where the retry of a request goes within a remote cluster.

use std::net::SocketAddr;

use isthmus_mesh::service_address;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use super::{URL, refusal, server, server_sidecar};
use crate::support::{Cluster, PORT, Sidecar, eventually, gateway::Gateway, group, http, metric, resources};

/// The pool has one connection when the first attempt fails, and that connection leads to the endpoint that has failed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retry_reaches_another_endpoint_of_the_cluster_though_no_connection_to_it_is_open() {
    let east = Cluster::new("east", 160).with_gateway_at(42);
    let west = Cluster::new("west", 161);
    // Its application has ended, as in a pod that terminates.
    let stopped = server_sidecar(&west, &east, "stopped", 42).await;
    let to_stopped = SocketAddr::new(west.addresses.workload(42), 15006);
    let _running = server(&west, &east, "running", 43).await;
    let to_running = SocketAddr::new(west.addresses.workload(43), 15006);
    let remote_endpoints = vec![("west", vec![("stopped", to_stopped), ("running", to_running)])];
    let _gateway = Gateway::start(east.gateway(), remote_endpoints).await;
    let groups = vec![(&west, group(&west, "details", 2))];
    let client = east.sidecar("curl", "curl", 42, resources(&east, &[&west], vec![], groups));

    let answer = eventually("a first answer", || http::ok(client.port(15080), URL)).await;

    assert_eq!(answer, "running");
    let attempts = eventually("the failed attempt is counted", || async {
        let count = metric(&stopped.metrics().await, "istio_requests_total", "response_code=\"503\"");
        if count > 0 { Ok(count) } else { Err("none yet".to_owned()) }
    })
    .await;
    assert_eq!(attempts, 1, "attempts at the endpoint without an application");
}

/// A rolling restart of two remote pods, in which the first is back and still ejected when the second one stops.
struct RollingRestart {
    client: Sidecar,
    stopped: Sidecar,
    _restarted: Sidecar,
    _gateway: Gateway,
    _clusters: [Cluster; 2],
}

impl RollingRestart {
    /// The pods have the workload indexes `index` and `index + 1`.
    async fn new(index: u8) -> Self {
        let east = Cluster::new("east", 160).with_gateway_at(index);
        let west = Cluster::new("west", 161);
        let restarted = server_sidecar(&west, &east, "restarted", index).await;
        let to_restarted = ("restarted", SocketAddr::new(west.addresses.workload(index), 15006));
        let stopped = server_sidecar(&west, &east, "stopped", index + 1).await;
        let to_stopped = ("stopped", SocketAddr::new(west.addresses.workload(index + 1), 15006));
        let gateway = Gateway::start(east.gateway(), vec![("west", vec![to_restarted])]).await;
        let groups = vec![(&west, group(&west, "details", 2))];
        let client = east.sidecar("curl", "curl", index, resources(&east, &[&west], vec![], groups));
        // Five failures in a row eject an endpoint.
        for _ in 0..5 {
            refusal(&client, "refused").await;
        }

        http::application(restarted.port(PORT), "restarted").await;
        gateway.set_endpoints(vec![("west", vec![to_stopped, to_restarted])]);
        gateway.close_streams().await;
        Self { client, stopped, _restarted: restarted, _gateway: gateway, _clusters: [east, west] }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_that_no_endpoint_in_service_takes_reaches_an_ejected_one() {
    let RollingRestart { client, stopped, .. } = &RollingRestart::new(70).await;

    eventually("requests reach the second pod", || async {
        http::get(client.port(15080), URL).await?;
        let count = metric(&stopped.metrics().await, "istio_requests_total", "response_code=\"503\"");
        if count > 0 { Ok(()) } else { Err("none yet".to_owned()) }
    })
    .await;
    for _ in 0..10 {
        assert_eq!(http::ok(client.port(15080), URL).await.unwrap(), "restarted");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tcp_connection_that_no_endpoint_in_service_takes_reaches_an_ejected_one() {
    let restart = RollingRestart::new(74).await;
    let to = service_address::on_workload(restart.client.address, 16).unwrap();

    let mut tcp = TcpStream::connect((to, PORT)).await.unwrap();
    tcp.write_all(b"\x00\x01\r\n\r\n").await.unwrap();

    tcp.read_u8().await.expect("the first pod answers");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_reaches_the_endpoint_that_has_taken_the_place_of_the_only_one() {
    let east = Cluster::new("east", 160).with_gateway_at(72);
    let west = Cluster::new("west", 161);
    let _stopped = server_sidecar(&west, &east, "stopped", 72).await;
    let to_stopped = ("stopped", SocketAddr::new(west.addresses.workload(72), 15006));
    let _running = server(&west, &east, "running", 73).await;
    let to_running = ("running", SocketAddr::new(west.addresses.workload(73), 15006));
    let gateway = Gateway::start(east.gateway(), vec![("west", vec![to_stopped])]).await;
    let groups = vec![(&west, group(&west, "details", 1))];
    let client = east.sidecar("curl", "curl", 72, resources(&east, &[&west], vec![], groups));
    refusal(&client, "refused").await;

    gateway.set_endpoints(vec![("west", vec![to_running])]);

    assert_eq!(http::ok(client.port(15080), URL).await.unwrap(), "running");
}
