//! Clients without credentials that connect to the ports of a gateway and send garbage, or nothing.

use crate::support;
use std::{net::SocketAddr, time::Duration};

use crate::support::{Cluster, LIMIT, NO_MEMBER, call, echo, header, reviews, signed};
use isthmus_mesh::statement::Consumers;
use isthmus_runtime::{
    tls::{self, AllowedPeers},
    trust::TrustRoots,
};
use isthmus_wire::frame::{self, Kind};
use isthmus_wire::tunnel::Probe;
use prost::Message;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream, UdpSocket},
};

/// Sends bytes and returns the response until the gateway closes or resets the connection.
async fn send(to: SocketAddr, bytes: &[u8]) -> Vec<u8> {
    let mut tcp = TcpStream::connect(to).await.unwrap();
    tcp.write_all(bytes).await.unwrap();
    let mut response = Vec::new();
    let _ = tokio::time::timeout(LIMIT, tcp.read_to_end(&mut response)).await.expect("the connection is closed");
    response
}

#[tokio::test]
async fn garbage_on_any_port_is_rejected_and_the_gateway_keeps_serving() {
    let east = Cluster::new("east");
    let west = Cluster::new("west");
    let mut east_gateway = east.gateway("gateway", NO_MEMBER, &[&west]);
    let west_gateway = west.gateway("gateway", NO_MEMBER, &[&east]);
    west_gateway.apply(reviews(Consumers::All, &[("reviews-1", echo().await)]));
    west_gateway.apply([east.remote_cluster_at(&[east_gateway.tunnel])]);
    east_gateway.apply([west.remote_cluster_at(&[west_gateway.tunnel])]);
    east_gateway.wait_for_tunnels(2).await;

    let wrong_kind = frame::encode(Kind::Control, &Probe { sequence: 1 }).unwrap();
    let forged = {
        let mut bytes = signed(&east, Kind::SignedHeader, header("west").encode_to_vec());
        // The two bytes of the version follow the MAC.
        let end_of_mac = bytes.len() - 3;
        bytes[end_of_mac] ^= 1;
        bytes
    };
    let malformed = signed(&east, Kind::SignedHeader, vec![0xff; 40]);
    let subscription = signed(&east, Kind::Subscribe, vec![1]);
    let garbage: [&[u8]; 7] = [
        b"GET / HTTP/1.1\r\n\r\n",
        &[0xA9, 99, 0, 0],
        &[0xA9, 2, 0xff, 0xff],
        &wrong_kind,
        &forged,
        &malformed,
        &subscription,
    ];
    for bytes in garbage {
        for port in [east_gateway.local, east_gateway.edge] {
            let response = send(port, bytes).await;
            assert!(response.len() < 1_000, "{bytes:?}");
        }
    }
    let udp = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    for length in [0, 1, 20, 60, 1200] {
        let packet: Vec<u8> = std::iter::repeat_with(|| fastrand::u8(..)).take(length).collect();
        udp.send_to(&packet, west_gateway.tunnel).await.unwrap();
    }
    let call = call(&east, east_gateway.local, &header("west"), b"still here").await;
    assert_eq!(call.outcome(), "accepted");
    assert_eq!(call.finish().await, b"still here");
    let rejected = |reason| east_gateway.context.metrics.rejected_connections.with_label_values(&[reason]).get();
    assert!(rejected("no_frame") >= 3 && rejected("forbidden") >= 2);
}

#[tokio::test]
async fn only_connections_of_members_are_forwarded_to_the_local_member_and_unchanged() {
    let member = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let east = Cluster::new("east");
    let east_gateway = east.gateway("gateway", member.local_addr().unwrap(), &[]);
    let hello = |alpn: &[&[u8]]| {
        let config = tls::anonymous_client_config(TrustRoots::new(), AllowedPeers::Any, alpn);
        let mut client = rustls::ClientConnection::new(config, "member.mesh.internal".try_into().unwrap()).unwrap();
        let mut bytes = Vec::new();
        client.write_tls(&mut bytes).unwrap();
        bytes
    };
    assert!(send(east_gateway.edge, &hello(&[b"h2"])).await.is_empty());
    assert_eq!(east_gateway.context.metrics.edge_connections.with_label_values(&["unknown_alpn"]).get(), 1);

    let client_hello = hello(&[b"isthmus-member/1"]);
    let mut client = TcpStream::connect(east_gateway.edge).await.unwrap();
    let (first, second) = client_hello.split_at(100);
    client.write_all(first).await.unwrap();
    tokio::time::sleep(Duration::from_millis(1)).await;
    client.write_all(second).await.unwrap();
    let (mut forwarded, _) = tokio::time::timeout(LIMIT, member.accept()).await.unwrap().unwrap();
    let mut received = vec![0; client_hello.len()];
    forwarded.read_exact(&mut received).await.unwrap();
    assert_eq!(received, client_hello);
    forwarded.write_all(b"server hello").await.unwrap();
    drop(forwarded);
    let mut answer = Vec::new();
    client.read_to_end(&mut answer).await.unwrap();
    assert_eq!(answer, b"server hello");
}

/// Returns a ClientHello with the ALPN of federation members. A client needs nothing else to be forwarded to the member.
fn member_hello() -> Vec<u8> {
    let config = tls::anonymous_client_config(TrustRoots::new(), AllowedPeers::Any, &[b"isthmus-member/1"]);
    let mut client = rustls::ClientConnection::new(config, "member.mesh.internal".try_into().unwrap()).unwrap();
    let mut bytes = Vec::new();
    client.write_tls(&mut bytes).unwrap();
    bytes
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn more_incomplete_connections_than_slots_keep_out_neither_sidecars_nor_members() {
    let member = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let east = Cluster::new("east");
    let west = Cluster::new("west");
    let mut east_gateway = east.gateway("gateway", member.local_addr().unwrap(), &[&west]);
    let west_gateway = west.gateway("gateway", NO_MEMBER, &[&east]);
    west_gateway.apply(reviews(Consumers::All, &[("reviews-1", echo().await)]));
    west_gateway.apply([east.remote_cluster_at(&[east_gateway.tunnel])]);
    east_gateway.apply([west.remote_cluster_at(&[west_gateway.tunnel])]);
    east_gateway.wait_for_tunnels(2).await;
    let mut earlier = support::call_until(&east, east_gateway.local, &header("west"), "accepted").await;

    let hello = member_hello();
    let cut = signed(&east, Kind::SignedHeader, header("west").encode_to_vec());
    let to_local: [&[u8]; 3] = [&[], &cut[..cut.len() / 2], &[0xA9, 2, 0x40, 0]];
    let to_edge: [&[u8]; 2] = [&[], &hello[..hello.len() / 2]];
    let mut flood = vec![];
    let local = to_local.iter().cycle().take(1_200).map(|bytes| (east_gateway.local, bytes));
    let edge = to_edge.iter().cycle().take(600).map(|bytes| (east_gateway.edge, bytes));
    for (port, bytes) in local.chain(edge) {
        let mut client = TcpStream::connect(port).await.unwrap();
        client.write_all(bytes).await.unwrap();
        flood.push(client);
    }
    let call = call(&east, east_gateway.local, &header("west"), b"still here").await;
    assert_eq!(call.outcome(), "accepted");
    assert_eq!(call.finish().await, b"still here");
    earlier.tcp.write_all(b"not disturbed").await.unwrap();
    assert_eq!(earlier.finish().await, b"not disturbed", "authenticated connections are not evicted");
    let mut client = TcpStream::connect(east_gateway.edge).await.unwrap();
    client.write_all(&hello).await.unwrap();
    let (mut forwarded, _) = tokio::time::timeout(LIMIT, member.accept()).await.unwrap().unwrap();
    let mut received = vec![0; hello.len()];
    forwarded.read_exact(&mut received).await.unwrap();
    assert_eq!(received, hello);
    let limits = &east_gateway.context.limits;
    assert!(limits.local_pending.in_use() <= 1_024 && limits.edge_pending.in_use() <= 512);
    assert!(east_gateway.context.metrics.rejected_connections.with_label_values(&["displaced"]).get() > 0);
}
