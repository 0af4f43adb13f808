//! Lanes between two gateways: what they carry, what may enter them, and what ends them. The tests play both proxies.

use bytes::BytesMut;
use isthmus_gateway::{
    Config, frame_reader,
    transport::{
        connection::CloseCode,
        tls::{LANE_ALPN, SERVER_NAME, client_config},
    },
};
use isthmus_mesh::{
    model::{Resource, TransitExclusion},
    name::SpiffeId,
    statement::Consumers,
};
use isthmus_wire::{
    frame::{self, Kind},
    tunnel::{Header, Lanes, OpenResponse, Reason, Resume, ResumeResponse, open_response::Outcome},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    time::timeout,
};
use tokio_rustls::TlsConnector;

use crate::{
    legs::further_leg,
    links::link::{Ends, expect_reset, reset, wait_until},
    support::{Call, Cluster, LIMIT, NO_MEMBER, Running, call, reviews, service, subscribe, wait_for_update},
};

/// East dials west.
struct Mesh {
    east: Cluster,
    west: Cluster,
    east_gateway: Running,
    west_gateway: Running,
    proxy: TcpListener,
}

/// Lanes are forced, because a busy machine looks like a bad path.
fn with_lanes(config: &mut Config) {
    config.lanes = true;
    config.force_lanes = true;
}

fn request(hands_over: Option<u64>) -> Header {
    let leg = further_leg("reviews-1");
    Header { resume: leg.resume.clone().map(|resume| Resume { lane: true, hands_over, ..resume }), ..leg }
}

impl Mesh {
    async fn new(in_east: fn(&mut Config), in_west: fn(&mut Config)) -> Self {
        let mut east = Cluster::new("east");
        let mut west = Cluster::new("west");
        east.configure = in_east;
        west.configure = in_west;
        let mut east_gateway = east.gateway("gateway", NO_MEMBER, &[&west]);
        let west_gateway = west.gateway("gateway", NO_MEMBER, &[&east]);
        let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
        west_gateway.apply(reviews(Consumers::All, &[("reviews-1", proxy.local_addr().unwrap())]));
        west_gateway.apply([east.remote_cluster_at(&[])]);
        east_gateway.apply([west.remote_cluster_with(&[west_gateway.tunnel], &[west_gateway.edge])]);
        east_gateway.wait_for_tunnels(4).await;
        wait_until("west has all tunnels", || west_gateway.context.tunnels.all().len() >= 4).await;
        Self { east, west, east_gateway, west_gateway, proxy }
    }

    async fn call(&self, header: &Header) -> Call {
        call(&self.east, self.east_gateway.local, header, b"").await
    }

    /// Asks for a lane. The server's proxy sends a byte right behind its response.
    async fn ask(&self, handover: bool) -> (Call, TcpStream) {
        let server = async {
            let (mut server, _) = self.proxy.accept().await.unwrap();
            assert_eq!(frame_reader::first(&mut server, &mut BytesMut::new()).await.unwrap().0, Kind::Resume);
            let response =
                frame::encode(Kind::ResumeResponse, &ResumeResponse { handover, ..ResumeResponse::default() });
            server.write_all(&[&response.unwrap()[..], &b"!"[..]].concat()).await.unwrap();
            server
        };
        let header = request(Some(0));
        let (call, server) = tokio::join!(self.call(&header), timeout(LIMIT, server));
        let server = server.unwrap_or_else(|_| panic!("{:?}", call.answer));
        (call, server)
    }

    async fn open(&self) -> Ends {
        let (mut call, server) = self.ask(true).await;
        assert_eq!(call.outcome(), "accepted");
        assert_eq!(frame_reader::first(&mut call.tcp, &mut call.buffer).await.unwrap().0, Kind::ResumeResponse);
        assert_eq!((&call.buffer[..]).chain(&mut call.tcp).read_u8().await.unwrap(), b'!');
        Ends { client: call.tcp, server }
    }

    /// Sends a header to west as a gateway of east that checks nothing itself, and returns the reason of the refusal.
    async fn refusal_of_west(&self, header: &Header) -> Reason {
        let west = SpiffeId::system(self.west.ca.trust_domain(), "gateway").unwrap();
        let connector = TlsConnector::from(client_config(&self.east_gateway.context.identity, west, LANE_ALPN));
        let socket = TcpStream::connect(self.west_gateway.edge).await.unwrap();
        let mut session = connector.connect(SERVER_NAME.try_into().unwrap(), socket).await.unwrap();
        let mut buffer = BytesMut::new();
        frame_reader::first(&mut session, &mut buffer).await.unwrap();
        session.write_all(&frame::encode(Kind::Header, header).unwrap()).await.unwrap();
        let answer = frame_reader::first(&mut session, &mut buffer).await.unwrap();
        match frame::decode::<OpenResponse>(Kind::OpenResponse, answer).unwrap().outcome {
            Some(Outcome::Refuse(refused)) => refused.reason(),
            other => panic!("{other:?}"),
        }
    }

    fn streams(&self) -> [usize; 2] {
        [&self.east_gateway, &self.west_gateway]
            .map(|gateway| gateway.context.tunnels.all().iter().map(|tunnel| tunnel.streams()).sum())
    }
}

#[tokio::test]
async fn a_lane_carries_both_directions_beside_its_tunnel_and_counts_as_its_stream() {
    let mesh = Mesh::new(with_lanes, with_lanes).await;
    let mut updates = subscribe(&mesh.east, mesh.east_gateway.local).await;
    wait_for_update(&mut updates, "lanes are offered", |update| update.lanes() == Lanes::Forced).await;
    let mut ends = mesh.open().await;
    ends.expect_to_carry().await;
    assert_eq!(mesh.streams(), [1, 1]);
    let owner = mesh.east_gateway.context.tunnels.all().into_iter().find(|tunnel| tunnel.streams() == 1).unwrap();
    assert_eq!(owner.traffic.total().sent, 700_000);
    assert!(owner.connection.stats().bytes_delivered < 350_000);
    ends.expect_orderly_end().await;
    wait_until("the lane is closed", || mesh.streams() == [0, 0]).await;
}

#[tokio::test]
async fn both_clusters_must_turn_lanes_on_and_the_server_must_have_an_address() {
    for mesh in [Mesh::new(with_lanes, |_| ()).await, Mesh::new(|_| (), with_lanes).await] {
        assert_eq!(mesh.call(&request(Some(0))).await.outcome(), "no_tunnel");
    }
    let mesh = Mesh::new(with_lanes, with_lanes).await;
    let back = Header { cluster: "east".into(), ..request(Some(0)) };
    assert_eq!(call(&mesh.west, mesh.west_gateway.local, &back, b"").await.outcome(), "no_tunnel");
}

#[tokio::test]
async fn only_a_handover_that_passes_all_checks_enters_a_lane() {
    let mesh = Mesh::new(with_lanes, with_lanes).await;
    assert_eq!(mesh.call(&request(None)).await.outcome(), "forbidden", "the client asks for a repair");
    assert_eq!(mesh.ask(false).await.0.outcome(), "no_endpoint", "the server answers with a repair");

    let owner = mesh.east_gateway.context.tunnels.all()[0].peer.tunnel_number;
    let source_identity = "spiffe://east.mesh.test/ns/bookinfo/sa/page".to_owned();
    let valid = Header { owner, source_identity, ..request(Some(0)) };
    for (header, reason) in [
        (Header { resume: None, ..valid.clone() }, Reason::Forbidden),
        (Header { resume: request(None).resume, ..valid.clone() }, Reason::Forbidden),
        (Header { source_identity: "spiffe://north.mesh.test/ns/a/sa/b".into(), ..valid.clone() }, Reason::Forbidden),
        (Header { service: "ledger".into(), ..valid.clone() }, Reason::NotExported),
        (Header { owner: !owner, ..valid.clone() }, Reason::NoTunnel),
    ] {
        assert_eq!(mesh.refusal_of_west(&header).await, reason, "{header:?}");
    }
    let places = &mesh.west_gateway.context.limits.lanes;
    places.forget_permits(places.available_permits());
    assert_eq!(mesh.call(&valid).await.outcome(), "overloaded");
}

#[tokio::test]
async fn a_lane_is_reset_with_its_export_its_constraints_and_its_tunnel() {
    let causes: [fn(&Mesh); 3] = [
        |mesh| mesh.west_gateway.apply(reviews(Consumers::Clusters(vec!["north".parse().unwrap()]), &[])),
        |mesh| {
            let exclusion = TransitExclusion { service: service(), clusters: [mesh.west.name.clone()].into() };
            mesh.east_gateway.apply([Resource::TransitExclusion(exclusion)]);
        },
        |mesh| {
            for tunnel in mesh.west_gateway.context.tunnels.all() {
                tunnel.connection.close(CloseCode::UnknownCluster, "ejected");
            }
        },
    ];
    for cause in causes {
        let mesh = Mesh::new(with_lanes, with_lanes).await;
        let ends = mesh.open().await;
        cause(&mesh);
        expect_reset(ends.client).await;
        expect_reset(ends.server).await;
    }
}

#[tokio::test]
async fn the_last_bytes_of_a_proxy_that_resets_still_arrive() {
    let mesh = Mesh::new(with_lanes, with_lanes).await;
    let Ends { mut client, mut server } = mesh.open().await;
    client.write_u8(7).await.unwrap();
    reset(client);
    assert_eq!(server.read_u8().await.unwrap(), 7);
    wait_until("the lane is closed", || mesh.streams() == [0, 0]).await;
}
