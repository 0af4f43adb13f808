//! What a flow carries, by which means, and to which endpoint.

use isthmus_gateway::transport::Transport;
use isthmus_mesh::statement::Consumers;
use isthmus_wire::tunnel::Header;
use tokio::time::timeout;

use super::mesh::{Flow, Mesh, Server, expect_end, udp_header, udp_service};
use crate::{cluster_proxy::without_sidecars, support::LIMIT};

#[tokio::test]
async fn over_quic_payloads_that_fit_travel_as_datagrams_and_others_on_the_stream() {
    let mesh = Mesh::over(Transport::Quic).await;
    let mut flow = mesh.open(&[b"query"]).await;
    mesh.server.echo(b"query").await;
    assert_eq!(flow.receive().await.unwrap(), &b"query"[..]);
    for payload in [vec![], vec![1; 1_000], vec![2; 60_000]] {
        flow.expect_echo(&mesh.server, &payload).await;
    }
    let east = &mesh.east_gateway.context.metrics.udp;
    assert_eq!([east.sent_as_datagram.get(), east.sent_on_stream.get()], [2, 2], "the query went with the header");
    assert_eq!([east.received_as_datagram.get(), east.received_on_stream.get()], [3, 1]);
    let tunnels = mesh.east_gateway.context.tunnels.all();
    let frames = tunnels.iter().map(|tunnel| tunnel.connection.quic().unwrap().stats().frame_tx.datagram);
    assert_eq!(frames.sum::<u64>(), 2);
    drop(flow);
    expect_end(&mesh.west_gateway, "in", "closed").await;
}

#[tokio::test]
async fn over_tcp_all_payloads_travel_on_the_stream_and_credit_is_renewed() {
    let mesh = Mesh::over(Transport::Tcp).await;
    let large = vec![2; 60_000];
    let mut flow = mesh.open(&[&large]).await;
    mesh.server.echo(&large).await;
    assert!(flow.receive().await.unwrap() == large);
    flow.expect_echo(&mesh.server, b"").await;
    for _ in 0..30 {
        flow.expect_echo(&mesh.server, &large).await;
    }
    let east = &mesh.east_gateway.context.metrics.udp;
    assert_eq!([east.sent_as_datagram.get(), east.sent_on_stream.get(), east.received_on_stream.get()], [0, 32, 32]);
}

#[tokio::test]
async fn datagrams_count_as_traffic_that_the_peer_must_acknowledge() {
    let mesh = Mesh::over(Transport::Quic).await;
    let mut flow = mesh.open(&[]).await;
    let tunnel = mesh.east_gateway.context.tunnels.all().into_iter().find(|tunnel| tunnel.opened() > 0).unwrap();
    let bytes = tunnel.traffic.total();
    let frames = tunnel.connection.stats().ack_eliciting;
    for _ in 0..100 {
        flow.expect_echo(&mesh.server, b"").await;
    }
    assert!(tunnel.traffic.total().sent > bytes.sent && tunnel.traffic.total().received > bytes.received);
    assert!(tunnel.connection.stats().ack_eliciting >= frames + 100);
}

#[tokio::test]
async fn a_proxy_that_does_not_read_loses_payloads_and_holds_up_no_other_flow() {
    let mesh = Mesh::over(Transport::Tcp).await;
    let _stalled = mesh.open(&[b"start"]).await;
    let to_stalled = mesh.server.expect(b"start").await;
    let dropped = mesh.east_gateway.context.metrics.udp.dropped.with_label_values(&["proxy_full"]);
    let flood = async {
        while dropped.get() == 0 {
            mesh.server.0.send_to(&[0; 30_000], to_stalled).await.unwrap();
            tokio::task::yield_now().await;
        }
    };
    timeout(LIMIT, flood).await.expect("nothing is dropped");
    mesh.open(&[]).await.expect_echo(&mesh.server, b"still here").await;
}

#[tokio::test]
async fn a_flow_reaches_the_endpoint_that_it_names_also_without_a_sidecar() {
    let mesh = Mesh::over(Transport::Quic).await;
    let second = Server::at("127.0.0.1:0").await;
    let endpoints = [("reviews-1", mesh.server.address()), ("reviews-2", second.address())];
    mesh.west_gateway.apply(without_sidecars(udp_service(Consumers::All, &endpoints), &["reviews-2"]));
    for (id, server) in [("reviews-2", &second), ("reviews-2", &second), ("reviews-1", &mesh.server)] {
        let header = Header { endpoint_id: id.into(), ..udp_header() };
        Flow::of(mesh.call(&header, &[]).await).expect_echo(server, b"query").await;
    }
    assert_eq!(mesh.call(&Header { port: 9080, ..udp_header() }, &[]).await.outcome(), "no_endpoint", "a TCP port");
    assert_eq!(mesh.call(&Header { zone: "b".into(), ..udp_header() }, &[]).await.outcome(), "no_endpoint");
}

#[tokio::test]
async fn the_first_payload_goes_to_another_endpoint_if_the_port_is_unreachable() {
    let mesh = Mesh::over(Transport::Quic).await;
    let dead = Server::at("127.0.0.1:0").await;
    dead.stop_listening().await;
    let endpoints = [("dead", dead.address()), ("reviews-1", mesh.server.address())];
    mesh.west_gateway.apply(udp_service(Consumers::All, &endpoints));
    let dead_first = Header { avoid: vec!["reviews-1".into()], ..udp_header() };

    let mut with_header = Flow::of(mesh.call(&dead_first, &[b"early"]).await);
    mesh.server.echo(b"early").await;
    assert_eq!(with_header.receive().await.unwrap(), &b"early"[..]);
    let mut after_answer = Flow::of(mesh.call(&dead_first, &[]).await);
    after_answer.expect_echo(&mesh.server, b"late").await;

    mesh.server.stop_listening().await;
    after_answer.send(b"nobody listens").await;
    assert_eq!(after_answer.receive().await, None);
    expect_end(&mesh.west_gateway, "in", "unreachable").await;
}
