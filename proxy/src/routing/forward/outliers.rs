//! Feeds the results of attempts to outlier detection, and tells which endpoints it has ejected.
//!
//! An ejection moves all sessions of an endpoint. So where a service has sessions, the default detection counts the errors
//! and timeouts of each session only once in a row, and [not at all](crate::upstream::sessions) if one client may have
//! caused them all. A connection that cannot be made counts every time.

use std::collections::BTreeMap;

use isthmus_mesh::{
    model::{Algorithm, TrafficPolicy},
    name::ClusterName,
    request::{internal::sessions::Session, outlier::RequestResult, priority::Scope, remarks::Remarks},
};

use super::Target;
use crate::upstream::endpoint_stats::EndpointStats;

impl Target<'_> {
    pub(super) fn is_ejected(&self, local_index: usize) -> bool {
        self.state.endpoint_stats.get(local_index).is_none_or(|stats| stats.is_ejected())
    }

    /// Returns true if so many endpoints are ejected that ejections have no effect (`minHealthPercent`).
    pub(super) fn is_below_min_health(&self) -> bool {
        let rules = self.policy.outlier_detection.rules.as_ref();
        rules.filter(|rules| rules.min_health_percent > 0).is_some_and(|rules| {
            let (total, ejected) = self.count_ejected(|_| true);
            (total - ejected) * 100 < total * rules.min_health_percent as usize
        })
    }

    /// Returns the number of usable endpoints in some clusters, and how many of them are ejected. `None` stands for the
    /// local cluster.
    fn count_ejected(&self, counts: impl Fn(Option<&ClusterName>) -> bool) -> (usize, usize) {
        let mut total = 0;
        let mut ejected = 0;
        let mut remote = BTreeMap::<_, usize>::new();
        for priority in self.priorities.iter().flat_map(|priorities| priorities.list.priorities()) {
            let cluster = if let Scope::Remote(cluster) = &priority.scope { Some(cluster) } else { None };
            if counts(cluster) {
                total += priority.usable as usize;
                ejected += priority.endpoints.iter().filter(|index| self.is_ejected(**index)).count();
                if let Some(cluster) = cluster {
                    *remote.entry(cluster).or_default() += priority.usable as usize;
                }
            }
        }
        let remote =
            remote.into_iter().map(|(cluster, usable)| self.state.remote_endpoints.ejected_count(cluster).min(usable));
        (total, ejected + remote.sum::<usize>())
    }

    /// Returns true if the service hashes at any port or subset. An ejection holds for all of them.
    fn has_sessions(&self) -> bool {
        let hashes = |policy: &TrafficPolicy| matches!(policy.load_balancer.algorithm, Algorithm::Hash(_));
        let service = &self.state.service;
        let of_subsets = service.subsets.values().filter_map(|subset| subset.policy.as_deref());
        let mut policies = of_subsets.chain([&service.policy]);
        policies.any(|policy| hashes(policy) || policy.ports.iter().any(|(_, of_port)| hashes(of_port)))
    }

    /// Returns false if a client that gives up must not count against its endpoint. The detection of a DestinationRule does
    /// not tell sessions apart, so one impatient client would move them all.
    pub(super) fn counts_aborts(&self) -> bool {
        self.policy.outlier_detection.rules.is_none() || !self.has_sessions()
    }

    /// Records the result of a request that may have reached the application, and so may have failed by its own fault.
    /// `is_guarded`: the sidecar of the endpoint sends sessions away by itself.
    pub(super) fn observe_delivered(
        &self,
        stats: &EndpointStats,
        cluster: Option<&ClusterName>,
        result: RequestResult,
        session: Option<Session>,
        is_guarded: bool,
    ) {
        let policy = &self.policy.outlier_detection;
        if result == RequestResult::Success {
            if let Some(session) = session.filter(|_| policy.rules.is_none()) {
                stats.note_served_session(session);
            }
        } else if policy.rules.is_none() && self.has_sessions() {
            // Requests without a key cannot be told apart, so they count as one session together with the new ones.
            let session = session.unwrap_or(Session { caller: 0, key: Remarks::NEW_SESSION, is_new: false });
            // A proxy that hashes its own address has one session, and only a sidecar could send that away from a hang.
            let hangs = || result == RequestResult::NoResponse && !is_guarded && stats.fails_its_few_sessions();
            if !stats.note_failed_session(session, policy, is_guarded) && !hangs() {
                return;
            }
        }
        self.observe(stats, cluster, result);
    }

    /// Records a result. A DestinationRule limits the ejections among all endpoints, the default those in each cluster.
    pub(crate) fn observe(&self, stats: &EndpointStats, cluster: Option<&ClusterName>, result: RequestResult) {
        let policy = &self.policy.outlier_detection;
        if stats.observe(result, policy, || self.count_ejected(|own| policy.rules.is_some() || own == cluster)) {
            tracing::warn!(endpoint = %stats.upstream, service = %self.state.service.name, "endpoint ejected after consecutive failures");
        }
    }
}
