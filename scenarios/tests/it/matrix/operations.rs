//! Operations during failures.

use std::time::Duration;

use serde_json::json;

use crate::matrix::{
    measurement::{Measurement, MeasurementResult},
    scenario::Results,
    test_mesh::{CLIENT_CLUSTER, FALLBACK, NEAREST, TIMEOUT, TestMesh},
};

/// A cluster is drained and fails during the drain: its traffic leaves, and returns only after the drain was cancelled.
pub async fn drained_cluster_dies(test: &TestMesh) -> Results {
    let measurement = Measurement::ratings(test).await;
    let drain_started_at = measurement.now();
    let response = test.start_operation(FALLBACK, json!({ "verb": "drain", "cluster": NEAREST, "over": "8s" })).await;
    assert!(response["binds"].as_array().is_some_and(|all| all.contains(&json!(CLIENT_CLUSTER))), "{response}");
    crate::support::eventually("half of the traffic has moved", TIMEOUT, || async {
        let row = test.service_cluster("bookinfo/ratings", NEAREST).await?;
        anyhow::ensure!(row["share"].as_f64() < Some(0.6), "{row}");
        Ok(())
    })
    .await;
    let died_at = measurement.now();
    test.mesh.kill(NEAREST, &[]).await;
    test.mesh.wait_for_health(CLIENT_CLUSTER, NEAREST, "dead", TIMEOUT).await;
    let dead_at = measurement.now();
    test.mesh.start(NEAREST, &[]);
    test.mesh.wait_for_health(CLIENT_CLUSTER, NEAREST, "alive", TIMEOUT).await;
    measurement.run_for(2).await;
    let cancelled_at = measurement.now();
    test.cancel_operation(FALLBACK, &format!("drain-{NEAREST}")).await;
    test.wait_until_served_by(NEAREST, 1.0).await;
    let result = measurement.finish().await.assert_unharmed();
    let share_while_drained = result.traffic_share(NEAREST, dead_at, cancelled_at);
    assert!(share_while_drained.abs() < f64::EPSILON, "a drained cluster got {share_while_drained:.3} of the requests");
    let second = Duration::from_secs(1);
    assert_only_decreases(&result, drain_started_at, died_at);
    let (first_share, last_share) = (
        result.traffic_share(NEAREST, drain_started_at, drain_started_at + second),
        result.traffic_share(NEAREST, died_at - second, died_at),
    );
    Results {
        note: format!(
            "share of {first_share:.2} in the first second of the drain and {last_share:.2} in the last one before \
             the failure; nothing returned"
        ),
        ..result.results_for(NEAREST, died_at, Some(cancelled_at))
    }
}

/// During the drain the share of traffic only decreases, apart from random variation.
fn assert_only_decreases(result: &MeasurementResult, from: Duration, to: Duration) {
    let second = Duration::from_secs(1);
    let starts = (0..).map(|count| from + second * count).take_while(|start| *start + second <= to);
    let shares: Vec<_> = starts.map(|start| result.traffic_share(NEAREST, start, start + second)).collect();
    let increases = |pair: &[f64]| pair[1] > pair[0] + if cfg!(debug_assertions) { 0.25 } else { 0.1 };
    assert!(shares.len() > 2 && !shares.windows(2).any(increases), "traffic returned during the drain: {shares:?}");
}
