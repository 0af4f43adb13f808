//! Two gateways per cluster, on either side of a link: if one dies, no idempotent request fails; if one is restarted
//! for an upgrade, no request fails at all. Open connections survive both. us-west depends on us-east, so
//! there is no other cluster to fail over to.

mod lanes;
mod open_connections;
mod zones;

use std::time::Duration;

use crate::support::{
    RunningMesh, eventually,
    load::{CONTROL_RATE, Load, RATE, RESPONSE_TIMEOUT, Sample, Target, disturbed_time, max_latency},
    timing, url, with_only,
};
use isthmus_localmesh::plan::bookinfo;
use open_connections::{OpenConnections, StreamLoad, StreamResult};

/// Timeout for everything that must happen eventually.
const TIMEOUT: Duration = Duration::from_secs(90);
/// POST requests and new streams per second.
const LOW_RATE: u32 = if cfg!(debug_assertions) { 10 } else { 50 };
/// A draining gateway closes its streams after this time.
const DRAIN_DEADLINE: Duration = Duration::from_secs(5);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_request_fails_when_a_gateway_of_the_other_side_dies_or_restarts() {
    kill_and_restart_gateways(&start_mesh(155).await, "us-east", "the other side").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_request_fails_when_a_gateway_of_the_own_side_dies_or_restarts() {
    kill_and_restart_gateways(&start_mesh(157).await, "us-west", "the own side").await;
}

async fn start_mesh(first_number: u8) -> RunningMesh {
    let plan = bookinfo::with_gateways(bookinfo::plan(2, first_number).expect("the demo's plan"), 2);
    let mut plan = with_only(plan, &["details", "echo", "ratings"]);
    // With both gateways in its zone, the client uses both.
    plan.clusters.iter_mut().for_each(|cluster| cluster.zones.truncate(1));
    plan.tuning.gateway_drain_seconds = Some(u32::try_from(DRAIN_DEADLINE.as_secs()).unwrap());
    let mesh = RunningMesh::start_plan(plan).await;
    mesh.wait_for_health("us-west", "us-east", "alive", TIMEOUT).await;
    wait_for_all_tunnels(&mesh, "us-west").await;
    mesh.wait_for_services(&[("ratings", "/ratings/0"), ("echo", "/")]).await;
    mesh
}

async fn kill_and_restart_gateways(mesh: &RunningMesh, cluster: &str, side: &str) {
    one_dies(mesh, cluster, side).await;
    one_is_restarted(mesh, cluster, side).await;
    both_are_restarted(mesh, cluster, side).await;
}

/// GETs, POSTs and new streams from us-west to us-east, and a control load on a local service that measures the
/// machine.
struct Traffic {
    gets: Load,
    posts: Load,
    streams: StreamLoad,
    control: Load,
    /// Earlier requests are ignored, because connections are still being set up.
    measured_from: Duration,
}

struct TrafficResult {
    gets: Vec<Sample>,
    posts: Vec<Sample>,
    streams: Vec<StreamResult>,
    stall: Duration,
}

impl Traffic {
    async fn start(mesh: &RunningMesh) -> Self {
        let proxy = mesh.client_proxy("us-west");
        let target = |service: &str, path: &str, rate| Target { proxy, url: url(service, path), rate };
        let mut traffic = Self {
            gets: Load::start(target("ratings", "/ratings/0", RATE)),
            posts: Load::post(target("echo", "/delay/100", LOW_RATE), "some words"),
            streams: StreamLoad::start(proxy, LOW_RATE),
            control: Load::start(target("details", "/details/0", CONTROL_RATE)),
            measured_from: Duration::ZERO,
        };
        traffic.wait_for_seconds(2).await;
        traffic.measured_from = traffic.gets.now();
        traffic
    }

    async fn wait_for_seconds(&self, seconds: u32) {
        let (since, requests) = (self.gets.now(), (RATE * seconds) as usize);
        eventually("the load runs", TIMEOUT, || async {
            let answered = self.gets.since(since).len();
            anyhow::ensure!(answered >= requests, "{answered} of {requests}");
            Ok(())
        })
        .await;
    }

    async fn finish(self) -> TrafficResult {
        let (mut gets, mut posts) = (self.gets.finish().await, self.posts.finish().await);
        let (mut streams, control) = (self.streams.finish().await, self.control.finish().await);
        [&mut gets, &mut posts].into_iter().for_each(|all| all.retain(|sample| sample.due >= self.measured_from));
        streams.retain(|(due, _)| *due >= self.measured_from);
        TrafficResult { gets, posts, streams, stall: max_latency(&control) }
    }
}

impl TrafficResult {
    fn failed_streams(&self) -> Vec<&StreamResult> {
        self.streams.iter().filter(|(_, duration)| duration.is_err()).collect()
    }

    fn slowest_stream(&self) -> Duration {
        self.streams.iter().filter_map(|(_, duration)| duration.as_ref().ok()).max().copied().unwrap_or_default()
    }

    fn print(&self, scenario: &str) {
        let disturbed = disturbed_time(&self.gets, self.stall);
        let failed = |samples: &[Sample]| samples.iter().filter(|sample| sample.is_failure()).count();
        // In the format of the scenario matrix, for `benches/failover/measure`.
        println!("-- {scenario}");
        println!(
            "ROW|{scenario}|{}|{}|{}|{}|{}|-|-|-|{} POSTs, {} failed; {} new streams, slowest {:.2} s",
            self.gets.len(),
            failed(&self.gets),
            max_latency(&self.gets).as_millis(),
            self.stall.as_millis(),
            disturbed.as_millis(),
            self.posts.len(),
            failed(&self.posts),
            self.streams.len(),
            self.slowest_stream().as_secs_f64(),
        );
        println!(
            "{scenario}: {} GETs, {} failed, slowest {:?}, disturbed for {:?}; {} POSTs, {} failed, slowest {:?}; {} new \
             streams, {} failed, slowest {:?}; control {:?}",
            self.gets.len(),
            failed(&self.gets),
            max_latency(&self.gets),
            disturbed,
            self.posts.len(),
            failed(&self.posts),
            max_latency(&self.posts),
            self.streams.len(),
            self.failed_streams().len(),
            self.slowest_stream(),
            self.stall,
        );
    }

    /// Checks that no GET and no new stream failed.
    fn assert_no_failures(&self, scenario: &str) {
        assert_none_failed(scenario, "GETs", &self.gets);
        let failed_streams = self.failed_streams();
        // If the machine stalls for longer than the response timeout, streams fail regardless of the gateways.
        if self.stall > RESPONSE_TIMEOUT && !failed_streams.is_empty() {
            timing::report_skipped_check(&format!("no new stream fails when {scenario}"), self.stall);
        } else {
            assert!(failed_streams.is_empty(), "{scenario}: new streams failed: {failed_streams:?}");
        }
        timing::report("slowest request", max_latency(&self.gets), self.stall);
        timing::report("slowest new stream", self.slowest_stream(), self.stall);
    }
}

fn assert_none_failed(scenario: &str, what: &str, samples: &[Sample]) {
    let failed: Vec<_> = samples.iter().filter(|sample| sample.is_failure()).collect();
    assert!(
        failed.is_empty(),
        "{scenario}: {} of {} {what} failed, such as {:?}",
        failed.len(),
        samples.len(),
        failed[0]
    );
}

/// Opens connections of which some pass the second gateway of a cluster.
async fn open_connections(mesh: &RunningMesh, cluster: &str) -> OpenConnections {
    wait_for_sidecars(mesh, cluster).await;
    let open_streams = async || metric_sum(mesh, cluster, "gateway-2", "isthmus_gateway_streams_open").await;
    OpenConnections::open(mesh.client_proxy("us-west"), open_streams).await
}

async fn one_dies(mesh: &RunningMesh, cluster: &str, side: &str) {
    let scenario = format!("a gateway of {side} dies");
    let connections = open_connections(mesh, cluster).await;
    let traffic = Traffic::start(mesh).await;
    mesh.kill(cluster, &["gateway-2"]).await;
    let killed_at = traffic.streams.now();
    traffic.wait_for_seconds(6).await;
    mesh.start(cluster, &["gateway-2"]);
    mesh.wait_ready(cluster, "gateway-2").await;
    wait_for_all_tunnels(mesh, cluster).await;
    let mut result = traffic.finish().await;
    result.print(&scenario);
    connections.assert_survived(&scenario).await;
    // Streams that were in their handshake when the gateway died are lost with it; later ones must succeed.
    result.streams.retain(|(due, duration)| *due >= killed_at || duration.is_ok());
    result.assert_no_failures(&scenario);
}

async fn one_is_restarted(mesh: &RunningMesh, cluster: &str, side: &str) {
    let scenario = format!("a gateway of {side} is restarted");
    let connections = open_connections(mesh, cluster).await;
    let traffic = Traffic::start(mesh).await;
    let before = streams_closed_at_drain(mesh, peer(cluster)).await;
    mesh.restart(cluster, &["gateway-2"]).await;
    wait_for_all_tunnels(mesh, cluster).await;
    traffic.wait_for_seconds(2).await;
    let result = traffic.finish().await;
    result.print(&scenario);
    connections.assert_survived(&scenario).await;
    result.assert_no_failures(&scenario);
    assert_none_failed(&scenario, "POSTs", &result.posts);
    assert_eq!(streams_closed_at_drain(mesh, peer(cluster)).await, before, "{scenario}: streams were not handed over");
}

/// Restarts both gateways one after the other, as an upgrade does.
async fn both_are_restarted(mesh: &RunningMesh, cluster: &str, side: &str) {
    let scenario = format!("both gateways of {side} are restarted, one after the other");
    let connections = open_connections(mesh, cluster).await;
    let traffic = Traffic::start(mesh).await;
    let before = streams_closed_at_drain(mesh, peer(cluster)).await;
    let requested_at = std::time::Instant::now();
    mesh.restart(cluster, &["gateway", "gateway-2"]).await;
    let duration = requested_at.elapsed();
    wait_for_all_tunnels(mesh, cluster).await;
    let result = traffic.finish().await;
    result.print(&scenario);
    timing::report("restart of two gateways", duration, result.stall);
    connections.assert_survived(&scenario).await;
    result.assert_no_failures(&scenario);
    assert_none_failed(&scenario, "POSTs", &result.posts);
    assert_eq!(
        streams_closed_at_drain(mesh, peer(cluster)).await,
        before,
        "{scenario}: streams were closed by a drain"
    );
}

fn peer(cluster: &str) -> &'static str {
    if cluster == "us-east" { "us-west" } else { "us-east" }
}

/// Waits until the tunnels between all gateways are up.
async fn wait_for_all_tunnels(mesh: &RunningMesh, cluster: &str) {
    for (from, to) in [(cluster, peer(cluster)), (peer(cluster), cluster)] {
        for gateway in ["gateway", "gateway-2"] {
            eventually(&format!("{gateway} of {from} has all tunnels"), TIMEOUT, || async {
                let metrics = mesh.metrics(from, gateway).await;
                let line = format!("isthmus_gateway_tunnels{{cluster=\"{to}\"}} 4");
                anyhow::ensure!(metrics.lines().any(|other| other == line), "no line {line}");
                Ok(())
            })
            .await;
        }
    }
}

/// Waits until the sidecars know that the second gateway is back. They look for it only once a second.
async fn wait_for_sidecars(mesh: &RunningMesh, cluster: &str) {
    let subscribers = |gateway| metric_sum(mesh, cluster, gateway, "isthmus_gateway_notice_subscribers");
    eventually("both gateways have all sidecars", TIMEOUT, || async {
        let first = subscribers("gateway").await;
        let second = subscribers("gateway-2").await;
        anyhow::ensure!(first > 0 && first == second, "{first} and {second}");
        Ok(())
    })
    .await;
}

/// Number of streams that a cluster's gateways saw closed by the drain of a peer.
async fn streams_closed_at_drain(mesh: &RunningMesh, cluster: &str) -> usize {
    let mut sum = 0;
    for gateway in ["gateway", "gateway-2"] {
        sum += metric_sum(mesh, cluster, gateway, "isthmus_gateway_streams_closed_at_drain_total").await;
    }
    sum
}

/// Returns the sum of all series of a metric of one process.
async fn metric_sum(mesh: &RunningMesh, cluster: &str, process: &str, metric: &str) -> usize {
    let metrics = mesh.metrics(cluster, process).await;
    let series = metrics.lines().filter(|line| line.split(['{', ' ']).next() == Some(metric));
    series.filter_map(|line| line.rsplit_once(' ')?.1.parse::<usize>().ok()).sum()
}
