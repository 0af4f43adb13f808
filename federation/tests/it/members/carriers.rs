//! Members meet over QUIC where TCP is closed, and over TCP where both are open.

use std::{
    net::{SocketAddr, TcpListener},
    sync::Arc,
};

use isthmus_base::tls::{self, AllowedPeers, ClientAuth};
use quinn::{Endpoint, ServerConfig, crypto::rustls::QuicServerConfig};
use rustls::{NamedGroup, server::Acceptor};
use serde_json::json;
use tokio::{
    net::TcpStream,
    runtime::{Builder, Runtime},
};

use crate::members::{ALPN, Cluster, contains, eventually};

/// Passes the first stream of each QUIC connection to a member, as a gateway does.
struct QuicGateway {
    address: SocketAddr,
    _runtime: Runtime,
}

impl QuicGateway {
    fn start(cluster: &Cluster, port: u16) -> Self {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let _context = runtime.enter();
        let tls = tls::server_config(&cluster.gateway_identity, AllowedPeers::Any, &[ALPN], ClientAuth::Optional);
        let config = ServerConfig::with_crypto(Arc::new(QuicServerConfig::try_from(tls).unwrap()));
        let endpoint = Endpoint::server(config, SocketAddr::new(cluster.address.ip(), port)).unwrap();
        let address = endpoint.local_addr().unwrap();
        let member = cluster.address;
        runtime.spawn(async move {
            while let Some(incoming) = endpoint.accept().await {
                tokio::spawn(forward(incoming, member));
            }
        });
        Self { address, _runtime: runtime }
    }
}

async fn forward(incoming: quinn::Incoming, member: SocketAddr) -> std::io::Result<()> {
    let connection = incoming.await?;
    if connection.peer_identity().is_some() {
        return Err(std::io::Error::other("a member shows the gateway no certificate"));
    }
    let (send, receive) = connection.accept_bi().await?;
    let mut tcp = TcpStream::connect(member).await?;
    tokio::io::copy_bidirectional(&mut tokio::io::join(receive, send), &mut tcp).await.map(drop)
}

/// Starts a mesh in which others dial `east` at these addresses, and joins a cluster that only dials out.
fn join_at(east: &mut Cluster, addresses: Vec<SocketAddr>) -> Cluster {
    east.kill();
    east.advertise = addresses;
    east.start();
    east.post("/bootstrap", &json!({})).unwrap();
    let SocketAddr::V4(address) = east.address else { panic!("the addresses are IPv4") };
    let [a, b, c, _] = address.ip().octets();
    let mut west = Cluster::start_new("us-west", [a, b, c, 2]);
    west.advertise = vec![west.address];
    west.dial_out_only();
    west.join(east);
    eventually("us-west has the log", || west.status()["applied"] == east.status()["applied"], |has_it| *has_it);
    west
}

#[test]
fn a_cluster_joins_and_replicates_where_only_udp_is_open() {
    let mut east = Cluster::start_new("us-east", [127, 0, 218, 1]);
    let gateway = QuicGateway::start(&east, 0);
    let west = join_at(&mut east, vec![gateway.address]);
    assert_eq!(west.member("us-east", "carrier"), "quic");
    assert_eq!(east.member("us-west", "carrier"), "quic");
    assert!(contains(&format!("TCP to {}: ", gateway.address))(&west.member("us-east", "dial_error")));
    eventually("it is measured", || west.member("us-east", "round_trip_us"), |time| time.as_u64() > Some(0));
    eventually("nothing is wrong", || east.member("us-west", "problem"), serde_json::Value::is_null);
}

#[test]
fn tcp_is_preferred_and_a_silent_address_does_not_keep_others_from_being_dialled() {
    let mut east = Cluster::start_new("us-east", [127, 0, 219, 1]);
    let gateway = QuicGateway::start(&east, east.address.port());
    let silent = TcpListener::bind("127.0.219.3:0").unwrap();
    let west = join_at(&mut east, vec![silent.local_addr().unwrap(), gateway.address]);
    assert_eq!(west.member("us-east", "carrier"), "tcp");
    assert!(west.member("us-east", "dial_error").is_null());

    let (mut first_attempt, _) = silent.accept().unwrap();
    let mut acceptor = Acceptor::default();
    let accepted = loop {
        assert!(acceptor.read_tls(&mut first_attempt).unwrap() > 0, "the ClientHello is complete");
        if let Some(accepted) = acceptor.accept().unwrap() {
            break accepted;
        }
    };
    assert_eq!(accepted.client_hello().named_groups().unwrap()[0], NamedGroup::X25519MLKEM768);
}
