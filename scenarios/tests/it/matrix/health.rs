//! Clusters that respond slowly or with errors.

use std::time::Duration;

use anyhow::ensure;
use isthmus_mesh::failover::STABLE_TIME;
use serde_json::json;

use crate::{
    matrix::{
        measurement::Measurement,
        scenario::Results,
        test_mesh::{FALLBACK, NEAREST, TIMEOUT, TestMesh},
    },
    support::{eventually, load},
};

const SECOND: Duration = Duration::from_secs(1);
/// Requests per second. These rows compare shares of a few seconds, which chance would decide at a lower rate.
const RATE: u32 = if cfg!(debug_assertions) { 100 } else { load::RATE };
/// Declined requests would leave a cluster before any limit is reached. These rows are about the limits alone.
const NO_SPILLING: &str = "  spill: Never\n";

/// Traffic leaves in proportion to the unhealthy endpoints. With a limit on the fallback cluster, the excess stays.
pub async fn partly_unready(test: &TestMesh) -> Results {
    let limit = f64::from(RATE) * 0.3;
    let measurement = Measurement::on(test, "ratings", RATE).await;
    let unready = ["ratings-more-1.app", "ratings-more-2.app"];
    test.mesh.kill(NEAREST, &unready).await;
    // One third of the endpoints is healthy; 70 % would be sufficient.
    let share = 1.0 / 3.0 / 0.7;
    test.wait_until_served_by(NEAREST, share).await;
    // By then the sidecar has received the update.
    measurement.run_for(2).await;
    let settled_at = measurement.now();
    measurement.run_for(3).await;
    test.apply_policy(FALLBACK, &format!("  caps: [{{clusters: [{FALLBACK}], requestsPerSecond: {limit}}}]\n")).await;
    // The quota of this cluster follows its demand.
    eventually("this cluster gets the whole quota", TIMEOUT, || async {
        let row = test.service_cluster("bookinfo/ratings", FALLBACK).await?;
        ensure!(row["limit"].as_f64().is_some_and(|part| part > limit * 0.95), "{row}");
        Ok(())
    })
    .await;
    let limited_at = measurement.now();
    measurement.run_for(6).await;
    test.mesh.start(NEAREST, &unready);
    test.wait_until_served_by(NEAREST, 1.0).await;
    let result = measurement.finish().await.assert_unharmed();
    let local_share = result.traffic_share(NEAREST, settled_at, settled_at + 2 * SECOND);
    // Tolerates random variation: four standard deviations.
    let variation = 4.0 * (share * (1.0 - share) / f64::from(2 * RATE)).sqrt();
    let retried = result.max_retried_elsewhere() as f64 / f64::from(2 * RATE);
    let tolerance = variation + retried + 0.02;
    assert!((local_share - share).abs() < tolerance, "{local_share:.2} of the requests stayed instead of {share:.2}");
    let fallback_rate = result.rate(FALLBACK, limited_at, limited_at + 5 * SECOND);
    assert!(
        fallback_rate <= limit * 1.1,
        "the fallback cluster got {fallback_rate:.0} requests per second; the \
                                           limit is {limit:.0}"
    );
    // While the machine stalls, the token bucket loses the tokens that exceed its size.
    let stalled_share = result.results().control_latency.as_secs_f64() / 5.0;
    let minimum = limit * (0.9 - stalled_share);
    assert!(
        fallback_rate >= minimum,
        "the fallback cluster got {fallback_rate:.0} requests per second, less than {minimum:.0}"
    );
    let note = format!(
        "{local_share:.2} of the requests stayed ({share:.2} expected); then the fallback cluster got \
         {fallback_rate:.0}/s with a limit of {limit:.0}/s"
    );
    Results { note, ..result.results() }
}

/// Waits until the first cluster gets no traffic, and returns the time.
async fn wait_until_ejected(test: &TestMesh, measurement: &Measurement<'_>) -> Duration {
    eventually("the cluster is ejected", TIMEOUT, || async {
        let row = test.service_cluster("bookinfo/ratings", NEAREST).await?;
        ensure!(row["share"].as_f64() == Some(0.0), "{row}");
        Ok(())
    })
    .await;
    measurement.now()
}

/// Replaces the policy by one without limits, and returns the time.
async fn remove_limits(test: &TestMesh, measurement: &Measurement<'_>) -> Duration {
    // Only by way of no policy can the test see that the new one is in force.
    test.remove_policy(FALLBACK).await;
    test.apply_policy(FALLBACK, NO_SPILLING).await;
    measurement.now()
}

/// Waits until the status shows the problem, then checks that the cluster keeps its share.
async fn assert_kept_without_limits(
    test: &TestMesh,
    measurement: &Measurement<'_>,
    is_shown: impl Fn(&serde_json::Value) -> bool,
) {
    eventually("the status shows the problem", TIMEOUT, || async {
        let row = test.service_cluster("bookinfo/ratings", NEAREST).await?;
        ensure!(is_shown(&row), "{row}");
        Ok(())
    })
    .await;
    measurement.run_for(2).await;
    let row = test.service_cluster("bookinfo/ratings", NEAREST).await.expect("the cluster serves ratings");
    assert_eq!(
        (row["share"].as_f64(), is_shown(&row)),
        (Some(1.0), true),
        "the cluster lost its share without a limit: {row}"
    );
}

/// With a policy, a cluster with many errors loses its traffic. Error rates between the two limits change nothing.
pub async fn errors(test: &TestMesh) -> Results {
    let set_error_share = |share: f64| test.inject_fault(NEAREST, "ratings", json!({ "errorShare": share }));
    test.apply_policy(
        FALLBACK,
        &format!("{NO_SPILLING}  leave: {{errorRate: {{above: 0.3, below: 0.1, over: 4s}}}}\n"),
    )
    .await;
    let measurement = Measurement::on(test, "ratings", RATE).await;
    test.wait_until_served_by(NEAREST, 1.0).await;
    let event_at = measurement.now();
    set_error_share(0.5).await;
    let ejected_at = wait_until_ejected(test, &measurement).await;
    // Error rates below the upper limit: the cluster is tried again and then keeps its traffic.
    set_error_share(0.05).await;
    test.wait_until_served_by(NEAREST, 1.0).await;
    set_error_share(0.2).await;
    let noise_started_at = measurement.now();
    measurement.run_for(7).await;
    let noise_ended_at = measurement.now();
    let limits_removed_at = remove_limits(test, &measurement).await;
    set_error_share(0.5).await;
    assert_kept_without_limits(test, &measurement, |row| row["error_rate"].as_f64() > Some(0.4)).await;
    test.inject_fault(NEAREST, "ratings", json!({})).await;
    let result = measurement.finish().await;
    // Until then the sidecar may not have received the update.
    let received_at = |at: Duration| at + SECOND + result.stall;
    let is_in_noise = |due| due > received_at(noise_started_at) && due + SECOND + result.stall < noise_ended_at;
    let later = result.samples.iter().filter(|one| is_in_noise(one.due) || one.due > received_at(limits_removed_at));
    let moved_requests = later.filter(|one| one.cluster == FALLBACK).count();
    assert!(
        moved_requests <= result.max_retried_elsewhere(),
        "{moved_requests} requests moved at a low error rate or without a limit"
    );
    assert!(
        result.samples.iter().any(|one| one.due > noise_started_at && one.due < noise_ended_at && one.is_failure()),
        "no request failed, so nothing was tested"
    );
    // An ejected cluster is not tried again before this time.
    let retried_at = (received_at(ejected_at) + SECOND).min(ejected_at + STABLE_TIME);
    let failed_requests = result
        .samples
        .iter()
        .filter(|one| one.due > received_at(ejected_at) && one.due < retried_at && one.is_failure())
        .count();
    assert_eq!(failed_requests, 0, "requests failed after the ejection");
    let results = result.results_for(NEAREST, event_at, Some(ejected_at + SECOND));
    let result = result.within(Duration::ZERO, ejected_at + SECOND);
    let note = "failed requests are responses with status 500, half of all; ejected because of the policy".into();
    Results {
        last_sent_after: results.last_sent_after,
        ejected_after: Some(ejected_at - event_at),
        note,
        ..result.results()
    }
}

/// With a policy, a cluster that is ten times slower loses its traffic.
pub async fn slow(test: &TestMesh) -> Results {
    let delay_ms = if cfg!(debug_assertions) { 900 } else { 150 };
    test.apply_policy(
        FALLBACK,
        &format!("{NO_SPILLING}  leave: {{latency: {{above: {}ms, percentile: 50, over: 4s}}}}\n", delay_ms / 2),
    )
    .await;
    let measurement = Measurement::on(test, "ratings", RATE).await;
    test.wait_until_served_by(NEAREST, 1.0).await;
    let event_at = measurement.now();
    test.inject_fault(NEAREST, "ratings", json!({ "delayMs": delay_ms })).await;
    let ejected_at = wait_until_ejected(test, &measurement).await;
    test.wait_until_served_by(FALLBACK, 1.0).await;
    test.inject_fault(NEAREST, "ratings", json!({})).await;
    let recovered_at = measurement.now();
    test.wait_until_served_by(NEAREST, 1.0).await;
    let row = test.service_cluster("bookinfo/ratings", NEAREST).await.expect("the cluster serves ratings");
    let limits_removed_at = remove_limits(test, &measurement).await;
    test.inject_fault(NEAREST, "ratings", json!({ "delayMs": delay_ms })).await;
    assert_kept_without_limits(test, &measurement, |row| row["p90_ms"].as_u64() > Some(delay_ms / 2)).await;
    test.inject_fault(NEAREST, "ratings", json!({})).await;
    let result = measurement.finish().await;
    assert_eq!(result.results().failed, 0, "slow responses are no failures");
    let elsewhere = result.samples.iter().filter(|one| one.due > limits_removed_at && one.cluster == FALLBACK).count();
    assert_eq!(elsewhere, 0, "requests moved without a limit");
    let results = result.results_for(NEAREST, event_at, Some(recovered_at));
    let result = result.within(Duration::ZERO, limits_removed_at);
    Results {
        last_sent_after: results.last_sent_after,
        ejected_after: Some(ejected_at - event_at),
        returned_after: results.returned_after,
        note: format!("ejected because of the policy; then p90 {} ms", row["p90_ms"]),
        ..result.results()
    }
}
