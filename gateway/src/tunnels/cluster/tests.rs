//! Heartbeats and probes of one remote cluster.

use isthmus_ca::Ca;
use isthmus_http::ReadAhead;
use isthmus_mesh::name::SpiffeId;
use isthmus_runtime::{identity::Identity, tls::ClientAuth};
use isthmus_wire::tunnel::Lanes;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::*;
use crate::{
    flow::budget::Budget,
    probes::IDLE_INTERVAL,
    transport::{
        connection::Connection,
        counted::Counted,
        tls::{HTTP2_ALPN, SERVER_NAME, client_config, server_config},
    },
    tunnel::{Peer, TunnelInfo},
};

/// Returns a tunnel whose round trip is known at `now`. Nobody serves its other end.
async fn tunnel(transport: Transport, dialled: bool, now: Instant) -> Tunnel {
    let directory = tempfile::tempdir().unwrap();
    let cluster = "west".parse().unwrap();
    let mesh = "mesh.test".parse().unwrap();
    let ca = Ca::open_or_create(&directory.path().join("ca"), &mesh, &cluster, Default::default()).unwrap();
    let id = SpiffeId::system(ca.trust_domain(), "gateway").unwrap();
    let identity = Identity::new(ca.issue_local(&id).unwrap(), ca.trust_roots());
    let (near, far) = tokio::io::duplex(1 << 16);
    let connector = TlsConnector::from(client_config(&identity, id, HTTP2_ALPN));
    let connecting = connector.connect(SERVER_NAME.try_into().unwrap(), ReadAhead::new(Counted::new(near)));
    let accepting = TlsAcceptor::from(server_config(&identity, &[HTTP2_ALPN], ClientAuth::Required)).accept(far);
    let (session, _other_end) = tokio::try_join!(connecting, accepting).unwrap();
    let connection = Connection::over_tls(session.into(), ([192, 0, 2, 1], 15443).into()).await.unwrap();
    let trust_domain = ca.trust_domain().clone();
    let info =
        TunnelInfo { id: String::new(), cluster, trust_domain, dialled, transport, carrier: None, lacks_bbr: false };
    let peer = Peer {
        name: "gateway".into(),
        zone: String::new(),
        version: 3,
        process: Some(1),
        has_hash_tables: true,
        worker: 0,
        workers: 1,
        lanes: Lanes::Closed,
        lacks_bbr: false,
        tunnel_number: 1,
    };
    let tunnel = Tunnel::new(info, peer, connection, Arc::new(Budget::new(1 << 20)), Arc::default(), now);
    for _ in 0..10 {
        let mut probes = tunnel.probes.lock();
        let sequence = probes.next_probe(now);
        probes.on_answer(sequence, now + Duration::from_millis(1));
    }
    tunnel
}

#[tokio::test]
async fn only_the_standby_tunnel_that_an_unused_cluster_has_dialled_and_probes_is_left_to_it() {
    let now = Instant::now();
    let later = now + IDLE_INTERVAL;
    let unused = ClusterTunnels { follows_demand: true, uses_dialled: false, ..ClusterTunnels::new(now) };
    let standby = tunnel(Transport::Tcp, false, now).await;
    assert!(unused.is_left_to_peer(&standby, later));
    assert!(!unused.is_left_to_peer(&standby, later + IDLE_INTERVAL), "the peer has stopped probing");
    assert!(!unused.is_left_to_peer(&tunnel(Transport::Tcp, true, now).await, later), "this gateway has dialled it");
    assert!(!unused.is_left_to_peer(&tunnel(Transport::Quic, false, now).await, later), "it takes the first stream");
    assert!(!ClusterTunnels::new(now).is_left_to_peer(&standby, later), "the mesh is small");
    let mut used = unused;
    used.demand.observe(1, now);
    assert!(!used.is_left_to_peer(&standby, later), "the cluster has streams");
}

#[test]
fn unused_clusters_get_a_heartbeat_in_turn_and_the_others_at_once() {
    let now = Instant::now();
    let due_after = |follows_demand: bool, millis: u64| {
        let is_due = |position: &usize| {
            let mut peer = ClusterTunnels { follows_demand, ..ClusterTunnels::new(now) };
            peer.queue_heartbeat(&Bytes::new(), *position, now);
            peer.due_heartbeat(now + Duration::from_millis(millis)).is_some()
        };
        (0..100).filter(is_due).count()
    };
    assert_eq!([0, 250, 500, 750].map(|millis| due_after(true, millis)), [25, 50, 75, 100]);
    assert_eq!(due_after(false, 0), 100);
}

#[test]
fn a_newer_heartbeat_does_not_put_off_the_turn_of_a_cluster() {
    let now = Instant::now();
    let later = now + Duration::from_secs(1);
    let mut peer = ClusterTunnels { follows_demand: true, ..ClusterTunnels::new(now) };
    peer.queue_heartbeat(&Bytes::from("first"), 3, now);
    peer.queue_heartbeat(&Bytes::from("second"), 3, later);
    assert_eq!(peer.due_heartbeat(later), Some(&Bytes::from("second")));
}
