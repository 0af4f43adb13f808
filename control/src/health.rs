//! The health of remote clusters (docs/architecture/decisions.md, 25 and 26).
//!
//! There are two signals for each cluster: its paths, as local gateways report them, and its heartbeats, measured on
//! the local monotonic clock. [`isthmus_mesh::failover::FailureDetector`] decides from them. This module collects its
//! inputs and keeps its results.

mod known_addresses;
mod link;
mod record;
mod row;
mod tracked_cluster;

use std::{collections::BTreeMap, time::Duration};

use isthmus_dashboard::{api::LinkFinding, clip};
use isthmus_mesh::{
    failover::{FailureDetector, STABLE_TIME, rtt::RttEstimator},
    model::ClusterHealth,
    name::ClusterName,
    statement::{Heartbeat, Version},
};
use isthmus_wire::feed::{ClusterLoadReport, PathReport};

use self::tracked_cluster::{LastHeartbeat, TrackedCluster};
pub use self::{
    known_addresses::KnownAddresses,
    record::{Evaluation, HealthRecord, SavedState, Transition, Via},
};
use crate::remote_clusters::RemoteClusters;

/// The endpoints of a cluster that has been dead for this time are dropped, unless the local MeshCluster sets another
/// time.
pub const STALE_AFTER: Duration = Duration::from_secs(24 * 3600);

/// The health of all remote clusters. Times are in milliseconds since the process started.
#[derive(Debug)]
pub struct HealthTracker {
    local_cluster: ClusterName,
    clusters: BTreeMap<ClusterName, TrackedCluster>,
    /// True if the records differ from those on disk.
    changed: bool,
    stale_after: Duration,
}

impl HealthTracker {
    /// Restores the decisions of the previous run. They stay in force until there are new signals.
    #[must_use]
    pub fn from_saved(local_cluster: ClusterName, saved: SavedState) -> Self {
        let restore = |(name, record): (ClusterName, HealthRecord)| {
            let detector = FailureDetector::from_saved(Duration::ZERO, record.health, record.share);
            let rtt = RttEstimator::from_saved(record.rtt_us);
            (name, TrackedCluster { record, rtt, ..TrackedCluster::with_detector(detector) })
        };
        let clusters = saved.into_iter().map(restore).collect();
        Self { local_cluster, clusters, changed: false, stale_after: STALE_AFTER }
    }

    /// Sets how long the endpoints of a dead cluster are kept; `None`: [`STALE_AFTER`].
    pub fn set_stale_after(&mut self, after: Option<Duration>) {
        self.stale_after = after.unwrap_or(STALE_AFTER);
    }

    /// Returns whether a cluster has failed over, its health, and the reason; `None` if it is not a remote member.
    #[must_use]
    pub fn health_of(&self, cluster: &ClusterName) -> Option<(bool, ClusterHealth, &'static str)> {
        let tracked = self.clusters.get(cluster)?;
        Some((tracked.record.share <= 0.0, tracked.record.health, tracked.detector.decision().reason))
    }

    /// Returns the health of each remote cluster by its present signals. The decisions about traffic lag behind these, and
    /// say nothing about a witness or in a witness, because no path leads there.
    pub(crate) fn liveness(&self, now: u64) -> BTreeMap<ClusterName, ClusterHealth> {
        let of = |tracked: &TrackedCluster| {
            let age = tracked.detector.last_heartbeat_at().map(|at| Duration::from_millis(now).saturating_sub(at));
            let is_heard = age.is_some_and(|age| age < isthmus_mesh::failover::HEARTBEAT_TIMEOUT);
            match (tracked.record.health, tracked.detector.has_path()) {
                (ClusterHealth::Unknown, true) if is_heard => ClusterHealth::Healthy,
                (ClusterHealth::Unknown, false) if is_heard => ClusterHealth::PathDown,
                (ClusterHealth::Down, true) => ClusterHealth::ControlUnreachable,
                (health, _) => health,
            }
        };
        self.clusters.iter().map(|(name, tracked)| (name.clone(), of(tracked))).collect()
    }

    /// Returns for how long the path and the heartbeats of a cluster must hold before it is used again.
    #[must_use]
    pub fn stable_time(&self, cluster: &ClusterName) -> Duration {
        self.clusters.get(cluster).map_or(STABLE_TIME, |tracked| tracked.detector.stable_time())
    }

    /// Returns the clusters whose path is up again, while their traffic waits for the stable time.
    pub fn waiting(&self) -> impl Iterator<Item = &ClusterName> {
        let waiting =
            self.clusters.iter().filter(|(_, tracked)| tracked.record.share <= 0.0 && tracked.detector.has_path());
        waiting.map(|(name, _)| name)
    }

    /// Returns what [`HealthTracker::health_of`] says about each remote cluster.
    #[must_use]
    pub fn summary(&self) -> Vec<(ClusterName, bool, ClusterHealth, String)> {
        let of = |name: &ClusterName| {
            self.health_of(name)
                .map(|(failed_over, health, reason)| (name.clone(), failed_over, health, reason.to_owned()))
        };
        self.clusters.keys().filter_map(of).collect()
    }

    /// Returns the number of remote clusters.
    #[must_use]
    pub fn len(&self) -> usize {
        self.clusters.len()
    }

    /// Returns true if there is no remote cluster.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.clusters.is_empty()
    }

    /// Returns the state to write to disk if it has changed since the last call.
    pub fn take_changed(&mut self) -> Option<SavedState> {
        std::mem::take(&mut self.changed).then(|| self.records())
    }

    /// Records a gateway's report on its path to a cluster.
    pub fn record_path(&mut self, gateway: &str, report: PathReport, now: u64) {
        if let Some(tracked) = self.cluster_entry(&report.cluster, now) {
            tracked.paths.insert(gateway.to_owned(), (now, link::within_limits(report)));
        }
    }

    /// Forgets the reports of a gateway that left the feed.
    pub fn remove_gateway(&mut self, gateway: &str) {
        self.clusters.values_mut().for_each(|tracked| {
            tracked.paths.remove(gateway);
        });
    }

    /// Records a verified heartbeat. Returns false if it is not newer than the last one.
    pub fn record_heartbeat(
        &mut self,
        cluster: &ClusterName,
        version: Version,
        heartbeat: &Heartbeat,
        via: Via,
        now: u64,
    ) -> bool {
        if *cluster == self.local_cluster {
            return false;
        }
        let tracked = self.clusters.entry(cluster.clone()).or_insert_with(|| TrackedCluster::new(now));
        // A copy of the cluster may have sent a higher epoch through a tunnel. The member admits no copy, and passes on
        // only growing versions, so its epoch counts.
        let ends_copy = via == Via::Member && version.epoch < tracked.heartbeat.version.epoch;
        let is_newer = ends_copy || version > tracked.heartbeat.version;
        // The copy from the member counts here even if that from a tunnel was faster. After a gap, the time starts anew.
        if via == Via::Member || !heartbeat.federation_up || !tracked.is_heard(now) {
            tracked.only_by_tunnel_since = None;
        } else if is_newer {
            tracked.only_by_tunnel_since.get_or_insert(now);
        }
        if is_newer {
            let member_error = clip(&heartbeat.member_error, LinkFinding::MAX_MESSAGE);
            tracked.heartbeat = LastHeartbeat { version, received_at: now, via: Some(via), member_error };
            tracked.detector.record_heartbeat(Duration::from_millis(now), heartbeat.federation_up);
        }
        is_newer
    }

    /// Returns true if the last heartbeat of a cluster has this version.
    #[must_use]
    pub fn has_heartbeat(&self, cluster: &ClusterName, version: Version) -> bool {
        self.clusters.get(cluster).is_some_and(|one| one.heartbeat.via.is_some() && one.heartbeat.version == version)
    }

    /// Forgets the version of a cluster's last heartbeat. A cluster that joined again with another key starts with
    /// lower versions.
    pub fn reset_version(&mut self, cluster: &ClusterName) {
        if let Some(tracked) = self.clusters.get_mut(cluster) {
            tracked.heartbeat.version = Version::default();
        }
    }

    /// Adds the results of a proxy's requests to a cluster, for display. Proxies react to failures themselves.
    pub fn record_requests(&mut self, report: &ClusterLoadReport, now: u64) {
        if let Some(tracked) = self.cluster_entry(&report.cluster, now) {
            let sum = &mut tracked.requests;
            sum.succeeded = sum.succeeded.saturating_add(report.succeeded);
            sum.failed = sum.failed.saturating_add(report.failed);
            sum.unanswered = sum.unanswered.saturating_add(report.unanswered);
        }
    }

    /// Decides the health of every remote member, and forgets clusters that are not members any more.
    pub fn evaluate(&mut self, remote_clusters: &RemoteClusters, now: u64) -> Evaluation {
        self.clusters.retain(|name, _| remote_clusters.memberships.contains_key(name));
        let mut evaluation = Evaluation::default();
        for name in remote_clusters.memberships.keys() {
            let tracked = self.clusters.entry(name.clone()).or_insert_with(|| TrackedCluster::new(now));
            let from = tracked.record.health;
            evaluation.changed |= tracked.evaluate(now, self.stale_after);
            let (to, reason) = (tracked.record.health, tracked.detector.decision().reason);
            if from != to {
                evaluation.transitions.push(Transition { cluster: name.clone(), from, to, reason });
            }
        }
        self.changed |= evaluation.changed;
        evaluation
    }

    /// Returns the current decision on each cluster.
    #[must_use]
    pub fn records(&self) -> SavedState {
        self.clusters.iter().map(|(name, tracked)| (name.clone(), tracked.record)).collect()
    }

    /// Returns the entry of a remote cluster, which is created if it is new; `None` for the local one.
    fn cluster_entry(&mut self, cluster: &str, now: u64) -> Option<&mut TrackedCluster> {
        let name: ClusterName = cluster.parse().ok().filter(|name| *name != self.local_cluster)?;
        Some(self.clusters.entry(name).or_insert_with(|| TrackedCluster::new(now)))
    }
}

#[cfg(test)]
mod tests;
