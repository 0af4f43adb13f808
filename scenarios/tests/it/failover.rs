//! Fails processes of a cluster under load: no request fails, and traffic moves only if the cluster cannot serve it.

use std::time::Duration;

use crate::support::{
    RunningMesh, eventually,
    load::{CONTROL_RATE, Load, RATE, Sample, Target, count_by, get, max_latency, max_retried_elsewhere},
    timing, url, with_only,
};
use isthmus_client::admin;
use isthmus_localmesh::plan::bookinfo;
use isthmus_mesh::selector::RELEASE;
use serde_json::{Value, json};

/// Timeout for everything that must happen eventually.
const TIMEOUT: Duration = Duration::from_secs(90);

/// The cluster that serves ratings to us-west while it is healthy.
const FIRST_CHOICE: &str = "eu-west";

/// Load on ratings from us-west, which has none, and a control load on a local service that measures the machine.
struct LoadWithControl {
    ratings: Load,
    control: Load,
    /// Earlier requests are ignored, because connections are still being set up.
    measured_from: Duration,
}

impl LoadWithControl {
    async fn start(mesh: &RunningMesh) -> Self {
        let start_load = |service: &str, path: &str, rate| {
            Load::start(Target { proxy: mesh.client_proxy("us-west"), url: url(service, path), rate })
        };
        let ratings = start_load("ratings", "/ratings/0", RATE);
        let control = start_load("details", "/details/0", CONTROL_RATE);
        wait_for_requests(&ratings, RATE as usize).await;
        Self { measured_from: ratings.now(), ratings, control }
    }

    /// Checks that no request failed. Returns the requests and the maximum latency of the control load.
    async fn finish_without_failures(self, scenario: &str) -> (Vec<Sample>, Duration) {
        let (mut ratings, control) = (self.ratings.finish().await, self.control.finish().await);
        ratings.retain(|sample| sample.due >= self.measured_from);
        let failed: Vec<_> = ratings.iter().filter(|sample| sample.is_failure()).collect();
        let stall = max_latency(&control);
        println!("-- {scenario}");
        println!(
            "{} requests, {} failed, slowest {:?} (control {stall:?}), {:?}",
            ratings.len(),
            failed.len(),
            max_latency(&ratings),
            count_by(&ratings, |sample| &sample.cluster),
        );
        assert!(
            failed.is_empty(),
            "{scenario}: {} of {} failed, such as {:?}",
            failed.len(),
            ratings.len(),
            failed.first()
        );
        timing::report("slowest request", max_latency(&ratings), stall);
        (ratings, stall)
    }
}

/// Without a policy the nearest cluster comes first, and on loopback only the load of the machine decides which that is.
async fn set_first_choice(mesh: &RunningMesh) {
    let policy = format!(
        "apiVersion: isthmus.dev/v1alpha1\nkind: FailoverPolicy\nmetadata: {{name: order, namespace: bookinfo}}\n\
         spec: {{services: {{names: [ratings]}}, tiers: [{{clusters: [{FIRST_CHOICE}]}}]}}"
    );
    std::fs::write(mesh.config_dir("us-west").join("order.yaml"), policy).expect("the policy is written");
    eventually("the policy is in force, and its first choice has all requests", TIMEOUT, || async {
        let rows = admin::get_json(mesh.control("us-west"), "/api/failover").await?;
        let is_settled = |row: &Value| {
            let first = &row["places"][0];
            let has_policy = row["policies"][0].as_str().is_some_and(|name| name.contains("order"));
            has_policy && first["cluster"] == FIRST_CHOICE && first["part"] == 1.0 && row["places"][1]["healthy"] == 1
        };
        anyhow::ensure!(rows.as_array().is_some_and(|rows| rows.iter().any(is_settled)), "{rows}");
        let response = get(mesh.client_proxy("us-west"), &url("ratings", "/ratings/0")).await?;
        anyhow::ensure!(response.cluster == FIRST_CHOICE, "{response:?}");
        Ok(())
    })
    .await;
}

async fn wait_for_requests(load: &Load, requests: usize) {
    let since = load.now();
    eventually("the load runs", TIMEOUT, || async {
        let answered = load.since(since).len();
        anyhow::ensure!(answered >= requests, "{answered} of {requests}");
        Ok(())
    })
    .await;
}

async fn start_mesh(first_number: u8) -> RunningMesh {
    let plan = bookinfo::plan(3, first_number).expect("the demo's plan");
    let mesh = RunningMesh::start_plan(with_only(plan, &["details", "ratings"])).await;
    for name in ["us-east", "eu-west"] {
        mesh.wait_for_health("us-west", name, "alive", TIMEOUT).await;
        // A cluster can be alive before its statement with the release has arrived.
        eventually("the release and the commit are reported", TIMEOUT, || async {
            let status = mesh.cluster_status("us-west", name).await?;
            anyhow::ensure!(status["release"] == RELEASE && status["commit"] == commit_of_binary(), "{status}");
            Ok(())
        })
        .await;
    }
    set_first_choice(&mesh).await;
    mesh
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_request_fails_when_a_cluster_dies_and_returns() {
    all_processes_die_and_recover(&start_mesh(40).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_request_fails_when_members_or_a_gateway_die() {
    let mesh = start_mesh(43).await;
    federation_member_dies(&mesh).await;
    gateway_dies(&mesh).await;
    two_of_three_members_die(&mesh).await;
}

/// Returns when the responses came from another cluster than before, in the order in which requests were due.
fn cluster_changes(samples: &[Sample]) -> Vec<(Duration, &str)> {
    let mut changes: Vec<_> = samples.iter().map(|sample| (sample.due, sample.cluster.as_str())).collect();
    changes.sort();
    changes.dedup_by_key(|(_, cluster)| *cluster);
    changes
}

async fn federation_member_dies(mesh: &RunningMesh) {
    let cluster = FIRST_CHOICE;
    let load = LoadWithControl::start(mesh).await;
    mesh.kill(cluster, &["federation"]).await;
    mesh.wait_for_health("us-west", cluster, "memberDown", TIMEOUT).await;
    wait_for_requests(&load.ratings, RATE as usize).await;
    mesh.start(cluster, &["federation"]);
    mesh.wait_for_health("us-west", cluster, "alive", TIMEOUT).await;
    let (samples, stall) = load.finish_without_failures("only the member dies").await;
    let elsewhere = samples.iter().filter(|sample| sample.cluster != cluster).count();
    assert!(
        elsewhere <= max_retried_elsewhere(stall, RATE),
        "traffic moved: {elsewhere} requests were answered by another cluster: {:?}",
        cluster_changes(&samples)
    );
}

async fn gateway_dies(mesh: &RunningMesh) {
    let cluster = FIRST_CHOICE;
    let load = LoadWithControl::start(mesh).await;
    mesh.kill(cluster, &["gateway"]).await;
    mesh.wait_for_health("us-west", cluster, "cutOff", TIMEOUT).await;
    wait_for_requests(&load.ratings, RATE as usize).await;
    mesh.start(cluster, &["gateway"]);
    mesh.wait_for_health("us-west", cluster, "alive", TIMEOUT).await;
    let (samples, _) = load.finish_without_failures("only the gateway dies").await;
    assert_eq!(count_by(&samples, |sample| &sample.cluster).len(), 2);
}

async fn all_processes_die_and_recover(mesh: &RunningMesh) {
    let cluster = FIRST_CHOICE;
    let load = LoadWithControl::start(mesh).await;
    mesh.kill(cluster, &[]).await;
    mesh.wait_for_health("us-west", cluster, "dead", TIMEOUT).await;
    wait_for_requests(&load.ratings, RATE as usize).await;
    let started_at = load.ratings.now();
    mesh.start(cluster, &[]);
    mesh.wait_for_health("us-west", cluster, "returning", TIMEOUT).await;
    let recovering_at = load.ratings.now();
    mesh.wait_for_health("us-west", cluster, "alive", TIMEOUT).await;
    let full_share_at = load.ratings.now();
    wait_for_requests(&load.ratings, 7 * RATE as usize).await;
    let (samples, stall) = load.finish_without_failures("every process dies").await;
    // A response may show the return earlier than polling does.
    let responses = samples.iter().filter(|sample| sample.cluster == cluster && sample.due >= started_at);
    let recovering_at =
        responses.map(|sample| sample.due).min().map_or(recovering_at, |first| first.min(recovering_at));
    let share = |from: Duration, to: Duration| {
        let all: Vec<_> = samples.iter().filter(|sample| sample.due >= from && sample.due < to).collect();
        all.iter().filter(|sample| sample.cluster == cluster).count() as f64 / all.len().max(1) as f64
    };
    let second = Duration::from_secs(1);
    let first_share = share(recovering_at, recovering_at + 4 * second);
    let final_share = share(full_share_at + second, full_share_at + 6 * second);
    println!("recovery of {cluster}: first share {first_share:.2}, then {final_share:.2}");
    assert!(first_share <= 0.25, "a recovering cluster gets at most 20 % in the first 5 s: {first_share:.2}");
    let minimum = 0.9 - max_retried_elsewhere(stall, RATE) as f64 / f64::from(5 * RATE);
    assert!(final_share > minimum, "the final share is {final_share:.2}, not at least {minimum:.2}");
    timing::report("ramp to the full share", full_share_at - recovering_at, Duration::ZERO);
}

async fn two_of_three_members_die(mesh: &RunningMesh) {
    let load = LoadWithControl::start(mesh).await;
    for cluster in ["us-east", "eu-west"] {
        mesh.kill(cluster, &["federation"]).await;
    }
    let token = json!({ "cluster": "ap-south", "ttl_seconds": 60 });
    let result = admin::post_json(mesh.member("us-west"), "/tokens", &token, Duration::from_secs(20)).await;
    let error = format!("{:#}", result.expect_err("a write needs a quorum"));
    println!("without a quorum: {error}");
    assert!(error.contains("quorum"), "{error}");
    wait_for_requests(&load.ratings, RATE as usize).await;
    for cluster in ["us-east", "eu-west"] {
        mesh.start(cluster, &["federation"]);
    }
    eventually("writes are accepted again", TIMEOUT, || async {
        admin::post_json(mesh.member("us-west"), "/tokens", &token, Duration::from_secs(10)).await.map(drop)
    })
    .await;
    load.finish_without_failures("two of three members die").await;
}

fn commit_of_binary() -> Value {
    let output =
        std::process::Command::new(crate::support::binary()).args(["version", "--client", "-o", "json"]).output();
    serde_json::from_slice::<Value>(&output.unwrap().stdout).unwrap()["client"]["commit"].take()
}
