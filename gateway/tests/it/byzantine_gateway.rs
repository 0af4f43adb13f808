//! A gateway of another cluster of the mesh that sends false headers and malformed frames. Its streams are refused or
//! reset, and the tunnels of other clusters are not affected.

use crate::support::{Cluster, LIMIT, NO_MEMBER, Running, call, echo, header, reviews};
use bytes::BytesMut;
use isthmus_gateway::{frame_reader, refusal::reason_name, transport::quic::Quic};
use isthmus_mesh::statement::Consumers;
use isthmus_wire::{
    frame::{self, Kind},
    tunnel::{Header, OpenResponse, Probe, TunnelHello, TunnelMessage, open_response, tunnel_message::Message},
};
use quinn::{Connection, RecvStream, SendStream};
use tokio::time::timeout;

/// A mesh of east, west and north. The test itself is the gateway of north.
struct Mesh {
    east: Cluster,
    north: Cluster,
    east_gateway: Running,
    west_gateway: Running,
}

impl Mesh {
    async fn new() -> Self {
        let east = Cluster::new("east");
        let west = Cluster::new("west");
        let north = Cluster::new("north");
        let mut east_gateway = east.gateway("gateway", NO_MEMBER, &[&west]);
        let west_gateway = west.gateway("gateway", NO_MEMBER, &[&east, &north]);
        west_gateway.apply(reviews(Consumers::All, &[("reviews-1", echo().await)]));
        west_gateway.apply([east.remote_cluster_at(&[east_gateway.tunnel]), north.remote_cluster_at(&[NO_MEMBER])]);
        east_gateway.apply([west.remote_cluster_at(&[west_gateway.tunnel])]);
        east_gateway.wait_for_tunnels(2).await;
        Self { east, north, east_gateway, west_gateway }
    }

    /// Dials a tunnel from north to west. Returns it with its control stream, after the hellos.
    async fn tunnel(&self) -> (quinn::Endpoint, Connection, (SendStream, RecvStream)) {
        let identity = self.north.identity("gateway", &[]);
        let mut roots = self.north.ca.trust_roots();
        let west = self.west_gateway.context.identity.trust();
        let domain = self.west_gateway.context.identity.spiffe().trust_domain().clone();
        west.roots(&domain).iter().for_each(|root| roots.add(&domain, root.clone()));
        identity.set_trust(roots);
        let transport = Quic::new(identity, true, LIMIT);
        let endpoint = transport.client_endpoint("127.0.0.1".parse().unwrap()).unwrap();
        let config = transport.client_config(self.west_gateway.context.identity.spiffe(), Default::default()).unwrap();
        let connecting = endpoint.connect_with(config, self.west_gateway.tunnel, "gateway.isthmus.internal").unwrap();
        let connection = timeout(LIMIT, connecting).await.unwrap().unwrap();
        let mut control = connection.open_bi().await.unwrap();
        let hello = TunnelHello { wire_min: 1, wire_max: 1, cluster: "north".into(), ..TunnelHello::default() };
        send(&mut control.0, Kind::Control, &TunnelMessage { message: Some(Message::Hello(hello)) }).await;
        timeout(LIMIT, frame_reader::next(&mut control.1, &mut BytesMut::new()))
            .await
            .unwrap()
            .expect("west sends its hello");
        (endpoint, connection, control)
    }

    /// Checks that streams from east to west still work.
    async fn expect_others_unaffected(&self) {
        let call = call(&self.east, self.east_gateway.local, &header("west"), b"still here").await;
        assert_eq!(call.outcome(), "accepted");
        assert_eq!(call.finish().await, b"still here");
    }
}

async fn send(to: &mut SendStream, kind: Kind, message: &impl prost::Message) {
    to.write_all(&frame::encode(kind, message).unwrap()).await.unwrap();
}

/// Opens a stream with these bytes and returns the outcome; `reset` if there is no answer.
async fn open_stream(connection: &Connection, bytes: &[u8]) -> String {
    let (mut to, mut from) = connection.open_bi().await.unwrap();
    to.write_all(bytes).await.unwrap();
    let answer =
        timeout(LIMIT, frame_reader::next(&mut from, &mut BytesMut::new())).await.expect("an answer or a reset");
    let Ok(frame) = answer else { return "reset".into() };
    match frame::decode::<OpenResponse>(Kind::OpenResponse, frame).unwrap().outcome {
        Some(open_response::Outcome::Refuse(refused)) => {
            format!("{}: {}", reason_name(refused.reason()), refused.detail)
        }
        other => format!("{other:?}"),
    }
}

fn north_header() -> Header {
    Header { source_identity: "spiffe://north.mesh.test/ns/bookinfo/sa/page".into(), ..header("west") }
}

#[tokio::test]
async fn a_gateway_can_only_name_sources_of_its_own_trust_domain_and_reach_the_dialled_cluster() {
    let mesh = Mesh::new().await;
    let (_endpoint, connection, _control) = mesh.tunnel().await;
    let outcome = async |header: Header| open_stream(&connection, &frame::encode(Kind::Header, &header).unwrap()).await;
    assert!(outcome(north_header()).await.contains("reviews-1"), "a valid header is accepted");
    let of_east = Header { source_identity: "spiffe://east.mesh.test/ns/bookinfo/sa/page".into(), ..north_header() };
    let refusal = outcome(of_east).await;
    assert!(refusal.starts_with("forbidden") && refusal.contains("is not in north.mesh.test"), "{refusal}");
    let refusal = outcome(Header { source_identity: "root".into(), ..north_header() }).await;
    assert!(refusal.starts_with("forbidden"), "{refusal}");
    let refusal = outcome(Header { cluster: "east".into(), ..north_header() }).await;
    assert!(refusal.starts_with("forbidden") && refusal.contains("a gateway of west"), "{refusal}");
    let only_east = Consumers::Clusters(vec![mesh.east.name.clone()]);
    mesh.west_gateway.apply(reviews(only_east, &[("reviews-1", echo().await)]));
    let refusal = outcome(Header { source_cluster: "east".into(), ..north_header() }).await;
    assert!(refusal.starts_with("not_exported"), "the certificate names the cluster: {refusal}");
    let refusal = outcome(Header { service: "Not A Name".into(), ..north_header() }).await;
    assert!(refusal.starts_with("forbidden"), "{refusal}");
    mesh.expect_others_unaffected().await;
}

#[tokio::test]
async fn oversized_incomplete_and_unexpected_frames_end_only_their_stream() {
    let mesh = Mesh::new().await;
    let (_endpoint, connection, _control) = mesh.tunnel().await;
    let mut incomplete = vec![];
    for _ in 0..500 {
        // An incomplete header.
        let (mut to, from) = connection.open_bi().await.unwrap();
        to.write_all(&[frame::MAGIC, 1, 0, 200, 1, 2, 3]).await.unwrap();
        incomplete.push((to, from));
    }
    let wrong_kind = frame::encode(Kind::Control, &Probe { sequence: 1 }).unwrap();
    for bytes in [&[frame::MAGIC, 1, 0xff, 0xff][..], b"GET / HTTP/1.1\r\n\r\n", &[frame::MAGIC, 99, 0, 0], &wrong_kind]
    {
        assert_eq!(open_stream(&connection, bytes).await, "reset", "{bytes:?}");
    }
    let valid = frame::encode(Kind::Header, &north_header()).unwrap();
    assert!(open_stream(&connection, &valid).await.contains("reviews-1"), "the tunnel still works");
    mesh.expect_others_unaffected().await;
}

#[tokio::test]
async fn garbage_on_a_control_stream_ends_only_its_tunnel() {
    let mesh = Mesh::new().await;
    for garbage in [&[0xff; 64][..], &[frame::MAGIC, 6, 0xff, 0xff], &[frame::MAGIC, 6, 0, 2, 0xff, 0xff]] {
        let (_endpoint, connection, mut control) = mesh.tunnel().await;
        control.0.write_all(garbage).await.unwrap();
        timeout(LIMIT, connection.closed()).await.unwrap_or_else(|_| panic!("{garbage:?} is accepted"));
        mesh.expect_others_unaffected().await;
    }
}

#[tokio::test]
async fn a_root_of_one_cluster_proves_no_gateway_of_another() {
    let east = Cluster::new("east");
    let west = Cluster::new("west");
    let north = Cluster::new("north");
    let west_gateway = west.gateway("gateway", NO_MEMBER, &[&east, &north]);
    west_gateway.apply([east.remote_cluster_at(&[]), north.remote_cluster_at(&[])]);
    // North publishes a CA as its own that signs names of east.
    let forger = Cluster::new("east");
    let context = &west_gateway.context;
    let mut roots = (*context.identity.trust()).clone();
    roots.add(north.ca.trust_domain(), forger.ca.roots().remove(0));
    context.identity.set_trust(roots);
    let mut forged_gateway = forger.gateway("gateway", NO_MEMBER, &[&west]);
    forged_gateway.apply([west.remote_cluster_at(&[west_gateway.tunnel])]);
    forged_gateway.wait_for_lost("no root of its own trust domain").await;
    assert_eq!(context.metrics.incoming_tunnels.with_label_values(&["up"]).get(), 0);
}
