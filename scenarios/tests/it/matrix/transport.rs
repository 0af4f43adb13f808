//! One way between two clusters fails, and another carries the link: TCP for UDP, UDP for TCP, or a third cluster.

use std::time::Duration;

use isthmus_localmesh::wan::settings::{LinkChange, UdpPolicy};

use crate::{
    matrix::{
        long_connections::Connections,
        measurement::{Measurement, MeasurementResult},
        network::{FALLBACK, NEAREST},
        scenario::Results,
        test_mesh::{CLIENT_CLUSTER, TIMEOUT, TestMesh},
    },
    support::{eventually, timing, url},
};

/// A service that no scenario has at its start.
const NEW_EXPORT: &str = "
{apiVersion: v1, kind: Service, metadata: {name: added, namespace: bookinfo},
 spec: {selector: {app: ratings}, ports: [{name: http, port: 9080}]}}
---
{apiVersion: multicluster.x-k8s.io/v1alpha1, kind: ServiceExport, metadata: {name: added, namespace: bookinfo}}
";

fn block_udp(test: &TestMesh) {
    let change = LinkChange { udp: Some(UdpPolicy::Blocked), ..LinkChange::default() };
    test.mesh.change_links_between(CLIENT_CLUSTER, NEAREST, change);
}

/// Checks that the nearest cluster answered the requests between two times. A few may have gone elsewhere on a busy machine.
fn assert_served_by_nearest(result: &MeasurementResult, from: Duration, to: Duration) {
    let share = result.traffic_share(NEAREST, from, to);
    assert!(share > 0.8, "{NEAREST} answered only {share:.2} of the requests from {from:?} to {to:?}");
}

/// UDP is dropped under load, and later passes again: the cluster keeps its traffic throughout.
pub async fn udp_dies(test: &TestMesh) -> Results {
    let measurement = Measurement::ratings(test).await;
    let mut connections = Connections::open(test).await;
    let event_at = measurement.now();
    block_udp(test);
    connections.busy.send().await;
    test.wait_for_transport(CLIENT_CLUSTER, NEAREST, "tcp").await;
    let moved_at = measurement.now();
    connections.assert_alive().await;
    // Longer than a cluster without a path keeps its share.
    measurement.run_for(4).await;
    let healed_at = measurement.now();
    test.mesh.heal();
    test.wait_for_transport(CLIENT_CLUSTER, NEAREST, "quic").await;
    let returned_after = measurement.now() - healed_at;
    measurement.run_for(1).await;
    connections.busy.send().await;
    connections.assert_alive().await;
    let result = measurement.finish().await.assert_unharmed();
    let moved_after = moved_at - event_at;
    timing::report("fallback to TCP", moved_after, result.stall);
    assert!(!result.health.any_ejected(), "a cluster that TCP reaches was ejected");
    assert_served_by_nearest(&result, moved_at, healed_at);
    let note = format!(
        "shown as TCP after {:.1} s; as QUIC {:.1} s after UDP returned",
        moved_after.as_secs_f64(),
        returned_after.as_secs_f64()
    );
    Results { note, ..result.results() }
}

/// The gateways start while UDP is dropped.
pub async fn udp_dead_from_start(test: &TestMesh) -> Results {
    block_udp(test);
    test.restart_gateways().await;
    test.wait_for_transport(CLIENT_CLUSTER, NEAREST, "tcp").await;
    test.wait_for_transport(NEAREST, CLIENT_CLUSTER, "tcp").await;
    test.wait_until_served_by(NEAREST, 1.0).await;
    let measurement = Measurement::ratings(test).await;
    measurement.run_for(10).await;
    let result = measurement.finish().await.assert_unharmed();
    assert_served_by_nearest(&result, Duration::ZERO, Duration::MAX);
    Results { note: "TCP carried the link".into(), ..result.results() }
}

/// Only UDP passes between the client's cluster and all others: requests notice nothing, and a new export arrives.
pub async fn tcp_blocked(test: &TestMesh) -> Results {
    let measurement = Measurement::ratings(test).await;
    let event_at = measurement.now();
    test.mesh.change_links_of(CLIENT_CLUSTER, LinkChange { tcp_blocked: Some(true), ..LinkChange::default() });
    let file = test.mesh.config_dir(NEAREST).join("added.yaml");
    std::fs::write(&file, NEW_EXPORT).expect("the export is written");
    eventually("the export arrives", TIMEOUT, || async {
        test.service_cluster("bookinfo/added", NEAREST).await.map(drop)
    })
    .await;
    let arrived_after = measurement.now() - event_at;
    std::fs::remove_file(file).expect("the export is deleted");
    measurement.run_for(5).await;
    test.wait_for_transport(CLIENT_CLUSTER, NEAREST, "quic").await;
    let result = measurement.finish().await.assert_unharmed();
    assert!(!result.health.any_ejected(), "a cluster that QUIC reaches was ejected");
    assert_served_by_nearest(&result, event_at, Duration::MAX);
    Results { note: format!("a new export arrived after {:.1} s", arrived_after.as_secs_f64()), ..result.results() }
}

/// The link to the preferred cluster is cut, and its requests arrive through the third one.
pub async fn transit(test: &TestMesh) -> Results {
    // Without a policy, the cluster that gives transit would be the nearer one.
    test.apply_policy(CLIENT_CLUSTER, &format!("  tiers: [{{clusters: [{NEAREST}]}}]\n")).await;
    let measurement = Measurement::ratings(test).await;
    let mut connections = Connections::open(test).await;
    let event_at = measurement.now();
    test.mesh.cut(CLIENT_CLUSTER, NEAREST);
    connections.busy.send().await;
    test.wait_for_transport(CLIENT_CLUSTER, NEAREST, "transit").await;
    let moved_after = measurement.now() - event_at;
    measurement.run_for(4).await;
    test.wait_until_served_by(NEAREST, 1.0).await;
    connections.assert_alive().await;
    let settled_at = measurement.now();
    measurement.run_for(5).await;
    let healed_at = measurement.now();
    test.mesh.heal();
    test.wait_for_transport(CLIENT_CLUSTER, NEAREST, "quic").await;
    let returned_after = measurement.now() - healed_at;
    connections.busy.send().await;
    connections.assert_alive().await;
    let result = measurement.finish().await.assert_no_failures();
    assert_served_by_nearest(&result, settled_at, healed_at);
    let note = format!(
        "shown as transit after {:.1} s; as QUIC {:.1} s after the link returned",
        moved_after.as_secs_f64(),
        returned_after.as_secs_f64()
    );
    Results { note, ..result.results() }
}

/// The same cut, but the service's policy rules out the third cluster: its requests fail, and other services have transit.
pub async fn transit_forbidden(test: &TestMesh) -> Results {
    test.apply_policy(CLIENT_CLUSTER, &format!("  constraints: {{never: [{FALLBACK}]}}\n")).await;
    let measurement = Measurement::ratings(test).await;
    test.mesh.cut(CLIENT_CLUSTER, NEAREST);
    let cut_at = measurement.now();
    test.wait_for_transport(CLIENT_CLUSTER, NEAREST, "transit").await;
    // Only the client's cluster has details.
    test.mesh.wait_for_response(NEAREST, &url("details", "/details/0")).await;
    measurement.run_for(5).await;
    // The load ends while the link is still cut, because waiting requests would be answered afterwards.
    let result = measurement.finish().await.within(cut_at, Duration::MAX);
    let answered = result.samples.iter().find(|sample| !sample.is_failure());
    assert!(answered.is_none(), "a request passed through {FALLBACK}: {answered:?}");
    test.remove_policy(CLIENT_CLUSTER).await;
    test.mesh.wait_for_response(CLIENT_CLUSTER, &url("ratings", "/ratings/0")).await;
    Results { note: "all fail, as the constraint demands; another service had transit".into(), ..result.results() }
}
