//! Two clusters, of which west serves UDP, and the two ends of a flow.

use std::net::SocketAddr;

use bytes::{Bytes, BytesMut};
use isthmus_gateway::{context::Limits, transport::Transport};
use isthmus_mesh::{
    model::{Resource, UdpTarget, UdpTargets},
    statement::Consumers,
};
use isthmus_wire::{
    datagram::{self, MAX_PAYLOAD},
    tunnel::{Header, Purpose},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::UdpSocket,
    time::timeout,
};

use crate::{
    links::link::{wait_for_transport, wait_until},
    support::{Call, Cluster, LIMIT, NO_MEMBER, Running, call, header, reviews, service},
};

pub const PORT: u16 = 53;

pub struct Mesh {
    pub east: Cluster,
    pub east_gateway: Running,
    pub west_gateway: Running,
    /// The endpoint `reviews-1`.
    pub server: Server,
}

impl Mesh {
    pub async fn over(transport: Transport) -> Self {
        Self::with_limits(transport, |_| (), |_| ()).await
    }

    pub async fn with_limits(transport: Transport, of_east: fn(&mut Limits), of_west: fn(&mut Limits)) -> Self {
        let mut east = Cluster::new("east");
        let mut west = Cluster::new("west");
        east.set_limits = of_east;
        west.set_limits = of_west;
        let mut east_gateway = east.gateway("gateway", NO_MEMBER, &[&west]);
        let west_gateway = west.gateway("gateway", NO_MEMBER, &[&east]);
        let server = Server::at("127.0.0.1:0").await;
        west_gateway.apply(udp_service(Consumers::All, &[("reviews-1", server.address())]));
        west_gateway.apply([east.remote_cluster_at(&[])]);
        east_gateway.apply([match transport {
            Transport::Quic => west.remote_cluster_with(&[west_gateway.tunnel], &[]),
            _ => west.remote_cluster_with(&[], &[west_gateway.edge]),
        }]);
        east_gateway.wait_for_tunnels(2).await;
        wait_for_transport(&mut east_gateway, "west", transport).await;
        Self { east, east_gateway, west_gateway, server }
    }

    /// Sends a header and these payloads in one write, and reads the answer.
    pub async fn call(&self, header: &Header, payloads: &[&[u8]]) -> Call {
        let mut first = BytesMut::new();
        payloads.iter().for_each(|payload| datagram::encode_into(payload, &mut first));
        call(&self.east, self.east_gateway.local, header, &first).await
    }

    pub async fn open(&self, payloads: &[&[u8]]) -> Flow {
        Flow::of(self.call(&udp_header(), payloads).await)
    }
}

/// The header waits long for its answer, so that a busy machine causes no second attempt with the same payloads.
pub fn udp_header() -> Header {
    Header { purpose: Purpose::Udp.into(), port: PORT.into(), last_resort: true, deadline_ms: 60_000, ..header("west") }
}

/// Returns the resources of `reviews`, with a UDP port that leads to these addresses.
pub fn udp_service(consumers: Consumers, endpoints: &[(&str, SocketAddr)]) -> Vec<Resource> {
    let by_endpoint = endpoints.iter().map(|(id, address)| (id.parse().unwrap(), address.port())).collect();
    let ports = vec![UdpTarget { port: PORT, target: None, by_endpoint }];
    let mut resources = reviews(consumers, endpoints);
    resources.push(Resource::UdpTargets(UdpTargets { service: service(), ports }));
    resources
}

/// Waits until a gateway has counted a flow that ended for this reason.
pub async fn expect_end(gateway: &Running, direction: &str, reason: &str) {
    let ended = gateway.context.metrics.udp.ended_flows.with_label_values(&[direction, reason]);
    wait_until(reason, || ended.get() > 0).await;
}

/// The proxy's end of a flow.
pub struct Flow(Call);

impl Flow {
    pub fn of(call: Call) -> Self {
        assert_eq!(call.outcome(), "accepted", "{:?}", call.answer);
        Self(call)
    }

    pub async fn send(&mut self, payload: &[u8]) {
        let mut frame = BytesMut::new();
        datagram::encode_into(payload, &mut frame);
        self.0.tcp.write_all(&frame).await.unwrap();
    }

    /// Returns the next payload, or `None` if the flow has ended.
    pub async fn receive(&mut self) -> Option<Bytes> {
        loop {
            if let Some(payload) = datagram::next_payload(&mut self.0.buffer) {
                return Some(payload);
            }
            self.0.buffer.reserve(4096);
            let read = timeout(LIMIT, self.0.tcp.read_buf(&mut self.0.buffer)).await.expect("no payload and no end");
            if !matches!(read, Ok(1..)) {
                return None;
            }
        }
    }

    /// Checks that a payload reaches the server, and that the server's copy of it comes back.
    pub async fn expect_echo(&mut self, server: &Server, payload: &[u8]) {
        self.send(payload).await;
        server.echo(payload).await;
        assert!(self.receive().await.expect("the flow has ended") == payload);
    }
}

/// The application's end of flows.
pub struct Server(pub UdpSocket);

impl Server {
    pub async fn at(address: &str) -> Self {
        Self(UdpSocket::bind(address).await.unwrap())
    }

    pub fn address(&self) -> SocketAddr {
        self.0.local_addr().unwrap()
    }

    /// Makes the kernel answer all others with "port unreachable". The socket keeps its port, so no other test gets it.
    pub async fn stop_listening(&self) {
        self.0.connect(self.address()).await.unwrap();
    }

    /// Checks that this payload is the next to arrive, and returns its sender.
    pub async fn expect(&self, payload: &[u8]) -> SocketAddr {
        let mut buffer = vec![0; MAX_PAYLOAD];
        let (length, from) = timeout(LIMIT, self.0.recv_from(&mut buffer)).await.expect("no payload").unwrap();
        assert!(&buffer[..length] == payload, "{length} bytes arrived in place of {}", payload.len());
        from
    }

    pub async fn echo(&self, payload: &[u8]) {
        let from = self.expect(payload).await;
        self.0.send_to(payload, from).await.unwrap();
    }
}
