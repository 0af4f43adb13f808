//! Records what the local control and gateway report about the other clusters during a scenario: health, traffic share,
//! number of request attempts, and bytes sent.
//!
//! Attempts do not show when traffic ended: until the cluster is ejected, the sidecar keeps looking for a gateway with
//! a path and counts each failure, although nothing leaves it. Bytes do. Gateways update their byte counter every 0.5
//! s, so the last byte is recorded up to that much late.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use isthmus_client::admin;
use isthmus_mesh::ports;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::{task::JoinHandle, time::Instant};

use crate::support::timing;

/// Polling interval. Only a benchmark needs exact times.
const POLL_INTERVAL: Duration = Duration::from_millis(if cfg!(debug_assertions) { 250 } else { 50 });
/// After an ejection, sidecars need this long to receive it, to finish their requests, and to report them.
const SETTLE_TIME: Duration = Duration::from_millis(if cfg!(debug_assertions) { 4_000 } else { 1_500 });

/// Maximum time without a successful poll before a cluster recovers.
const MAX_POLL_GAP: Duration = Duration::from_secs(1);

/// No request is smaller. Each open connection acknowledges its last bytes up to 2 s later, with 8 bytes.
const MIN_REQUEST_BYTES: u64 = 32;

/// State of a cluster at one poll.
#[derive(Clone, Debug)]
struct ClusterSample {
    health: String,
    share: f64,
    /// Attempts of local clients, with any outcome.
    attempts: u64,
    /// Bytes that the local gateway has sent there.
    sent_bytes: u64,
}

/// State of all clusters, with the time of the response.
type Snapshot = (Duration, BTreeMap<String, ClusterSample>);

/// Polls until finished.
pub struct HealthRecorder {
    snapshots: Arc<Mutex<Vec<Snapshot>>>,
    task: JoinHandle<()>,
}

/// The recorded history.
pub struct HealthHistory(Vec<Snapshot>);

impl HealthRecorder {
    /// Starts to poll; times are relative to `begun`.
    pub fn start(control: SocketAddr, gateway: IpAddr, started_at: Instant) -> Self {
        let snapshots = Arc::new(Mutex::new(vec![]));
        let writer = Arc::clone(&snapshots);
        let task = tokio::spawn(async move {
            let mut tick = tokio::time::interval(POLL_INTERVAL);
            tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
            loop {
                tick.tick().await;
                let metrics = SocketAddr::new(gateway, ports::METRICS);
                if let (Ok(rows), Ok(Value::String(metrics))) =
                    (admin::get_json(control, "/api/clusters").await, admin::get_json(metrics, "/metrics").await)
                {
                    writer.lock().push((started_at.elapsed(), parse_clusters(&rows, &metrics)));
                }
            }
        });
        Self { snapshots, task }
    }

    pub fn finish(self) -> HealthHistory {
        HealthHistory(std::mem::take(&mut *self.snapshots.lock()))
    }
}

impl Drop for HealthRecorder {
    fn drop(&mut self) {
        self.task.abort();
    }
}

fn parse_clusters(rows: &Value, metrics: &str) -> BTreeMap<String, ClusterSample> {
    let sample = |row: &Value| {
        let name = row["name"].as_str().unwrap_or_default();
        let bytes = format!("isthmus_gateway_bytes_total{{cluster=\"{name}\",direction=\"out\",way=\"sent\"}} ");
        let count = |what: &str| row["requests"][what].as_u64().expect("a number of requests");
        ClusterSample {
            health: row["standing"].as_str().unwrap_or_default().to_owned(),
            share: row["share"].as_f64().unwrap_or(1.0),
            attempts: count("succeeded") + count("failed") + count("unanswered"),
            sent_bytes: metrics.lines().find_map(|line| line.strip_prefix(&bytes)?.parse().ok()).unwrap_or(0),
        }
    };
    let others = rows.as_array().into_iter().flatten().filter(|row| row["own"] != true);
    others.map(|row| (row["name"].as_str().unwrap_or_default().to_owned(), sample(row))).collect()
}

impl HealthHistory {
    fn samples_of<'a>(&'a self, cluster: &'a str) -> impl Iterator<Item = (Duration, &'a ClusterSample)> + Clone {
        self.0.iter().filter_map(move |(at, clusters)| Some((*at, clusters.get(cluster)?)))
    }

    /// Returns true if any cluster was ejected.
    pub fn any_ejected(&self) -> bool {
        self.0.iter().any(|(_, clusters)| clusters.values().any(|sample| sample.share <= 0.0))
    }

    /// When the cluster was first ejected after an event.
    pub fn ejected_at(&self, cluster: &str, event: Duration) -> Option<Duration> {
        self.samples_of(cluster).find(|(at, sample)| *at >= event && sample.share <= 0.0).map(|(at, _)| at)
    }

    /// When the cluster first recovered after the end of an event.
    pub fn recovering_at(&self, cluster: &str, end: Duration) -> Option<Duration> {
        self.samples_of(cluster).find(|(at, sample)| *at >= end && sample.health == "returning").map(|(at, _)| at)
    }

    /// When bytes of requests were last sent to the cluster between two times.
    pub fn last_sent_at(&self, cluster: &str, from: Duration, to: Duration) -> Option<Duration> {
        let increases = self
            .samples_of(cluster)
            .zip(self.samples_of(cluster).skip(1))
            .filter(|((_, previous), (_, next))| next.sent_bytes >= previous.sent_bytes + MIN_REQUEST_BYTES);
        increases.map(|(_, (at, _))| at).filter(|at| *at >= from && *at <= to).last()
    }

    /// Checks that no request was sent to the cluster between its ejection and its recovery, not even as a probe.
    /// `stall` is how long the machine itself delayed requests, reports and polls.
    pub fn assert_no_probe_requests(&self, cluster: &str, event: Duration, stall: Duration) {
        let ejected_at = self.ejected_at(cluster, event).expect("the cluster is ejected");
        let recovering_at = self.recovering_at(cluster, ejected_at).expect("the cluster recovers");
        let from = ejected_at + SETTLE_TIME + stall;
        let samples_while_ejected: Vec<_> =
            self.samples_of(cluster).filter(|(at, _)| *at >= from && *at < recovering_at).collect();
        let [(_, first), .., (last_at, last)] = samples_while_ejected.as_slice() else {
            let ejected_for = recovering_at - ejected_at;
            assert!(
                ejected_for < SETTLE_TIME + stall + MAX_POLL_GAP && stall > MAX_POLL_GAP,
                "recovered after {ejected_for:?}, before anything could be measured"
            );
            timing::report_skipped_check(&format!("{cluster} gets no request while it is ejected"), stall);
            return;
        };
        assert_eq!(last.attempts - first.attempts, 0, "requests were sent to {cluster} while it was ejected");
        assert!(recovering_at - *last_at <= MAX_POLL_GAP + stall, "no poll from {last_at:?} to {recovering_at:?}");
    }
}

/// A history with one poll per second: the cluster is ejected at 3 s and recovers at 9 s; bytes are sent until 2 s, and
/// `extra_attempts` are added at second `at`.
fn sample_history(at: u64, extra_attempts: u64) -> HealthHistory {
    let poll = |second: u64| {
        let health = if (3..9).contains(&second) { "dead" } else { "returning" }.to_owned();
        let share = if (3..9).contains(&second) { 0.0 } else { 0.5 };
        let attempts = second.min(3) * 500 + if second >= at { extra_attempts } else { 0 };
        let sample = ClusterSample { health, share, attempts, sent_bytes: second.min(2) * 1000 };
        (Duration::from_secs(second), BTreeMap::from([("eu".to_owned(), sample)]))
    };
    HealthHistory((0..12).map(poll).collect())
}

#[test]
fn the_last_sent_byte_and_the_ejection_are_found() {
    let history = sample_history(0, 0);
    let second = Duration::from_secs;
    assert_eq!(history.last_sent_at("eu", second(1), Duration::MAX), Some(second(2)));
    assert_eq!(history.last_sent_at("eu", second(3), Duration::MAX), None);
    assert_eq!(
        (history.ejected_at("eu", second(1)), history.recovering_at("eu", second(4))),
        (Some(second(3)), Some(second(9)))
    );
    history.assert_no_probe_requests("eu", second(1), Duration::ZERO);
}

#[test]
#[should_panic(expected = "requests were sent to eu")]
fn a_single_probe_request_is_noticed() {
    sample_history(8, 1).assert_no_probe_requests("eu", Duration::from_secs(1), Duration::ZERO);
}
