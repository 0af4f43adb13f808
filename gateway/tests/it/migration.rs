//! Tunnels whose dialling gateway gets another port or address, because a NAT on the way forgets its mappings.

use std::net::SocketAddr;

use crate::support::{Call, Cluster, LIMIT, NO_MEMBER, Running, cable::Cable, call_until, header, reviews, route_of};
use isthmus_mesh::statement::Consumers;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::TcpListener,
};

/// More than the window of a new path, so that data also needs acknowledgements.
const PART: usize = 1_000_000;

/// East dials west over a cable.
struct Mesh {
    east: Cluster,
    west: Cluster,
    east_gateway: Running,
    west_gateway: Running,
    cable: Cable,
    app: TcpListener,
}

impl Mesh {
    /// Both clusters have the same application. West has addresses to dial east if `west_dials` is true.
    async fn new(west_dials: bool) -> Self {
        let east = Cluster::new("east");
        let mut west = Cluster::new("west");
        // With this many workers, a new address almost always leads to another one.
        west.own_threads = true;
        west.configure = |config| config.workers = Some(8);
        let mut east_gateway = east.gateway("gateway", NO_MEMBER, &[&west]);
        let west_gateway = west.gateway("gateway", NO_MEMBER, &[&east]);
        let cable = Cable::new(west_gateway.tunnel).await;
        let app = TcpListener::bind("127.0.0.1:0").await.unwrap();
        for gateway in [&east_gateway, &west_gateway] {
            gateway.apply(reviews(Consumers::All, &[("reviews-1", app.local_addr().unwrap())]));
        }
        let east_addresses = if west_dials { vec![east_gateway.tunnel] } else { vec![] };
        west_gateway.apply([east.remote_cluster_at(&east_addresses)]);
        east_gateway.apply([west.remote_cluster_at(&[cable.address])]);
        east_gateway.wait_for_tunnels(2).await;
        Self { east, west, east_gateway, west_gateway, cable, app }
    }

    /// Checks that the open stream of `call` carries bytes both ways while the port of east changes, then its address.
    async fn expect_open_stream_to_survive(&self, mut call: Call) {
        let (mut app, _) = self.app.accept().await.unwrap();
        let addresses = || self.west_gateway.context.tunnels.all().iter().map(addresses_of).collect::<Vec<_>>();
        let mut before = addresses();
        carry(&mut app, &mut call.tcp).await;
        for source in ["127.0.0.1", "127.0.0.2"] {
            let source = source.parse().unwrap();
            self.cable.remap(source).await;
            carry(&mut app, &mut call.tcp).await;
            carry(&mut call.tcp, &mut app).await;
            let now = addresses();
            let moved = |(id, address): &(String, SocketAddr)| {
                before.iter().any(|(before, old)| before == id && old != address && address.ip() == source)
            };
            assert!(now.iter().any(moved), "no tunnel moved to {source}: {before:?}, {now:?}");
            before = now;
        }
    }
}

fn addresses_of(tunnel: &std::sync::Arc<isthmus_gateway::tunnel::Tunnel>) -> (String, SocketAddr) {
    (tunnel.info.id.clone(), tunnel.connection.remote_address())
}

/// Sends bytes from one end of a stream to the other.
async fn carry(from: &mut (impl AsyncWrite + Unpin), to: &mut (impl AsyncRead + Unpin)) {
    let part = vec![7; PART];
    let mut received = vec![0; PART];
    let carried = async { tokio::try_join!(from.write_all(&part), to.read_exact(&mut received)) };
    tokio::time::timeout(LIMIT, carried).await.expect("the stream stalled").expect("the stream broke");
    assert!(received == part);
}

#[tokio::test]
async fn an_open_stream_survives_a_new_port_and_a_new_address_of_the_gateway_that_opened_it() {
    let mesh = Mesh::new(true).await;
    let call = call_until(&mesh.east, mesh.east_gateway.local, &header("west"), "accepted").await;
    mesh.expect_open_stream_to_survive(call).await;
}

#[tokio::test]
async fn an_open_stream_survives_a_new_port_and_a_new_address_of_the_gateway_that_accepted_it() {
    let mesh = Mesh::new(false).await;
    let call = call_until(&mesh.west, mesh.west_gateway.local, &header("east"), "accepted").await;
    assert!(route_of(&call).1.ends_with("/in"), "west uses the tunnels that east dialled");
    mesh.expect_open_stream_to_survive(call).await;
}
