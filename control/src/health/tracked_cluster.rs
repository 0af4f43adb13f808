//! The signals about one remote cluster, and the failure detector that decides from them.

use std::{collections::BTreeMap, time::Duration};

use isthmus_mesh::{
    failover::{FailureDetector, PathState, rtt::RttEstimator},
    model::ClusterHealth,
    statement::Version,
};
use isthmus_wire::feed::PathReport;

use super::{HealthRecord, Via};
use crate::api::RequestOutcomes;

/// Reports of gateways that are older are ignored, in milliseconds.
const REPORT_MAX_AGE_MS: u64 = 5_000;

/// The newest heartbeat of a cluster.
#[derive(Debug, Default)]
pub(super) struct LastHeartbeat {
    pub(super) version: Version,
    /// Milliseconds since the process started.
    pub(super) received_at: u64,
    /// `None`: no heartbeat was received yet.
    pub(super) via: Option<Via>,
    /// The error with which the cluster's federation member has stopped.
    pub(super) member_error: String,
}

/// A remote cluster.
#[derive(Debug)]
pub(super) struct TrackedCluster {
    pub(super) detector: FailureDetector,
    pub(super) heartbeat: LastHeartbeat,
    /// Since when its heartbeats have come through tunnels alone, although it has its federation member.
    pub(super) only_by_tunnel_since: Option<u64>,
    /// The last report of each local gateway, and when it arrived.
    pub(super) paths: BTreeMap<String, (u64, PathReport)>,
    pub(super) record: HealthRecord,
    pub(super) rtt: RttEstimator,
    pub(super) requests: RequestOutcomes,
}

impl TrackedCluster {
    /// Returns a cluster without any signal yet.
    pub(super) fn new(now: u64) -> Self {
        Self::with_detector(FailureDetector::new(Duration::from_millis(now)))
    }

    pub(super) fn with_detector(detector: FailureDetector) -> Self {
        Self {
            detector,
            heartbeat: LastHeartbeat::default(),
            only_by_tunnel_since: None,
            paths: BTreeMap::new(),
            record: HealthRecord::default(),
            rtt: RttEstimator::default(),
            requests: RequestOutcomes::default(),
        }
    }

    /// Returns for how long the cluster has had its current health.
    pub(super) fn since_seconds(&self, now: u64) -> u64 {
        Duration::from_millis(now).saturating_sub(self.detector.decision().since).as_secs()
    }

    /// Returns the state and round trip of the best path that local gateways reported recently. `None`: no gateway
    /// reports, which proves nothing about the cluster. A suspect path counts as lost, because an acknowledgement is
    /// overdue on it.
    pub(super) fn best_path(&self, now: u64) -> Option<(PathState, u64)> {
        let path = |report: &PathReport| match report.state.as_str() {
            "up" => (PathState::Up, report.rtt_us),
            _ => (PathState::Lost, 0),
        };
        self.recent_reports(now).map(path).min_by_key(|(state, rtt_us)| (*state == PathState::Lost, *rtt_us))
    }

    pub(super) fn recent_reports(&self, now: u64) -> impl Iterator<Item = &PathReport> {
        let is_recent =
            move |(reported_at, _): &&(u64, PathReport)| now.saturating_sub(*reported_at) < REPORT_MAX_AGE_MS;
        self.paths.values().filter(is_recent).map(|(_, report)| report)
    }

    /// Returns why there is no path, from the first gateway that reports a reason. It is only for display.
    pub(super) fn path_error(&self, now: u64) -> Option<&str> {
        self.best_path(now).filter(|(state, _)| *state == PathState::Lost)?;
        self.recent_reports(now).map(|report| report.reason.as_str()).find(|reason| !reason.is_empty())
    }

    /// Decides the health of the cluster. Returns true if its record changes.
    pub(super) fn evaluate(&mut self, now_ms: u64, stale_after: Duration) -> bool {
        let now = Duration::from_millis(now_ms);
        if let Some((state, rtt_us)) = self.best_path(now_ms) {
            self.detector.record_path(now, state);
            self.rtt.record(now, rtt_us);
        }
        let decision = self.detector.decide(now);
        let record = HealthRecord {
            share: (decision.share * 1000.0).round() / 1000.0,
            health: decision.health,
            rtt_us: self.rtt.estimate_us(),
            stale: decision.health == ClusterHealth::Down && now.saturating_sub(decision.since) >= stale_after,
        };
        std::mem::replace(&mut self.record, record) != record
    }
}
