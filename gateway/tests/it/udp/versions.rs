//! A gateway of protocol version 1 would take a flow for a TCP connection, so it gets none.

use isthmus_gateway::{transport::quic::Quic, workers::Threads};
use isthmus_wire::{
    frame::{self, Kind},
    tunnel::{TunnelHello, TunnelMessage, tunnel_message::Message},
};
use tokio::time::timeout;

use super::mesh::udp_header;
use crate::support::{Cluster, LIMIT, NO_MEMBER, call};

#[tokio::test]
async fn a_flow_to_a_cluster_of_version_1_is_refused_with_that_reason() {
    let east = Cluster::new("east");
    let west = Cluster::new("west");
    let dir = tempfile::tempdir().unwrap();
    let quic = Quic::new(west.identity("gateway", &[&east]), true, LIMIT);
    let listener = quic.listen("127.0.0.1:0".parse().unwrap(), dir.path(), &Threads::current().workers).unwrap();
    let endpoint = listener.endpoints[0].clone();
    tokio::spawn(async move {
        while let Some(incoming) = endpoint.accept().await {
            tokio::spawn(async move {
                let connection = incoming.await.ok()?;
                let (mut send, _receive) = connection.accept_bi().await.ok()?;
                let hello = TunnelHello { wire_min: 1, wire_max: 1, cluster: "west".into(), ..TunnelHello::default() };
                let hello = TunnelMessage { message: Some(Message::Hello(hello)) };
                send.write_all(&frame::encode(Kind::Control, &hello).unwrap()).await.ok()?;
                Some(connection.closed().await)
            });
        }
    });
    let mut gateway = east.gateway("gateway", NO_MEMBER, &[&west]);
    gateway.apply([west.remote_cluster_at(&[listener.address])]);
    gateway.wait_for_tunnels(1).await;
    // On a busy machine the tunnel may be suspect for a moment, which gives another reason.
    let refused = async {
        loop {
            let call = call(&east, gateway.local, &udp_header(), b"").await;
            assert_eq!(call.outcome(), "no_tunnel");
            if format!("{:?}", call.answer).contains("version 1, which carries no UDP; upgrade west") {
                return;
            }
        }
    };
    timeout(LIMIT, refused).await.expect("the refusal does not name the version");
}
