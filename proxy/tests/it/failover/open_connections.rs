//! Sidecars close the open connections that the rules of control name, and keep new connections at a pinned cluster.

use isthmus_mesh::{failover::tiers::PINNED_TIER, model::ConnectionRules};

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tcp_connection_is_closed_once_the_traffic_has_left_its_cluster() {
    let mesh = TestMesh::new(35, None).await;
    let client = mesh.client(vec![tier(&mesh.west, 1.0, None)]);
    let to = service_address::on_workload(client.address, 16).unwrap();
    let mut tcp = eventually("a connection to west", || async {
        let mut tcp = TcpStream::connect((to, PORT)).await.map_err(|error| error.to_string())?;
        tcp.write_all(b"\x00\x01\r\n\r\n").await.map_err(|error| error.to_string())?;
        tcp.read_u8().await.map_err(|error| error.to_string())?;
        Ok::<_, String>(tcp)
    })
    .await;
    let control = &mesh.east.fake_control;
    eventually("the feed", || async { (control.streams() == 1).then_some(()).ok_or("none".to_owned()) }).await;
    let rules = Resource::ConnectionRules(ConnectionRules {
        service: DETAILS.parse().unwrap(),
        forbidden: [].into(),
        movable: ["west".parse().unwrap()].into(),
        movable_zones: [].into(),
        close_over: Duration::ZERO,
    });
    let drained = failover_decision(vec![tier(&mesh.west, 0.0, None), tier(&mesh.north, 1.0, None)], None);
    control.apply(&[&rules, &drained], vec![]).await;
    let end = tokio::time::timeout(Duration::from_secs(20), tcp.read_to_end(&mut vec![])).await;
    assert_eq!(end.expect("it is closed").unwrap_err().kind(), std::io::ErrorKind::ConnectionReset);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connection_that_the_pinned_cluster_refuses_stays_away_from_the_standby() {
    let mesh = TestMesh::new(36, Some("north-1")).await;
    let _without_application = server_sidecar(&mesh.west, &mesh.east, "west-1", 36).await;
    let pinned = FailoverTier { name: PINNED_TIER.into(), ..tier(&mesh.west, 1.0, None) };
    let client = mesh.client(vec![pinned, tier(&mesh.north, 1.0, None)]);
    let to = service_address::on_workload(client.address, 16).unwrap();
    eventually("an attempt at west", || async {
        let mut tcp = TcpStream::connect((to, PORT)).await.map_err(|error| error.to_string())?;
        tcp.write_all(b"\x00\x01\r\n\r\n").await.map_err(|error| error.to_string())?;
        assert!(tcp.read_u8().await.is_err(), "the standby has answered");
        mesh.dialled_clusters().contains(&"west".to_owned()).then_some(()).ok_or("none".to_owned())
    })
    .await;
}
