//! A gateway tells its sidecars of zones, chooses the remote gateway by the endpoint's zone, and reports what crosses.

use std::{net::SocketAddr, time::Duration};

use isthmus_mesh::{
    model::{Node, Resource},
    name::Locality,
    statement::Consumers,
};
use isthmus_wire::tunnel::{Header, Headroom};
use tokio::net::{TcpListener, TcpStream};

use crate::support::{
    Cluster, LIMIT, NO_MEMBER, Running, call, echo, header, reviews, route_of, subscribe, wait_for_update,
};

fn node_in(zone: &str) -> Resource {
    Resource::Node(Node { name: "n1".into(), locality: Locality { region: "r".into(), zone: zone.into() } })
}

/// Starts a load balancer that leads its first four connections to one gateway, and all others to another.
async fn load_balancer(first: SocketAddr, later: SocketAddr) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        for backend in [first; 4].into_iter().chain(std::iter::repeat(later)) {
            let (mut client, _) = listener.accept().await.unwrap();
            let mut server = TcpStream::connect(backend).await.unwrap();
            tokio::spawn(async move { tokio::io::copy_bidirectional(&mut client, &mut server).await });
        }
    });
    address
}

/// Returns east with a gateway in east-a, and the gateways of west in west-a and west-b. The endpoint is in west-b.
async fn mesh(has_load_balancer: bool) -> (Cluster, Running, [Running; 2]) {
    let east = Cluster::new("east");
    let west = Cluster::new("west");
    let mut local = east.gateway("gateway", NO_MEMBER, &[&west]);
    let remote = [west.gateway("gateway", NO_MEMBER, &[&east]), west.second_gateway(NO_MEMBER, &[&east])];
    let mut service = reviews(Consumers::All, &[("reviews-1", echo().await)]);
    let Resource::Endpoints(endpoints) = &mut service[1] else { panic!("no endpoints") };
    endpoints.local[0].locality.zone = "west-b".into();
    for (gateway, zone) in remote.iter().zip(["west-a", "west-b"]) {
        gateway.apply(service.clone());
        gateway.apply([node_in(zone), east.remote_cluster_with(&[], &[local.edge])]);
    }
    let mut addresses = vec![remote[0].edge, remote[1].edge];
    if has_load_balancer {
        addresses = vec![load_balancer(remote[0].edge, remote[1].edge).await];
    }
    local.apply([node_in("east-a"), west.remote_cluster_with(&[], &addresses)]);
    local.wait_for_tunnels(2 * addresses.len()).await;
    (east, local, remote)
}

#[tokio::test]
async fn streams_go_to_the_gateway_in_the_zone_of_their_endpoint_and_their_bytes_are_reported() {
    let (east, mut local, _remote) = mesh(false).await;
    let header = Header { source_zone: "east-c".into(), endpoint_zone: "west-b".into(), ..header("west") };
    let mut calls = vec![];
    for _ in 0..20 {
        calls.push(call(&east, local.local, &header, b"hello").await);
    }
    // Without the preference it would be half. A stall of this machine can make a tunnel look late for a moment.
    let near = calls.iter().filter(|call| route_of(call).0 == "gateway-2-west").count() as u64;
    assert!(near >= 16, "{near}");
    for call in calls {
        assert_eq!(call.finish().await, b"hello");
    }
    let mut bytes = 0;
    let mut in_zone = 0;
    let reported = async {
        while bytes < 200 {
            let report = local.reports.recv().await.unwrap();
            for transfer in report.transfers.iter().filter(|transfer| !transfer.caller.is_empty()) {
                let names = [&transfer.caller, &transfer.service, &transfer.cluster];
                assert_eq!(names, ["bookinfo/page", "bookinfo/reviews", "west"]);
                assert_eq!(transfer.crosses_at_caller, Some(true));
                bytes += transfer.sent + transfer.received;
                if transfer.crosses_at_server == Some(false) {
                    in_zone += transfer.sent + transfer.received;
                }
            }
        }
    };
    tokio::time::timeout(LIMIT, reported).await.unwrap();
    assert_eq!([bytes, in_zone], [200, near * 10]);
}

#[tokio::test]
async fn sidecars_learn_the_zones_and_that_their_gateway_is_full() {
    let (east, local, _remote) = mesh(false).await;
    let mut updates = subscribe(&east, local.local).await;
    wait_for_update(&mut updates, "its zone", |update| update.cluster.is_empty() && update.zone == "east-a").await;
    wait_for_update(&mut updates, "a tunnel", |update| !update.tunnel.is_empty() && update.zone == "west-b").await;
    let permits = &local.context.limits.local;
    let taken = permits.try_acquire_many(permits.available_permits() as u32).unwrap();
    wait_for_update(&mut updates, "it is full", |update| update.headroom() == Headroom::Full).await;
    drop(taken);
    wait_for_update(&mut updates, "it has room", |update| {
        update.zone == "east-a" && update.headroom() != Headroom::Full
    })
    .await;
}

#[tokio::test]
async fn a_load_balancer_is_dialled_again_until_a_tunnel_ends_in_the_zone_of_the_endpoint() {
    let (east, local, _remote) = mesh(true).await;
    let header = Header { endpoint_zone: "west-b".into(), ..header("west") };
    let arrives = async {
        loop {
            let (gateway, tunnel) = route_of(&call(&east, local.local, &header, b"").await);
            if gateway == "gateway-2-west" && !tunnel.ends_with("/in") {
                return;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(LIMIT, arrives).await.expect("a dialled tunnel ends in west-b");
}
