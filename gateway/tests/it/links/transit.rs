//! Two clusters without addresses reach each other through a third one that offers transit.

use isthmus_gateway::{Config, stream::Stream, throttling::Rates, transport::Transport};
use isthmus_mesh::{
    model::{Resource, TransitExclusion},
    statement::Consumers,
};
use isthmus_wire::tunnel::{Header, Purpose};
use tokio::net::TcpListener;

use crate::{
    links::link::{Ends, connect, expect_reset, wait_for_transport, wait_until},
    support::{Cluster, LIMIT, NO_MEMBER, Running, cable::Cable, call, call_until, header, reviews, service},
    udp::mesh::{Flow, Server, expect_end, udp_header, udp_service},
};

struct Mesh {
    east: Cluster,
    west: Cluster,
    hub: Cluster,
    east_gateway: Running,
    west_gateway: Running,
    hub_gateway: Running,
    app: TcpListener,
}

impl Mesh {
    async fn new(configure_hub: fn(&mut Config)) -> Self {
        let east = Cluster::new("east");
        let west = Cluster::new("west");
        let mut hub = Cluster::new("hub");
        hub.configure = configure_hub;
        let east_gateway = east.gateway("gateway", NO_MEMBER, &[&west, &hub]);
        let west_gateway = west.gateway("gateway", NO_MEMBER, &[&east, &hub]);
        let hub_gateway = hub.gateway("gateway", NO_MEMBER, &[&east, &west]);
        let app = TcpListener::bind("127.0.0.1:0").await.unwrap();
        hub_gateway.apply([east.remote_cluster_at(&[]), west.remote_cluster_at(&[])]);
        // One half of the way is QUIC, and the other one TCP.
        east_gateway.apply([hub.remote_cluster_at(&[hub_gateway.tunnel]), west.remote_cluster_at(&[])]);
        west_gateway.apply([hub.remote_cluster_with(&[], &[hub_gateway.edge]), east.remote_cluster_at(&[])]);
        for gateway in [&east_gateway, &west_gateway] {
            gateway.apply(reviews(Consumers::All, &[("reviews-1", app.local_addr().unwrap())]));
        }
        Self { east, west, hub, east_gateway, west_gateway, hub_gateway, app }
    }

    async fn with_transit() -> Self {
        let mut mesh = Self::new(|config| config.transit = true).await;
        wait_for_transport(&mut mesh.east_gateway, "west", Transport::Transit).await;
        mesh
    }

    async fn connect(&self) -> Ends {
        connect(&self.east, &self.east_gateway, "west", &self.app).await
    }

    async fn expect_outcome(&self, outcome: &str) -> String {
        format!("{:?}", call_until(&self.east, self.east_gateway.local, &header("west"), outcome).await.answer)
    }
}

#[tokio::test]
async fn both_call_each_other_until_a_direct_link_takes_over() {
    let mut mesh = Mesh::with_transit().await;
    let mut open = mesh.connect().await;
    let mut back = connect(&mesh.west, &mesh.west_gateway, "east", &mesh.app).await;
    back.expect_to_carry().await;
    back.expect_orderly_end().await;
    assert_eq!(mesh.east_gateway.wait_for_report("west", |path| path.cluster == "west").await.via, "hub");
    mesh.east_gateway.apply([mesh.west.remote_cluster_at(&[mesh.west_gateway.tunnel])]);
    wait_for_transport(&mut mesh.east_gateway, "west", Transport::Quic).await;
    open.expect_to_carry().await;
}

#[tokio::test]
async fn transit_follows_its_first_half_to_another_transport() {
    let mut mesh = Mesh::with_transit().await;
    let cable = Cable::new(mesh.hub_gateway.tunnel).await;
    mesh.east_gateway.apply([mesh.hub.remote_cluster_with(&[cable.address], &[mesh.hub_gateway.edge])]);
    let carriers = |gateway: &Running| -> Vec<String> {
        let tunnels = gateway.context.tunnels.all();
        tunnels.iter().filter_map(|tunnel| Some(tunnel.info.carrier.as_ref()?.info.id.clone())).collect()
    };
    wait_for_transport(&mut mesh.east_gateway, "hub", Transport::Quic).await;
    mesh.connect().await.expect_to_carry().await;
    cable.pull(true);
    wait_until("transit runs over TCP", || carriers(&mesh.east_gateway).iter().any(|id| id.contains("/tcp/"))).await;
    mesh.connect().await.expect_to_carry().await;
}

#[tokio::test]
async fn transit_leaves_a_throttled_half_and_keeps_its_open_streams() {
    let mesh = Mesh::with_transit().await;
    let hub = &mesh.hub.name;
    let tunnels = &mesh.east_gateway.context.tunnels;
    let carrier_over = |transport| {
        let active = tunnels.all().into_iter().filter(|tunnel| tunnel.info.dialled && !tunnel.is_draining());
        active.filter_map(|tunnel| tunnel.info.carrier.clone()).find(|carrier| carrier.info.transport == transport)
    };
    // Only a tunnel in use is examined for throttling, and east has no stream of its own to the hub.
    let is_quic_in_use = || carrier_over(Transport::Quic).is_some_and(|carrier| carrier.is_in_use());
    wait_until("transit counts as a use of QUIC", is_quic_in_use).await;
    mesh.east_gateway.apply([mesh.hub.remote_cluster_with(&[mesh.hub_gateway.tunnel], &[mesh.hub_gateway.edge])]);
    wait_until("TCP stands by", || tunnels.usable(hub, Some(Transport::Tcp)).is_some()).await;
    let mut open = mesh.connect().await;

    tunnels.set_throttled(hub, Some(Rates { quic: 1e6, tcp: 100e6 }));
    let has_moved = || carrier_over(Transport::Tcp).is_some() && carrier_over(Transport::Quic).is_none();
    wait_until("transit has moved to TCP", has_moved).await;
    mesh.connect().await.expect_to_carry().await;
    open.expect_to_carry().await;
}

#[tokio::test]
async fn transit_is_off_by_default_also_for_a_gateway_that_asks_without_an_offer() {
    let mesh = Mesh::new(|_| ()).await;
    wait_until("both reach the hub", || mesh.hub_gateway.context.tunnels.are_complete()).await;
    wait_until("east has its tunnel", || !mesh.east_gateway.context.tunnels.all().is_empty()).await;
    let to_hub = mesh.east_gateway.context.tunnels.all().remove(0);
    let transit = Header { purpose: Purpose::Transit.into(), ..header("west") };
    let Err(refused) = Stream::open(&to_hub, transit, b"").await.unwrap() else { panic!("the hub gives transit") };
    assert_eq!(refused.detail, "hub gives no transit");
    mesh.expect_outcome("no_tunnel").await;
}

#[tokio::test]
async fn an_export_to_the_hub_is_none_to_the_cluster_behind_it_and_sidecars_cannot_ask_for_transit() {
    let mesh = Mesh::with_transit().await;
    let open = mesh.connect().await;
    let endpoints = [("reviews-1", mesh.app.local_addr().unwrap())];
    mesh.west_gateway.apply(reviews(Consumers::Clusters(vec!["hub".parse().unwrap()]), &endpoints));
    expect_reset(open.client).await;
    mesh.expect_outcome("not_exported").await;
    let transit = Header { purpose: Purpose::Transit.into(), ..header("hub") };
    assert_eq!(call(&mesh.east, mesh.east_gateway.local, &transit, b"").await.outcome(), "forbidden");
}

#[tokio::test]
async fn a_constraint_that_rules_out_the_destination_ends_open_streams() {
    let mesh = Mesh::with_transit().await;
    let open = mesh.connect().await;
    let clusters = ["west".parse().unwrap()].into();
    mesh.east_gateway.apply([Resource::TransitExclusion(TransitExclusion { service: service(), clusters })]);
    tokio::join!(expect_reset(open.client), expect_reset(open.server));
}

#[tokio::test]
async fn a_constraint_that_rules_out_the_hub_ends_open_streams_and_refuses_new_ones() {
    let mesh = Mesh::with_transit().await;
    let open = mesh.connect().await;
    let exclusion =
        Resource::TransitExclusion(TransitExclusion { service: service(), clusters: ["hub".parse().unwrap()].into() });
    let key = exclusion.key();
    mesh.east_gateway.apply([exclusion]);
    tokio::join!(expect_reset(open.client), expect_reset(open.server));
    let answer = mesh.expect_outcome("no_tunnel").await;
    assert!(answer.contains("only hub gives transit, and the constraints"), "{answer}");
    mesh.east_gateway.context.snapshots.apply([], &[key]);
    mesh.expect_outcome("accepted").await;
}

#[tokio::test]
async fn a_udp_flow_passes_through_the_hub_until_the_policy_rules_that_out() {
    let mesh = Mesh::with_transit().await;
    let server = Server::at("127.0.0.1:0").await;
    mesh.west_gateway.apply(udp_service(Consumers::All, &[("reviews-1", server.address())]));
    let mut flow = Flow::of(call_until(&mesh.east, mesh.east_gateway.local, &udp_header(), "accepted").await);
    flow.expect_echo(&server, b"query").await;
    let clusters = ["hub".parse().unwrap()].into();
    mesh.east_gateway.apply([Resource::TransitExclusion(TransitExclusion { service: service(), clusters })]);
    assert_eq!(flow.receive().await, None);
    expect_end(&mesh.east_gateway, "out", "transit_forbidden").await;
}

#[tokio::test]
async fn an_ejection_that_any_of_the_three_knows_ends_the_streams() {
    type Ejection = fn(&Mesh) -> (&Running, &str);
    let ejections: [Ejection; 3] = [
        |mesh| (&mesh.west_gateway, "cluster/east"),
        |mesh| (&mesh.hub_gateway, "cluster/east"),
        |mesh| (&mesh.east_gateway, "cluster/hub"),
    ];
    for ejection in ejections {
        let mesh = Mesh::with_transit().await;
        let open = mesh.connect().await;
        let (gateway, key) = ejection(&mesh);
        gateway.context.snapshots.apply([], &[key.into()]);
        tokio::join!(expect_reset(open.client), expect_reset(open.server));
    }
}

#[tokio::test]
async fn idle_tunnels_in_transit_delay_no_drain() {
    for is_hub in [true, false] {
        let mut mesh = Mesh::with_transit().await;
        let gateway = if is_hub { &mut mesh.hub_gateway } else { &mut mesh.east_gateway };
        gateway.trigger.drain("a test");
        tokio::time::timeout(LIMIT, &mut gateway.task).await.expect("the drain ends").unwrap();
    }
}
