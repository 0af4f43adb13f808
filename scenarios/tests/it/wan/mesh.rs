//! A mesh on the emulated network: round trip times are measured correctly, and a cut is detected and ends when it is
//! healed.

use std::time::Duration;

use isthmus_localmesh::{plan::bookinfo, wan::regions};

use crate::support::{RunningMesh, eventually, load::get, url, with_only};

const TIMEOUT: Duration = Duration::from_secs(60);
const CLUSTERS: [&str; 3] = ["us-east", "us-west", "eu-west"];

/// What the gateways may add to a round trip, in microseconds. `benches/failover/measure` checks the accuracy with a release
/// build. A test has only to tell the three links apart, and a round trip from half or twice that time.
const MACHINE_OVERHEAD_US: f64 = if cfg!(debug_assertions) { 25_000.0 } else { 5_000.0 };

/// Waits until the measured round trip time is within 10 % of the real one, plus what the machine adds.
async fn wait_for_round_trip(mesh: &RunningMesh, from: &str, to: &str) {
    let expected = regions::round_trip(from, to).as_micros() as f64;
    eventually(&format!("{from} has measured the round trip time to {to}"), TIMEOUT, || async {
        let status = mesh.cluster_status(from, to).await?;
        let measured = status["rtt_us"].as_f64().unwrap_or_default();
        anyhow::ensure!(
            (0.9 * expected..=1.1 * expected + MACHINE_OVERHEAD_US).contains(&measured),
            "{measured} µs instead of {expected} µs: {status}"
        );
        println!("{from} to {to}: {:.1} ms measured, {:.0} ms configured", measured / 1000.0, expected / 1000.0);
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn round_trip_times_are_measured_and_a_cut_is_detected_until_it_is_healed() {
    let plan = bookinfo::with_namespaces(bookinfo::plan(3, 170).expect("the demo's plan"));
    let mesh = RunningMesh::start_plan(with_only(plan, &["details"])).await;
    for from in CLUSTERS {
        for to in CLUSTERS.iter().filter(|to| **to != from) {
            wait_for_round_trip(&mesh, from, to).await;
        }
    }
    let response = get(mesh.client_proxy("us-east"), &url("details", "/details/0")).await.expect("details responds");
    assert_eq!((response.status, response.cluster.as_str()), (200, "us-west"), "{response:?}");
    let round_trip = regions::round_trip("us-east", "us-west");
    assert!(
        response.latency >= round_trip,
        "a request to another cluster takes at least a round trip: {:?}",
        response.latency
    );
    mesh.cut("us-east", "us-west");
    mesh.wait_for_health("us-east", "us-west", "cutOff", TIMEOUT).await;
    mesh.wait_for_health("us-west", "us-east", "cutOff", TIMEOUT).await;
    for (from, to) in [("eu-west", "us-east"), ("eu-west", "us-west"), ("us-east", "eu-west")] {
        mesh.wait_for_health(from, to, "alive", TIMEOUT).await;
    }
    mesh.heal();
    for (from, to) in [("us-east", "us-west"), ("us-west", "us-east")] {
        eventually(&format!("{from} sends traffic to {to} again"), TIMEOUT, || async {
            let status = mesh.cluster_status(from, to).await?;
            anyhow::ensure!(
                ["returning", "alive"].contains(&status["standing"].as_str().unwrap_or_default()),
                "{status}"
            );
            anyhow::ensure!(status["share"].as_f64() > Some(0.0), "{status}");
            Ok(())
        })
        .await;
    }
    mesh.supervisor.stop().await;
}
