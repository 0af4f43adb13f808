//! TCP carries what QUIC cannot, and any tunnel that works is used.

use std::{collections::HashSet, sync::Arc, time::Instant};

use isthmus_gateway::{
    link_test::{self, Phase},
    transport::{Transport, tls as gateway_tls},
    tunnel::Tunnel,
};
use isthmus_mesh::statement::Consumers;
use isthmus_runtime::tls;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

use crate::{
    links::link::{Link, connect, expect_reset, reset, wait_for_transport, wait_until},
    support::{Cluster, LIMIT, NO_MEMBER, Running, echo, reviews},
};

async fn wait_for_finding(gateway: &mut Running, kind: &str) -> String {
    let path = gateway.wait_for_report(kind, |path| path.findings.iter().any(|finding| finding.kind == kind)).await;
    path.findings.into_iter().find(|finding| finding.kind == kind).unwrap().message
}

#[tokio::test]
async fn tcp_alone_carries_streams_in_both_directions_with_their_ends_and_resets() {
    let mut link = Link::new(&[Transport::Tcp], |_| ()).await;
    for mut ends in [link.connect().await, link.connect_back().await] {
        ends.expect_to_carry().await;
        ends.expect_orderly_end().await;
    }
    for ends in [link.connect().await, link.connect_back().await] {
        reset(ends.server);
        expect_reset(ends.client).await;
    }
    let path = link.east_gateway.wait_for_path("up", 2).await;
    assert!(path.transport_reason.contains("publishes no UDP address") && path.findings.is_empty(), "{path:?}");
    link.west_gateway.trigger.drain("a test");
    tokio::time::timeout(LIMIT, link.west_gateway.task).await.expect("no stream is left open").unwrap();
}

#[tokio::test]
async fn a_stream_ends_at_both_gateways_if_its_last_bytes_reach_nobody() {
    for transport in [Transport::Tcp, Transport::Quic] {
        let link = Link::new(&[transport], |_| ()).await;
        for mut ends in [link.connect().await, link.connect_back().await] {
            ends.server.shutdown().await.unwrap();
            assert_eq!(ends.client.read(&mut [0]).await.unwrap(), 0);
            reset(ends.server);
            // These bytes and the end travel together, so both directions have ended when their delivery fails.
            ends.client.write_all(b"late").await.unwrap();
            ends.client.shutdown().await.unwrap();
        }
        for gateway in [&link.east_gateway, &link.west_gateway] {
            let is_idle = || gateway.context.tunnels.all().iter().all(|tunnel| tunnel.streams() == 0);
            wait_until("no stream is open", is_idle).await;
        }
    }
}

#[tokio::test]
async fn new_streams_move_to_tcp_when_udp_dies_and_return_with_it_while_open_ones_wait() {
    let mut link = Link::new(&[Transport::Quic, Transport::Tcp], |_| ()).await;
    let mut open = link.connect().await;
    link.udp.pull(true);
    assert_eq!(
        wait_for_finding(&mut link.east_gateway, "udpBlocked").await,
        "UDP to west is blocked; TCP carries the link"
    );
    link.connect().await.expect_to_carry().await;
    link.connect_back().await.expect_to_carry().await;
    link.udp.pull(false);
    open.expect_to_carry().await;
    wait_for_transport(&mut link.east_gateway, "west", Transport::Quic).await;
}

#[tokio::test]
async fn a_gateway_that_cannot_dial_any_more_uses_the_tunnels_of_its_peer_and_says_so() {
    let mut link = Link::new(&[Transport::Quic], |_| ()).await;
    link.west_gateway.apply([link.east.remote_cluster_at(&[link.east_gateway.tunnel])]);
    link.west_gateway.wait_for_tunnels(2).await;
    link.udp.pull(true);
    link.connect().await.expect_to_carry().await;
    let message = wait_for_finding(&mut link.east_gateway, "cannotDial").await;
    assert!(message.starts_with("west cannot be dialled over UDP"), "{message}");
}

#[tokio::test]
async fn a_tunnel_on_which_only_the_packets_of_the_peer_arrive_is_left() {
    let mut link = Link::new(&[Transport::Quic, Transport::Tcp], |_| ()).await;
    // Open streams keep both tunnels at both gateways, so west goes on probing them.
    let _open = [link.connect_back().await, link.connect_back().await];
    link.udp.close_inwards();
    wait_for_finding(&mut link.east_gateway, "udpBlocked").await;
    link.connect().await.expect_to_carry().await;
}

#[tokio::test]
async fn a_link_test_measures_each_transport_in_each_direction() {
    let link = Link::new(&[Transport::Quic, Transport::Tcp], |_| ()).await;
    let request = |phase, transport, seconds| link_test::Request {
        cluster: link.west.name.clone(),
        phase,
        seconds,
        transport: Some(transport),
    };
    for (phase, transport) in [(Phase::Upload, Transport::Tcp), (Phase::Download, Transport::Quic)] {
        let measured = link_test::run(&link.east_gateway.context, request(phase, transport, 1)).await.unwrap();
        assert!(
            measured.transport == transport.as_str() && measured.bytes > 0 && measured.latency.samples > 0,
            "{measured:?}"
        );
    }
    let refusal = async |request| link_test::run(&link.east_gateway.context, request).await.unwrap_err().1;
    assert_eq!(refusal(request(Phase::Idle, Transport::Quic, 31)).await, "a test takes 1 to 30 seconds, not 31");
    assert!(refusal(request(Phase::Idle, Transport::Transit, 1)).await.ends_with("no usable transit tunnel to west"));
}

#[tokio::test]
async fn gateways_agree_on_the_post_quantum_key_exchange() {
    let link = Link::new(&[Transport::Tcp], |_| ()).await;
    let west = link.west_gateway.context.identity.spiffe();
    let config = gateway_tls::client_config(&link.east_gateway.context.identity, west, gateway_tls::HTTP2_ALPN);
    let socket = TcpStream::connect(link.west_gateway.edge).await.unwrap();
    let name = gateway_tls::SERVER_NAME.try_into().unwrap();
    let session = tokio_rustls::TlsConnector::from(config).connect(name, socket).await.unwrap();
    let group = session.get_ref().1.negotiated_key_exchange_group().unwrap();
    assert_eq!(group.name(), rustls::NamedGroup::X25519MLKEM768);
}

#[tokio::test]
async fn a_quic_client_without_a_certificate_reaches_the_member_and_gets_no_tunnel() {
    let west = Cluster::new("west");
    let gateway = west.gateway("gateway", echo().await, &[]);
    let endpoint = quinn::Endpoint::client((NO_MEMBER.ip(), 0).into()).unwrap();
    let connect = async |alpn| {
        let config = tls::anonymous_client_config(west.ca.trust_roots(), tls::AllowedPeers::Any, &[alpn]);
        let config =
            quinn::ClientConfig::new(Arc::new(quinn::crypto::rustls::QuicClientConfig::try_from(config).unwrap()));
        endpoint.connect_with(config, gateway.tunnel, "gateway").unwrap().await.unwrap()
    };
    let member = connect(isthmus_wire::MEMBER_ALPN).await;
    let (mut send, mut receive) = member.open_bi().await.unwrap();
    send.write_all(b"a ClientHello").await.unwrap();
    send.shutdown().await.unwrap();
    assert_eq!(receive.read_to_end(100).await.unwrap(), b"a ClientHello");
    let reason = tokio::time::timeout(LIMIT, connect(gateway_tls::QUIC_ALPN).await.closed()).await.unwrap();
    assert!(reason.to_string().contains("needs the certificate of a gateway"), "{reason}");
}

#[tokio::test]
async fn each_worker_carries_a_tunnel_of_each_transport_and_its_streams() {
    let mut east = Cluster::new("east");
    east.own_threads = true;
    east.configure = |config| config.workers = Some(3);
    let west = Cluster::new("west");
    let mut east_gateway = east.gateway("gateway", NO_MEMBER, &[&west]);
    let west_gateway = west.gateway("gateway", NO_MEMBER, &[&east]);
    let app = TcpListener::bind("127.0.0.1:0").await.unwrap();
    west_gateway.apply(reviews(Consumers::All, &[("reviews-1", app.local_addr().unwrap())]));
    west_gateway.apply([east.remote_cluster_at(&[])]);
    east_gateway.apply([west.remote_cluster_with(&[west_gateway.tunnel], &[west_gateway.edge])]);
    east_gateway.wait_for_tunnels(6).await;
    wait_for_transport(&mut east_gateway, "west", Transport::Quic).await;
    let mut open = Vec::new();
    for _ in 0..3 {
        let mut ends = connect(&east, &east_gateway, "west", &app).await;
        ends.expect_to_carry().await;
        open.push(ends);
    }
    let tunnels = east_gateway.context.tunnels.all();
    let workers_of = |is_counted: fn(&Tunnel) -> bool| {
        tunnels
            .iter()
            .filter(|tunnel| is_counted(tunnel))
            .map(|tunnel| tunnel.worker.id())
            .collect::<HashSet<_>>()
            .len()
    };
    assert_eq!(workers_of(|tunnel| tunnel.info.transport == Transport::Tcp), 3);
    assert_eq!(workers_of(|tunnel| tunnel.streams() > 0), 3);
}

#[tokio::test]
async fn a_path_is_free_of_loss_until_packets_are_lost() {
    let link = Link::new(&[Transport::Quic], |_| ()).await;
    let is_loss_free = || link.east_gateway.context.tunnels.connectivity().borrow()[&link.west.name].path.is_loss_free;
    wait_until("the path is free of loss", is_loss_free).await;
    for tunnel in link.west_gateway.context.tunnels.all() {
        tunnel.on_loss(Instant::now());
    }
    link.connect().await.expect_to_carry().await;
    wait_until("east knows that west loses packets", || !is_loss_free()).await;
}
