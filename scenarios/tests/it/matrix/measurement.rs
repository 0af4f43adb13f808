//! Measures a scenario: load on the service in question, a control load on a local service, and the recorded state of
//! all clusters.

use std::time::Duration;

use tokio::time::Instant;

use crate::{
    matrix::{
        health_recorder::{HealthHistory, HealthRecorder},
        scenario::Results,
        test_mesh::{CLIENT_CLUSTER, TestMesh},
    },
    support::{
        eventually,
        load::{self, CONTROL_RATE, Load, RATE, Sample, Target, disturbed_time, max_latency},
        timing, url,
    },
};

/// Below this latency no request is affected by the start of the load; the warm-up is limited in time.
const STEADY_LATENCY: Duration = Duration::from_millis(400);
const WARM_UP_TIMEOUT: Duration = Duration::from_secs(30);

/// Both loads and the recorder.
pub struct Measurement<'a> {
    load: Load,
    rate: u32,
    control_load: Load,
    health: HealthRecorder,
    test: &'a TestMesh,
    /// Earlier requests are ignored, because connections are still being set up.
    measured_from: Duration,
}

/// The results of a measurement.
pub struct MeasurementResult {
    pub samples: Vec<Sample>,
    pub health: HealthHistory,
    /// Maximum latency of the control load: how much the machine itself delays requests.
    pub stall: Duration,
    rate: u32,
}

impl<'a> Measurement<'a> {
    /// Measures requests for ratings, which the client's cluster does not have.
    pub async fn ratings(test: &'a TestMesh) -> Self {
        Self::on(test, "ratings", RATE).await
    }

    /// Measures requests for a Bookinfo service, of which it sends `rate` a second.
    pub async fn on(test: &'a TestMesh, service: &str, rate: u32) -> Self {
        let start_load = |service: &str, rate| {
            let url = url(service, &format!("/{service}/0"));
            Load::start(Target { proxy: test.mesh.client_proxy(CLIENT_CLUSTER), url, rate })
        };
        let load = start_load(service, rate);
        let control_load = start_load("details", CONTROL_RATE);
        let gateway = test.mesh.gateway(CLIENT_CLUSTER, "gateway");
        let health = HealthRecorder::start(test.mesh.control(CLIENT_CLUSTER), gateway, Instant::now() - load.now());
        let mut measurement = Self { load, rate, control_load, health, test, measured_from: Duration::ZERO };
        measurement.warm_up().await;
        measurement.measured_from = measurement.now();
        measurement
    }

    /// Waits until latencies are low for one second. After a timeout the measurement starts anyway.
    async fn warm_up(&self) {
        while self.now() < WARM_UP_TIMEOUT {
            let since = self.now();
            self.run_for(1).await;
            if self.load.since(since).iter().all(|sample| sample.latency < STEADY_LATENCY) {
                return;
            }
        }
    }

    /// Waits until the requests of so many further seconds were answered.
    pub async fn run_for(&self, seconds: u32) {
        let since = self.load.now();
        eventually("the load runs", Duration::from_secs(120), || async {
            let answered = self.load.since(since).len();
            anyhow::ensure!(answered >= (self.rate * seconds) as usize, "{answered} of {}", self.rate * seconds);
            Ok(())
        })
        .await;
    }

    /// Time since the start.
    pub fn now(&self) -> Duration {
        self.load.now()
    }

    pub async fn finish(self) -> MeasurementResult {
        let (mut samples, control_load) = (self.load.finish().await, self.control_load.finish().await);
        samples.retain(|sample| sample.due >= self.measured_from);
        let health = self.health.finish();
        self.test.record_ejection(health.any_ejected());
        MeasurementResult { samples, health, stall: max_latency(&control_load), rate: self.rate }
    }
}

impl MeasurementResult {
    /// Checks that no request failed.
    pub fn assert_no_failures(self) -> Self {
        let failed: Vec<_> = self.samples.iter().filter(|sample| sample.is_failure()).collect();
        let range = (failed.first().map(|one| one.due), failed.last().map(|one| one.due));
        assert!(
            failed.is_empty(),
            "{} of {} failed, {range:?}, such as {:?}",
            failed.len(),
            self.samples.len(),
            failed[0]
        );
        self
    }

    /// Checks that no request failed, and reports the slowest one.
    pub fn assert_unharmed(self) -> Self {
        let result = self.assert_no_failures();
        timing::report("slowest request", max_latency(&result.samples), result.stall);
        result
    }

    /// Keeps only the requests that were due between two times.
    pub fn within(mut self, from: Duration, to: Duration) -> Self {
        self.samples.retain(|sample| sample.due >= from && sample.due < to);
        self
    }

    /// The results, without the times of ejection and recovery.
    pub fn results(&self) -> Results {
        Results {
            requests: self.samples.len(),
            failed: self.samples.iter().filter(|sample| sample.is_failure()).count(),
            max_latency: max_latency(&self.samples),
            control_latency: self.stall,
            disturbed_time: disturbed_time(&self.samples, self.stall),
            ..Results::default()
        }
    }

    /// The results, with the times of a cluster's ejection and recovery.
    pub fn results_for(&self, cluster: &str, event: Duration, end: Option<Duration>) -> Results {
        let last = self.health.last_sent_at(cluster, event, end.unwrap_or(Duration::MAX));
        Results {
            last_sent_after: Some(last.map_or(Duration::ZERO, |last| last - event)),
            ejected_after: self.health.ejected_at(cluster, event).map(|at| at - event),
            returned_after: end.and_then(|end| self.first_response_from(cluster, end).map(|first| first - end)),
            ..self.results()
        }
    }

    /// Like [`Self::results_for`], for a cluster whose path is lost: checks that it was ejected, and reports when.
    pub fn assert_ejected(&self, cluster: &str, event: Duration, end: Option<Duration>) -> Results {
        let results = self.results_for(cluster, event, end);
        assert!(
            self.health.last_sent_at(cluster, Duration::ZERO, event).is_some(),
            "the cluster got no requests before the event"
        );
        let last_sent_after = results.last_sent_after.expect("the cluster got requests");
        timing::report("last request to a failed cluster", last_sent_after, self.stall);
        timing::report("ejection", results.ejected_after.expect("the cluster was ejected"), self.stall);
        results
    }

    /// Checks that traffic returned after the end of an event, without probe requests. Returns the time.
    pub fn assert_recovered_without_probes(&self, cluster: &str, event: Duration, end: Duration) -> Duration {
        let polled_at = self.health.recovering_at(cluster, end).expect("the cluster recovered");
        // A response may show the return earlier than polling does.
        let recovered_at = self.first_response_from(cluster, end).map_or(polled_at, |first| first.min(polled_at));
        timing::report("return of traffic", recovered_at - end, self.stall);
        self.health.assert_no_probe_requests(cluster, event, self.stall);
        recovered_at
    }

    /// When the first request was due that the cluster answered, starting at `from`.
    fn first_response_from(&self, cluster: &str, from: Duration) -> Option<Duration> {
        let responses = self.samples.iter().filter(|sample| sample.cluster == cluster && !sample.is_failure());
        responses.map(|sample| sample.due).filter(|due| *due >= from).min()
    }

    /// Number of requests that may have been answered by another cluster because the machine stalled.
    pub fn max_retried_elsewhere(&self) -> usize {
        load::max_retried_elsewhere(self.stall, self.rate)
    }

    /// Share of the requests between two times that the cluster answered.
    pub fn traffic_share(&self, cluster: &str, from: Duration, to: Duration) -> f64 {
        let all: Vec<_> = self.samples.iter().filter(|sample| sample.due >= from && sample.due < to).collect();
        let responses = all.iter().filter(|sample| sample.cluster == cluster && !sample.is_failure()).count();
        responses as f64 / all.len().max(1) as f64
    }

    /// Requests per second that the cluster answered between two times.
    pub fn rate(&self, cluster: &str, from: Duration, to: Duration) -> f64 {
        let within = |sample: &&Sample| sample.due >= from && sample.due < to && sample.cluster == cluster;
        self.samples.iter().filter(within).filter(|sample| !sample.is_failure()).count() as f64
            / (to - from).as_secs_f64()
    }

    /// Returns when the answering cluster changed, in the order in which requests were due.
    pub fn cluster_changes(&self, from: Duration) -> Vec<(Duration, String)> {
        let mut changes: Vec<_> = self
            .samples
            .iter()
            .filter(|sample| sample.due >= from && !sample.is_failure())
            .map(|sample| (sample.due, sample.cluster.clone()))
            .collect();
        changes.sort();
        changes.dedup_by(|(_, later), (_, earlier)| later == earlier);
        changes
    }
}
