//! Streams through two gateways, and the reason of each refusal.

use crate::support;
use std::net::SocketAddr;

use crate::support::{Cluster, NO_MEMBER, Running, call, call_until, echo, header, reviews};
use isthmus_mesh::{
    model::{Resource, Splits},
    name::ServiceName,
    split::{Part, Split},
    statement::Consumers,
};
use isthmus_wire::tunnel::{Header, open_response};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// Returns east and west with tunnels between them, and `reviews` in west at `endpoints`.
async fn mesh(consumers: Consumers, endpoints: &[(&str, SocketAddr)]) -> (Cluster, Cluster, Running, Running) {
    let mut east = Cluster::new("east");
    let mut west = Cluster::new("west");
    east.own_threads = true;
    west.own_threads = true;
    let mut east_gateway = east.gateway("gateway", NO_MEMBER, &[&west]);
    let west_gateway = west.gateway("gateway", NO_MEMBER, &[&east]);
    west_gateway.apply(reviews(consumers, endpoints));
    west_gateway.apply([east.remote_cluster_at(&[east_gateway.tunnel])]);
    east_gateway.apply([west.remote_cluster_at(&[west_gateway.tunnel])]);
    east_gateway.wait_for_tunnels(2).await;
    (east, west, east_gateway, west_gateway)
}

#[tokio::test]
async fn a_stream_is_answered_before_its_first_byte_and_carries_bytes_in_both_directions() {
    let (east, _west, east_gateway, west_gateway) = mesh(Consumers::All, &[("reviews-1", echo().await)]).await;
    let mut call = call(&east, east_gateway.local, &header("west"), b"client hello").await;
    let open_response::Outcome::Accept(accept) = &call.answer else { panic!("{:?}", call.answer) };
    assert_eq!((accept.endpoint_id.as_str(), accept.gateway.as_str()), ("reviews-1", "gateway-west"));
    assert_eq!(accept.local_gateway, "gateway-east");
    assert!(accept.tunnel.starts_with("west/") && accept.rtt_us > 0, "{accept:?}");
    assert_eq!(west_gateway.context.connection_counts.count(&"reviews-1".parse().unwrap()), 1);
    let big = vec![7; 3_000_000];
    let (mut from, mut to) = call.tcp.split();
    let mut received = call.buffer.split().to_vec();
    let expected = b"client hello".len() + big.len();
    let read = async {
        let mut rest = vec![0; expected - received.len()];
        from.read_exact(&mut rest).await.unwrap();
        rest
    };
    let (written, rest) = tokio::join!(to.write_all(&big), read);
    written.unwrap();
    received.extend(rest);
    assert!(received.starts_with(b"client hello") && received.ends_with(&big[..1000]));
    assert!(call.finish().await.is_empty(), "the echo server closes when its client does");
}

#[tokio::test]
async fn a_stream_is_answered_also_if_its_endpoint_stays_silent() {
    let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoints = [("reviews-1", silent.local_addr().unwrap())];
    let (east, _west, east_gateway, _west_gateway) = mesh(Consumers::All, &endpoints).await;
    let mut call = call(&east, east_gateway.local, &header("west"), b"client hello").await;
    assert_eq!(call.outcome(), "accepted");
    call.tcp.shutdown().await.unwrap();
    let mut received = Vec::new();
    silent.accept().await.unwrap().0.read_to_end(&mut received).await.unwrap();
    assert_eq!(received, b"client hello");
}

#[tokio::test]
async fn each_refusal_has_its_reason() {
    let only_north = Consumers::Clusters(vec!["north".parse().unwrap()]);
    let (east, west, east_gateway, west_gateway) = mesh(only_north, &[("dead", NO_MEMBER)]).await;
    let outcome =
        async |cluster: &Cluster, header: &Header| call(cluster, east_gateway.local, header, b"x").await.outcome();
    assert_eq!(outcome(&east, &header("west")).await, "not_exported");
    west_gateway.apply(reviews(Consumers::All, &[("dead", NO_MEMBER)]));
    assert_eq!(outcome(&east, &header("west")).await, "no_endpoint");
    let alive = echo().await;
    west_gateway.apply(reviews(Consumers::All, &[("dead", NO_MEMBER), ("alive", alive)]));
    for _ in 0..8 {
        assert_eq!(outcome(&east, &header("west")).await, "accepted", "another endpoint accepts it");
    }
    assert_eq!(outcome(&east, &Header { endpoint_id: "dead".into(), ..header("west") }).await, "no_endpoint");
    assert_eq!(outcome(&east, &Header { port: 99_999, ..header("west") }).await, "forbidden");
    assert_eq!(outcome(&east, &header("south")).await, "no_tunnel");
    assert_eq!(outcome(&west, &header("west")).await, "forbidden", "a gateway credential of another cluster");
}

#[tokio::test]
async fn a_part_is_reached_only_through_the_export_and_the_ports_of_its_split() {
    let (east, _west, east_gateway, west_gateway) = mesh(Consumers::All, &[("reviews-1", echo().await)]).await;
    let mut canary = reviews(Consumers::All, &[("canary-1", echo().await)]);
    let name: ServiceName = "bookinfo/reviews-canary".parse().unwrap();
    for resource in &mut canary {
        match resource {
            Resource::Service(service) => {
                service.name = name.clone();
                service.exported = None;
            }
            Resource::Endpoints(endpoints) => endpoints.service = name.clone(),
            _ => {}
        }
    }
    west_gateway.apply(canary);
    let to_part = Header { part: "reviews-canary".into(), ..header("west") };
    let outcome = async |header: &Header| call(&east, east_gateway.local, header, b"x").await.outcome();
    assert_eq!(outcome(&to_part).await, "no_endpoint", "no split has it");
    let part = Part { service: name, port: None, labels: Default::default(), weight: 10, zones: vec![] };
    let local = vec![Split { ports: [u16::try_from(to_part.port).unwrap()].into(), parts: vec![part] }];
    let service = "bookinfo/reviews".parse().unwrap();
    west_gateway.apply([Resource::Splits(Splits { service, local, remote: Default::default() })]);
    let answer = call(&east, east_gateway.local, &to_part, b"x").await.answer;
    assert!(
        matches!(&answer, open_response::Outcome::Accept(accept) if accept.endpoint_id == "canary-1"),
        "{answer:?}"
    );
    assert_eq!(outcome(&Header { port: to_part.port + 1, ..to_part.clone() }).await, "no_endpoint");
    assert_eq!(outcome(&Header { service: "reviews-canary".into(), ..header("west") }).await, "not_exported");
    west_gateway.apply(reviews(Consumers::Clusters(vec![]), &[]));
    assert_eq!(outcome(&to_part).await, "not_exported");
}

#[tokio::test]
async fn a_draining_gateway_notifies_peers_and_their_sidecars_and_finishes_open_streams() {
    use isthmus_wire::tunnel::path_update::State;
    let (east, _west, mut east_gateway, west_gateway) = mesh(Consumers::All, &[("reviews-1", echo().await)]).await;
    let mut updates = support::subscribe(&east, east_gateway.local).await;
    let open = call_until(&east, east_gateway.local, &header("west"), "accepted").await;
    west_gateway.trigger.drain("a test");
    east_gateway.wait_for_path("draining", 0).await;
    let notified = tokio::time::timeout(support::LIMIT, async {
        while let Some(update) = updates.recv().await {
            if update.cluster == "west" && update.state() == State::Draining {
                return;
            }
        }
    });
    notified.await.unwrap();
    assert_eq!(call(&east, east_gateway.local, &header("west"), b"").await.outcome(), "no_tunnel");
    let mut open = open;
    open.tcp.write_all(b"last bytes").await.unwrap();
    assert_eq!(open.finish().await, b"last bytes");
    tokio::time::timeout(support::LIMIT, west_gateway.task).await.unwrap().unwrap();
}

#[tokio::test]
async fn a_path_drains_while_only_the_tunnels_that_the_peer_dialled_are_left() {
    use isthmus_gateway::transport::connection::CloseCode;
    let (east, west, mut east_gateway, west_gateway) = mesh(Consumers::All, &[]).await;
    east_gateway.apply(reviews(Consumers::All, &[("reviews-1", echo().await)]));
    support::wait_until_complete(&west_gateway).await;
    let _delays_the_end = call_until(&west, west_gateway.local, &header("east"), "accepted").await;
    west_gateway.trigger.drain("a test");
    call_until(&east, east_gateway.local, &header("west"), "no_tunnel").await;
    east_gateway.wait_for_path("draining", 0).await;

    let tunnels = &east_gateway.context.tunnels;
    for tunnel in tunnels.all().iter().filter(|tunnel| tunnel.info.dialled) {
        tunnel.connection.close(CloseCode::Unused, "a test");
        tunnels.remove(tunnel);
    }
    let paths = tunnels.path_details(std::time::Instant::now());
    assert_eq!(paths.values().next().unwrap().status.state.as_str(), "draining");
}

#[tokio::test]
async fn a_withdrawn_export_ends_open_streams_and_new_ones_reach_no_workload() {
    let only = |cluster: &str| Consumers::Clusters(vec![cluster.parse().unwrap()]);
    let endpoints = [("reviews-1", echo().await)];
    let (east, _west, east_gateway, west_gateway) = mesh(Consumers::All, &endpoints).await;
    let workload = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    workload.set_nonblocking(true).unwrap();
    let to_north = reviews(only("north"), &[("reviews-2", workload.local_addr().unwrap())]);
    for (changed, removed) in [(to_north, vec![]), (vec![], vec!["service/bookinfo/reviews".to_owned()])] {
        west_gateway.apply(reviews(Consumers::All, &endpoints));
        let mut open = call_until(&east, east_gateway.local, &header("west"), "accepted").await.tcp;
        west_gateway.apply(reviews(only("east"), &endpoints));
        open.write_u8(7).await.unwrap();
        assert_eq!(open.read_u8().await.unwrap(), 7, "east is still a consumer");

        west_gateway.context.snapshots.apply(changed, &removed);
        let end = tokio::time::timeout(support::LIMIT, open.read_u8()).await.expect("the stream ends");
        assert_eq!(end.unwrap_err().kind(), std::io::ErrorKind::ConnectionReset);
        call_until(&east, east_gateway.local, &header("west"), "not_exported").await;
        assert!(workload.accept().is_err(), "the gateway has connected to the workload");
    }
}

#[tokio::test]
async fn an_ejection_ends_open_streams_without_the_help_of_the_ejected_cluster() {
    let (east, west, east_gateway, west_gateway) = mesh(Consumers::All, &[("reviews-1", echo().await)]).await;
    let remove_cluster = || drop(west_gateway.context.snapshots.apply([], &["cluster/east".into()]));
    let remove_roots = || west_gateway.context.identity.set_trust(west.ca.trust_roots());
    for eject in [&remove_cluster as &dyn Fn(), &remove_roots] {
        west_gateway.apply([east.remote_cluster_at(&[east_gateway.tunnel])]);
        let mut open = call_until(&east, east_gateway.local, &header("west"), "accepted").await.tcp;
        eject();
        let end = tokio::time::timeout(support::LIMIT, open.read_u8()).await.expect("the stream ends");
        assert_eq!(end.unwrap_err().kind(), std::io::ErrorKind::ConnectionReset);
    }
}
