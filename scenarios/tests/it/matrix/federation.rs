//! Control and federation members fail while workloads keep running: no traffic moves.

use std::time::Duration;

use isthmus_client::admin;
use serde_json::json;

use crate::{
    matrix::{
        measurement::{Measurement, MeasurementResult},
        scenario::Results,
        test_mesh::{CLIENT_CLUSTER, FALLBACK, NEAREST, TIMEOUT, TestMesh, WITNESS},
    },
    support::{eventually, timing},
};

fn assert_no_traffic_moved(result: &MeasurementResult) {
    let changes = result.cluster_changes(Duration::ZERO);
    assert!(!result.health.any_ejected(), "a cluster was ejected: {changes:?}");
    let elsewhere = result.samples.iter().filter(|one| !one.is_failure() && one.cluster != changes[0].1).count();
    assert!(
        elsewhere <= result.max_retried_elsewhere(),
        "traffic moved: {elsewhere} requests were answered by another cluster: {changes:?}"
    );
}

async fn control_unreachable_for(test: &TestMesh, seconds: u32) -> Results {
    let measurement = Measurement::ratings(test).await;
    let event_at = measurement.now();
    test.mesh.kill(NEAREST, &["control", "federation"]).await;
    test.mesh.wait_for_health(CLIENT_CLUSTER, NEAREST, "blind", TIMEOUT).await;
    let shown_after = measurement.now() - event_at;
    measurement.run_for(seconds).await;
    let status = test.mesh.cluster_status(CLIENT_CLUSTER, NEAREST).await.expect("control responds");
    assert_eq!(status["standing"], "blind", "{status}");
    let row = test.service_cluster("bookinfo/ratings", NEAREST).await.expect("the cluster serves ratings");
    assert_eq!((row["healthy"].as_u64(), row["total"].as_u64()), (Some(3), Some(3)), "frozen: {row}");
    test.mesh.start(NEAREST, &["control", "federation"]);
    test.mesh.wait_for_health(CLIENT_CLUSTER, NEAREST, "alive", TIMEOUT).await;
    let result = measurement.finish().await.assert_unharmed();
    timing::report("status of a lost control", shown_after, result.stall);
    assert_no_traffic_moved(&result);
    Results {
        note: format!("reported as blind after {:.1} s, no traffic moved", shown_after.as_secs_f64()),
        ..result.results()
    }
}

pub async fn control_unreachable(test: &TestMesh) -> Results {
    control_unreachable_for(test, 3).await
}

pub async fn control_unreachable_for_a_minute(test: &TestMesh) -> Results {
    control_unreachable_for(test, 60).await
}

pub async fn federation_member_down(test: &TestMesh) -> Results {
    let measurement = Measurement::ratings(test).await;
    let event_at = measurement.now();
    test.mesh.kill(NEAREST, &["federation"]).await;
    test.mesh.wait_for_health(CLIENT_CLUSTER, NEAREST, "memberDown", TIMEOUT).await;
    let shown_after = measurement.now() - event_at;
    measurement.run_for(2).await;
    test.mesh.start(NEAREST, &["federation"]);
    test.mesh.wait_for_health(CLIENT_CLUSTER, NEAREST, "alive", TIMEOUT).await;
    let result = measurement.finish().await.assert_unharmed();
    assert_no_traffic_moved(&result);
    Results {
        note: format!("reported as memberDown after {:.1} s, no traffic moved", shown_after.as_secs_f64()),
        ..result.results()
    }
}

/// Without them there is no quorum. The member of the cluster that responds first is a learner and keeps running.
const VOTERS: [&str; 2] = [FALLBACK, WITNESS];

/// Endpoints become unready and ready again; other clusters see this without a quorum.
async fn endpoint_updates_continue(test: &TestMesh) {
    let wait_for_healthy = |healthy: u64| async move {
        eventually(&format!("{healthy} endpoints are reported without a quorum"), TIMEOUT, || async {
            let row = test.service_cluster("bookinfo/ratings", NEAREST).await?;
            anyhow::ensure!(row["healthy"] == healthy, "{row}");
            Ok(())
        })
        .await;
    };
    wait_for_healthy(3).await;
    test.mesh.kill(NEAREST, &["ratings-more-1.app"]).await;
    wait_for_healthy(2).await;
    test.mesh.start(NEAREST, &["ratings-more-1.app"]);
    wait_for_healthy(3).await;
}

/// Two of three voters fail: writes are refused, endpoint updates continue, and a drain takes effect in the local
/// cluster at once.
pub async fn no_quorum(test: &TestMesh) -> Results {
    let measurement = Measurement::ratings(test).await;
    for cluster in VOTERS {
        test.mesh.kill(cluster, &["federation"]).await;
    }
    let token = json!({ "cluster": "ap-south", "ttl_seconds": 60 });
    let response = admin::post_json(test.mesh.member(CLIENT_CLUSTER), "/tokens", &token, Duration::from_secs(20)).await;
    let error = format!("{:#}", response.expect_err("a write needs a quorum"));
    assert!(error.contains("no quorum: 1 of 3 voters can be reached from us-west"), "{error}");
    assert!(error.contains("start one of the missing voters, then try again"), "the error has no remedy: {error}");
    endpoint_updates_continue(test).await;
    let drained_at = measurement.now();
    let response =
        test.start_operation(CLIENT_CLUSTER, json!({ "verb": "drain", "cluster": NEAREST, "over": "2s" })).await;
    assert_eq!(response["local"], true, "{response}");
    test.wait_until_served_by(FALLBACK, 1.0).await;
    let moved_at = measurement.now();
    let operations = test.rows(CLIENT_CLUSTER, "/api/verbs").await;
    assert_eq!((&operations[0]["local"], &operations[0]["binds"]), (&json!(true), &json!(true)), "{operations:?}");
    measurement.run_for(1).await;
    for cluster in VOTERS {
        test.mesh.start(cluster, &["federation"]);
    }
    eventually("the drain is committed when there is a quorum", TIMEOUT, || async {
        let operations = test.rows(CLIENT_CLUSTER, "/api/verbs").await;
        anyhow::ensure!(operations[0]["local"] == false, "{operations:?}");
        Ok(())
    })
    .await;
    let cancelled_at = measurement.now();
    test.cancel_operation(CLIENT_CLUSTER, &format!("drain-{NEAREST}")).await;
    test.wait_until_served_by(NEAREST, 1.0).await;
    let result = measurement.finish().await.assert_unharmed();
    Results {
        note: "a drain over 2 s took effect without a quorum, marked as local, and was committed later".into(),
        ejected_after: Some(moved_at - drained_at),
        ..result.results_for(NEAREST, drained_at, Some(cancelled_at))
    }
}

/// All members fail: heartbeats use the tunnels, and traffic still leaves a cluster whose gateway fails.
pub async fn no_members(test: &TestMesh) -> Results {
    let measurement = Measurement::ratings(test).await;
    for cluster in [NEAREST, FALLBACK, CLIENT_CLUSTER, WITNESS] {
        test.mesh.kill(cluster, &["federation"]).await;
    }
    test.mesh.wait_for_health(CLIENT_CLUSTER, NEAREST, "memberDown", TIMEOUT).await;
    measurement.run_for(5).await;
    let status = test.mesh.cluster_status(CLIENT_CLUSTER, NEAREST).await.expect("control responds");
    assert_eq!((&status["standing"], &status["lease_by"]), (&json!("memberDown"), &json!("tunnel")), "{status}");
    let died_at = measurement.now();
    test.mesh.kill(NEAREST, &["gateway"]).await;
    test.wait_until_served_by(FALLBACK, 1.0).await;
    measurement.run_for(1).await;
    let restarted_at = measurement.now();
    test.mesh.start(NEAREST, &["gateway"]);
    for cluster in [NEAREST, FALLBACK, CLIENT_CLUSTER, WITNESS] {
        test.mesh.start(cluster, &["federation"]);
    }
    test.wait_until_served_by(NEAREST, 1.0).await;
    let result = measurement.finish().await.assert_unharmed();
    let note = "without members, a cluster whose gateway failed was ejected".into();
    Results { note, ..result.assert_ejected(NEAREST, died_at, Some(restarted_at)) }
}
