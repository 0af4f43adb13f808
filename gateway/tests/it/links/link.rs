//! Two clusters, of which east dials west over cables, and the checks that the tests of links share.

use std::{io, time::Duration};

use isthmus_gateway::{Config, transport::Transport};
use isthmus_mesh::statement::Consumers;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    time::timeout,
};

use crate::support::{
    Cluster, LIMIT, NO_MEMBER, Running,
    cable::{Cable, TcpCable},
    call_until, header, reviews,
};

pub struct Link {
    pub east: Cluster,
    pub west: Cluster,
    pub east_gateway: Running,
    pub west_gateway: Running,
    pub udp: Cable,
    pub tcp: TcpCable,
    /// The endpoint of both clusters.
    pub app: TcpListener,
}

/// The two ends of a connection through the gateways.
pub struct Ends {
    pub client: TcpStream,
    pub server: TcpStream,
}

impl Link {
    /// Starts both gateways. West publishes an address for each of `transports`, and the first one is in use.
    pub async fn new(transports: &[Transport], configure: fn(&mut Config)) -> Self {
        let mut east = Cluster::new("east");
        let mut west = Cluster::new("west");
        east.configure = configure;
        west.configure = configure;
        let east_gateway = east.gateway("gateway", NO_MEMBER, &[&west]);
        let west_gateway = west.gateway("gateway", NO_MEMBER, &[&east]);
        let udp = Cable::new(west_gateway.tunnel).await;
        let tcp = TcpCable::new(west_gateway.edge).await;
        let app = TcpListener::bind("127.0.0.1:0").await.unwrap();
        for gateway in [&east_gateway, &west_gateway] {
            gateway.apply(reviews(Consumers::All, &[("reviews-1", app.local_addr().unwrap())]));
        }
        let published = |transport, address| Vec::from_iter(transports.contains(&transport).then_some(address));
        west_gateway.apply([east.remote_cluster_at(&[])]);
        let addresses = [published(Transport::Quic, udp.address), published(Transport::Tcp, tcp.address)];
        east_gateway.apply([west.remote_cluster_with(&addresses[0], &addresses[1])]);
        let mut link = Self { east, west, east_gateway, west_gateway, udp, tcp, app };
        link.east_gateway.wait_for_tunnels(2 * transports.len()).await;
        wait_for_transport(&mut link.east_gateway, "west", transports[0]).await;
        wait_for_transport(&mut link.west_gateway, "east", transports[0]).await;
        link
    }

    pub fn pull(&self, pulled: bool) {
        self.udp.pull(pulled);
        self.tcp.pull(pulled);
    }

    /// Connects from east to west.
    pub async fn connect(&self) -> Ends {
        connect(&self.east, &self.east_gateway, "west", &self.app).await
    }

    /// Connects from west to east, against the direction in which the tunnels were dialled.
    pub async fn connect_back(&self) -> Ends {
        connect(&self.west, &self.west_gateway, "east", &self.app).await
    }
}

pub async fn connect(from: &Cluster, gateway: &Running, to: &str, app: &TcpListener) -> Ends {
    let mut call = call_until(from, gateway.local, &header(to), "accepted").await;
    let token = fastrand::u64(..);
    call.tcp.write_u64(token).await.unwrap();
    // An attempt that timed out on a busy machine may have left a connection behind.
    loop {
        let (mut server, _) = timeout(LIMIT, app.accept()).await.unwrap().unwrap();
        if timeout(LIMIT, server.read_u64()).await.unwrap().is_ok_and(|read| read == token) {
            return Ends { client: call.tcp, server };
        }
    }
}

pub async fn wait_for_transport(gateway: &mut Running, cluster: &str, transport: Transport) {
    let name = transport.as_str();
    gateway.wait_for_report(name, |path| path.cluster == cluster && path.state == "up" && path.transport == name).await;
}

impl Ends {
    /// Checks that more than the first window arrives whole in both directions.
    pub async fn expect_to_carry(&mut self) {
        let sent: Vec<u8> = (0..700_000u32).map(|index| (index % 251) as u8).collect();
        for _ in 0..2 {
            let mut received = vec![0; sent.len()];
            let both = async { tokio::try_join!(self.client.write_all(&sent), self.server.read_exact(&mut received)) };
            timeout(LIMIT, both).await.expect("the stream stalled").expect("the stream broke");
            assert!(received == sent);
            std::mem::swap(&mut self.client, &mut self.server);
        }
    }

    /// Checks that each direction ends in order, and by itself.
    pub async fn expect_orderly_end(mut self) {
        for _ in 0..2 {
            self.client.write_all(b"last").await.unwrap();
            self.client.shutdown().await.unwrap();
            let mut rest = Vec::new();
            timeout(LIMIT, self.server.read_to_end(&mut rest)).await.unwrap().unwrap();
            assert_eq!(rest, b"last");
            std::mem::swap(&mut self.client, &mut self.server);
        }
    }
}

/// Checks that a connection ends with a reset, after whatever it still delivers.
pub async fn expect_reset(mut connection: TcpStream) {
    let ended = timeout(LIMIT, tokio::io::copy(&mut connection, &mut tokio::io::sink())).await.expect("it stays open");
    assert_eq!(ended.map_err(|error| error.kind()), Err(io::ErrorKind::ConnectionReset));
}

pub fn reset(connection: TcpStream) {
    socket2::SockRef::from(&connection).set_linger(Some(Duration::ZERO)).unwrap();
}

/// Waits until a condition holds that nothing announces.
pub async fn wait_until(description: &str, holds: impl Fn() -> bool) {
    let mut checks = tokio::time::interval(Duration::from_millis(10));
    let held = async {
        while !holds() {
            checks.tick().await;
        }
    };
    timeout(LIMIT, held).await.unwrap_or_else(|_| panic!("never: {description}"));
}
