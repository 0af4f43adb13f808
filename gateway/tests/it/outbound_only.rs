//! A cluster whose gateways cannot be dialled. It dials the other clusters, and they reach it over the same tunnels.

use crate::support;
use crate::support::{
    Cluster, LIMIT, NO_MEMBER, Running, cable::Cable, call, call_until, echo, header, reviews, route_of, subscribe,
    wait_for_update, wait_until_complete,
};
use isthmus_mesh::statement::Consumers;
use isthmus_wire::tunnel::{PathUpdate, path_update::State};
use tokio::{io::AsyncWriteExt, sync::mpsc};

/// A mesh in which west dials east over a cable, and publishes no gateway address.
struct Mesh {
    east: Cluster,
    west: Cluster,
    east_gateway: Running,
    west_gateway: Running,
    cable: Cable,
    updates: mpsc::UnboundedReceiver<PathUpdate>,
}

impl Mesh {
    async fn new() -> Self {
        let east = Cluster::new("east");
        let west = Cluster::new("west");
        let mut east_gateway = east.gateway("gateway", NO_MEMBER, &[&west]);
        let west_gateway = west.gateway("gateway", NO_MEMBER, &[&east]);
        let cable = Cable::new(east_gateway.tunnel).await;
        for (gateway, name) in [(&west_gateway, "reviews-west"), (&east_gateway, "reviews-east")] {
            gateway.apply(reviews(Consumers::All, &[(name, echo().await)]));
        }
        east_gateway.apply([west.remote_cluster_at(&[])]);
        west_gateway.apply([east.remote_cluster_at(&[cable.address])]);
        east_gateway.wait_for_path("up", 2).await;
        wait_until_complete(&east_gateway).await;
        let updates = subscribe(&east, east_gateway.local).await;
        Self { east, west, east_gateway, west_gateway, cable, updates }
    }

    /// Returns the tunnel of a new stream from east to west.
    async fn tunnel_to_west(&self) -> String {
        route_of(&call_until(&self.east, self.east_gateway.local, &header("west"), "accepted").await).1
    }

    /// Waits until the path to west has this state.
    async fn wait_for_state(&mut self, state: State) {
        let matches =
            |update: &PathUpdate| update.cluster == "west" && update.tunnel.is_empty() && update.state() == state;
        wait_for_update(&mut self.updates, state.as_str_name(), matches).await;
    }
}

#[tokio::test]
async fn both_clusters_open_streams_on_the_tunnels_of_the_one_that_dials() {
    let mesh = Mesh::new().await;
    let to_west = call(&mesh.east, mesh.east_gateway.local, &header("west"), b"to west").await;
    assert!(route_of(&to_west).1.ends_with("/in"), "{:?}", to_west.answer);
    assert_eq!(to_west.finish().await, b"to west");
    let to_east = call(&mesh.west, mesh.west_gateway.local, &header("east"), b"to east").await;
    assert!(!route_of(&to_east).1.ends_with("/in"), "{:?}", to_east.answer);
    assert_eq!(to_east.finish().await, b"to east");
    let forged = call(&mesh.west, mesh.west_gateway.local, &header("west"), b"").await;
    assert_eq!(forged.outcome(), "no_tunnel", "the local cluster is not a remote one");
}

#[tokio::test]
async fn a_service_that_is_not_exported_is_refused_on_dialled_tunnels_too() {
    let mesh = Mesh::new().await;
    mesh.west_gateway
        .apply(reviews(Consumers::Clusters(vec!["north".parse().unwrap()]), &[("reviews-1", echo().await)]));
    call_until(&mesh.east, mesh.east_gateway.local, &header("west"), "not_exported").await;
}

#[tokio::test]
async fn a_broken_path_is_suspect_and_then_lost_until_it_works_again() {
    let mut mesh = Mesh::new().await;
    mesh.wait_for_state(State::Up).await;
    mesh.cable.pull(true);
    // A link without traffic is probed rarely. This call is what finds it broken.
    support::call_once(&mesh.east, mesh.east_gateway.local, &header("west"), b"").await;
    mesh.wait_for_state(State::Suspect).await;
    mesh.wait_for_state(State::Lost).await;
    assert_eq!(call(&mesh.east, mesh.east_gateway.local, &header("west"), b"").await.outcome(), "no_tunnel");
    mesh.cable.pull(false);
    mesh.wait_for_state(State::Up).await;
    assert!(mesh.tunnel_to_west().await.ends_with("/in"));
}

#[tokio::test]
async fn streams_move_to_dialled_tunnels_once_the_cluster_publishes_gateways_and_open_streams_stay() {
    let mut mesh = Mesh::new().await;
    let mut open = call(&mesh.east, mesh.east_gateway.local, &header("west"), b"").await;
    let (_, old) = route_of(&open);
    mesh.east_gateway.apply([mesh.west.remote_cluster_at(&[mesh.west_gateway.tunnel])]);
    let drains = |update: &PathUpdate| update.tunnel == old && update.state() == State::Draining;
    wait_for_update(&mut mesh.updates, "the accepted tunnel drains", drains).await;
    let held = call(&mesh.east, mesh.east_gateway.local, &header("west"), b"").await;
    assert!(!route_of(&held).1.ends_with("/in"), "{:?}", held.answer);
    open.tcp.write_all(b"last bytes").await.unwrap();
    assert_eq!(open.finish().await, b"last bytes");
    // The cluster publishes no gateway address any more.
    mesh.east_gateway.apply([mesh.west.remote_cluster_at(&[])]);
    let dialled_drains = |update: &PathUpdate| update.tunnel == route_of(&held).1 && update.state() == State::Draining;
    wait_for_update(&mut mesh.updates, "the dialled tunnel drains", dialled_drains).await;
    assert!(mesh.tunnel_to_west().await.ends_with("/in"));
    let mut held = held;
    held.tcp.write_all(b"last bytes").await.unwrap();
    assert_eq!(held.finish().await, b"last bytes");
    assert_eq!(mesh.east_gateway.closed_at_drain("out", "west"), 0);
}

#[tokio::test]
async fn when_one_gateway_drains_the_other_takes_over() {
    let mesh = Mesh::new().await;
    let second = mesh.west.second_gateway(NO_MEMBER, &[&mesh.east]);
    second.apply(reviews(Consumers::All, &[("reviews-west", echo().await)]));
    second.apply([mesh.east.remote_cluster_at(&[mesh.east_gateway.tunnel])]);
    let connected = async {
        while mesh.east_gateway.context.tunnels.all().len() < 4 {
            tokio::time::sleep(std::time::Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(LIMIT, connected).await.expect("the second gateway dials too");
    let Mesh { east, east_gateway, west_gateway, mut updates, .. } = mesh;
    let mut others = Vec::new();
    let mut open = loop {
        let call = call(&east, east_gateway.local, &header("west"), b"").await;
        if route_of(&call).0 == "gateway-west" {
            break call;
        }
        others.push(call);
        assert!(others.len() < 16, "streams go to the tunnel with the fewest streams");
    };
    west_gateway.trigger.drain("a test");
    let (_, tunnel) = route_of(&open);
    let is_draining = |update: &PathUpdate| update.tunnel == tunnel && update.state() == State::Draining;
    wait_for_update(&mut updates, "the tunnel drains", is_draining).await;
    for _ in 0..8 {
        assert_eq!(route_of(&call(&east, east_gateway.local, &header("west"), b"").await).0, "gateway-2-west");
    }
    open.tcp.write_all(b"last bytes").await.unwrap();
    assert_eq!(open.finish().await, b"last bytes");
    tokio::time::timeout(LIMIT, west_gateway.task).await.expect("the gateway ends when no stream is open").unwrap();
}

#[tokio::test]
async fn a_gateway_without_tunnels_tells_its_sidecars_and_does_not_report_the_cluster_as_lost() {
    let mesh = Mesh::new().await;
    let other = mesh.east.second_gateway(NO_MEMBER, &[&mesh.west]);
    other.apply([mesh.west.remote_cluster_at(&[])]);
    let mut updates = subscribe(&mesh.east, other.local).await;
    let is_lost = |update: &PathUpdate| update.cluster == "west" && update.state() == State::Lost;
    wait_for_update(&mut updates, "this gateway has no path", is_lost).await;
    assert!(other.context.tunnels.path_details(std::time::Instant::now()).is_empty());
    assert_eq!(call(&mesh.east, other.local, &header("west"), b"").await.outcome(), "no_tunnel");
}
