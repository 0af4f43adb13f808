//! In a large mesh, the tunnels to a cluster follow its streams.

use isthmus_gateway::transport::Transport;
use isthmus_mesh::{model::Resource, statement::Consumers};

use crate::support::{Cluster, LIMIT, NO_MEMBER, Running, cable::Cable, call_until, echo, header, reviews};

/// Returns clusters without an address, which only make the mesh large.
fn bystanders() -> impl Iterator<Item = Resource> {
    (0..4).map(|number| Cluster::new(&format!("other-{number}")).remote_cluster_at(&[]))
}

fn dialled(gateway: &Running, transport: Transport) -> usize {
    let all = gateway.context.tunnels.all();
    all.iter().filter(|tunnel| tunnel.info.dialled && tunnel.info.transport == transport).count()
}

#[tokio::test]
async fn an_unused_cluster_has_one_tunnel_of_each_transport_and_gets_more_with_its_streams() {
    let mut east = Cluster::new("east");
    east.own_threads = true;
    east.configure = |config| config.workers = Some(4);
    let west = Cluster::new("west");
    let mut east_gateway = east.gateway("gateway", NO_MEMBER, &[&west]);
    let west_gateway = west.gateway("gateway", NO_MEMBER, &[&east]);
    west_gateway.apply(reviews(Consumers::All, &[("reviews-1", echo().await)]));
    west_gateway.apply([east.remote_cluster_at(&[])]);
    east_gateway.apply(bystanders().chain([west.remote_cluster_with(&[west_gateway.tunnel], &[west_gateway.edge])]));
    east_gateway.wait_for_tunnels(2).await;
    east_gateway.wait_for_report("settled", |path| path.transport_age_ms > 400).await;
    assert_eq!([dialled(&east_gateway, Transport::Quic), dialled(&east_gateway, Transport::Tcp)], [1, 1]);

    let mut calls = Vec::new();
    for tunnels in [2, 3, 4, 4] {
        calls.push(call_until(&east, east_gateway.local, &header("west"), "accepted").await);
        east_gateway.wait_for_tunnels(2 * tunnels).await;
    }
    assert_eq!(dialled(&east_gateway, Transport::Quic), 4, "one for each worker");
}

#[tokio::test]
async fn a_cluster_that_cannot_be_dialled_adds_tunnels_for_the_streams_of_its_peer() {
    let east = Cluster::new("east");
    let west = Cluster::new("west");
    let east_gateway = east.gateway("gateway", NO_MEMBER, &[&west]);
    let mut west_gateway = west.gateway("gateway", NO_MEMBER, &[&east]);
    east_gateway.apply([west.remote_cluster_at(&[])]);
    west_gateway.apply(reviews(Consumers::All, &[("reviews-1", echo().await)]));
    west_gateway.apply(bystanders().chain([east.remote_cluster_at(&[east_gateway.tunnel])]));
    let _call = call_until(&east, east_gateway.local, &header("west"), "accepted").await;
    west_gateway.wait_for_tunnels(2).await;
}

#[tokio::test]
async fn the_probe_of_a_heartbeat_that_is_left_out_finds_a_broken_path() {
    let east = Cluster::new("east");
    let west = Cluster::new("west");
    let mut east_gateway = east.gateway("gateway", NO_MEMBER, &[&west]);
    let mut west_gateway = west.gateway("gateway", NO_MEMBER, &[&east]);
    let cable = Cable::new(west_gateway.tunnel).await;
    west_gateway.apply([east.remote_cluster_at(&[])]);
    east_gateway.apply(bystanders().chain([west.remote_cluster_at(&[cable.address])]));
    east_gateway.wait_for_tunnels(1).await;
    east_gateway.apply([Resource::Heartbeat { statement: "AQ==".into() }]);
    let arrived = async { while west_gateway.reports.recv().await.unwrap().heartbeats.is_empty() {} };
    tokio::time::timeout(LIMIT, arrived).await.unwrap();

    cable.pull(true);
    east_gateway.apply([Resource::Heartbeat { statement: "Ag==".into() }]);
    let suspect = east_gateway.wait_for_path("suspect", 0).await;
    assert!(suspect.idle_ms < 8_000, "the probe of an idle tunnel would come after 10 s: {suspect:?}");
}

#[tokio::test]
async fn a_burst_of_streams_raises_the_limit_of_its_tunnel() {
    let east = Cluster::new("east");
    let west = Cluster::new("west");
    let mut east_gateway = east.gateway("gateway", NO_MEMBER, &[&west]);
    let west_gateway = west.gateway("gateway", NO_MEMBER, &[&east]);
    west_gateway.apply([east.remote_cluster_at(&[])]);
    east_gateway.apply([west.remote_cluster_at(&[west_gateway.tunnel])]);
    east_gateway.wait_for_tunnels(1).await;
    let tunnel = east_gateway.context.tunnels.all().remove(0);
    let mut streams = Vec::new();
    for _ in 0..2_000 {
        let mut halves = tokio::time::timeout(LIMIT, tunnel.connection.open()).await.unwrap().unwrap();
        halves.send.write(vec![isthmus_wire::frame::MAGIC].into()).await.unwrap();
        streams.push(halves);
    }
}
