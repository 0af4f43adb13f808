//! A gateway that leaves waits until its peers have a successor. West only dials out, and reaches east through a load
//! balancer.

use std::time::Duration;

use isthmus_gateway::handover::wait_for_successors;
use isthmus_mesh::statement::Consumers;
use tokio::{io::AsyncWriteExt, task::JoinHandle, time::timeout};

use crate::support::{
    Cluster, LIMIT, NO_MEMBER, Running, cable::Cable, call, call_until, echo, header, reviews, route_of,
};

struct Mesh {
    east: Cluster,
    west: Cluster,
    old: Running,
    new: Running,
    peer: Running,
    balancer: Cable,
}

/// Returns a mesh whose load balancer leads only to the old gateway.
async fn mesh() -> Mesh {
    let east = Cluster::new("east");
    let west = Cluster::new("west");
    let mut old = east.gateway("gateway", NO_MEMBER, &[&west]);
    let new = east.second_gateway(NO_MEMBER, &[&west]);
    let mut peer = west.gateway("gateway", NO_MEMBER, &[&east]);
    let balancer = Cable::new(old.tunnel).await;
    for gateway in [&old, &new, &peer] {
        gateway.apply(reviews(Consumers::All, &[("reviews-1", echo().await)]));
    }
    old.apply([west.remote_cluster_at(&[])]);
    new.apply([west.remote_cluster_at(&[])]);
    peer.apply([east.remote_cluster_at(&[balancer.address])]);
    peer.wait_for_tunnels(2).await;
    old.wait_for_path("up", 2).await;
    Mesh { east, west, old, new, peer, balancer }
}

/// Starts a wait that never times out.
fn leave(gateway: &Running) -> JoinHandle<()> {
    let context = gateway.context.clone();
    tokio::spawn(async move { wait_for_successors(&context, Duration::MAX).await })
}

/// Waits for so many reports that the gateway waits. It reports twice a second.
async fn expect_waiting(gateway: &mut Running, reports: usize) {
    for _ in 0..reports {
        gateway.wait_for_report("waiting", |path| path.findings.iter().any(|one| one.kind == "gatewayLeaving")).await;
    }
}

async fn expect_end(wait: JoinHandle<()>) {
    timeout(LIMIT, wait).await.expect("the wait ends").unwrap();
}

#[tokio::test]
async fn a_gateway_serves_both_directions_until_the_load_balancer_leads_to_its_successor() {
    let mut mesh = mesh().await;
    let wait = leave(&mesh.old);
    // This outlasts the 5 s for which a draining gateway accepts streams.
    expect_waiting(&mut mesh.old, 8).await;
    assert_eq!(mesh.old.context.metrics.path_findings.with_label_values(&["west", "gatewayLeaving"]).get(), 1);
    assert_eq!(call(&mesh.east, mesh.old.local, &header("west"), b"to west").await.finish().await, b"to west");
    let mut open = call(&mesh.west, mesh.peer.local, &header("east"), b"").await;
    assert_eq!(route_of(&open).0, "gateway-east");
    assert!(!wait.is_finished());

    mesh.balancer.lead_to(mesh.new.tunnel);
    expect_end(wait).await;
    call_until(&mesh.east, mesh.new.local, &header("west"), "accepted").await;
    open.tcp.write_all(b"last bytes").await.unwrap();
    assert_eq!(open.finish().await, b"last bytes");
}

#[tokio::test]
async fn a_successor_that_dials_the_peer_needs_no_load_balancer() {
    let mesh = mesh().await;
    let wait = leave(&mesh.old);
    mesh.new.apply([mesh.west.remote_cluster_at(&[mesh.peer.tunnel])]);
    expect_end(wait).await;
    assert!(mesh.peer.context.tunnels.all().iter().any(|tunnel| tunnel.peer.name == "gateway-2-east"));
}

#[tokio::test]
async fn a_gateway_that_leaves_too_is_no_successor() {
    let mut mesh = mesh().await;
    mesh.peer.apply([mesh.east.remote_cluster_at(&[mesh.balancer.address, mesh.new.tunnel])]);
    mesh.peer.wait_for_tunnels(4).await;
    expect_end(leave(&mesh.old)).await;
    // The old gateway has not begun to drain, so its tunnels still work.
    let wait = leave(&mesh.new);
    expect_waiting(&mut mesh.new, 2).await;
    assert!(!wait.is_finished());
}

#[tokio::test]
async fn a_dead_peer_is_not_waited_for() {
    let mesh = mesh().await;
    // The stream keeps its silent tunnel open for longer than this test may take.
    let _open = call_until(&mesh.east, mesh.old.local, &header("west"), "accepted").await;
    mesh.balancer.pull(true);
    expect_end(leave(&mesh.old)).await;
}

#[tokio::test]
async fn the_wait_ends_at_its_timeout() {
    let mesh = mesh().await;
    timeout(LIMIT, wait_for_successors(&mesh.old.context, Duration::from_millis(300))).await.unwrap();
}

#[tokio::test]
async fn a_gateway_that_leaves_accepts_a_cluster_that_has_no_tunnel_with_it() {
    let mut mesh = mesh().await;
    expect_end(leave(&mesh.new)).await;
    mesh.peer.apply([mesh.east.remote_cluster_at(&[mesh.new.tunnel])]);
    mesh.new.wait_for_path("up", 1).await;
}
