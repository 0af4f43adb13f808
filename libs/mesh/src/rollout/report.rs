//! The rollout of a service in all clusters, as `isthmus rollout status` and the dashboard show it.

use serde::{Deserialize, Serialize};

use super::{
    gate::{Verdict, explain_wait},
    status::{Cause, State, Status, Tool},
    tracker::{Inputs, Tracker},
};
use crate::name::{ClusterName, ServiceName};

/// The rollout of a service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceReport {
    /// The service.
    pub service: ServiceName,
    /// Its clusters, by wave and then by name.
    pub clusters: Vec<ClusterReport>,
}

/// The rollout of a service in one cluster. What the cluster does not publish is `None`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterReport {
    /// The cluster.
    pub cluster: ClusterName,
    /// Its wave, from 1.
    pub wave: Option<u32>,
    /// Its controller.
    pub tool: Option<Tool>,
    /// Its current revision.
    pub revision: Option<String>,
    /// The state of that revision.
    pub state: Option<State>,
    /// The percentage of requests that its canary gets.
    pub weight: Option<u32>,
    /// When the revision reached its state, in Unix milliseconds.
    pub since_ms: Option<u64>,
    /// What the cluster answers its controller.
    #[serde(flatten)]
    pub verdict: Verdict,
    /// False if this is only the last that is known of the cluster.
    pub reachable: bool,
    /// True if an operator has decided that a current revision does not wait for it.
    pub skipped: bool,
    /// The clusters that hold its revision back.
    pub waits_for: Vec<WaitReport>,
}

/// A cluster that holds a revision back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct WaitReport {
    /// The cluster.
    pub cluster: ClusterName,
    /// Why it does.
    pub cause: Cause,
    /// The same as a sentence.
    pub reason: String,
    /// When the soak time ends, in Unix milliseconds.
    pub until_ms: Option<u64>,
}

impl ClusterReport {
    /// Describes a reachable cluster by what it publishes.
    #[must_use]
    pub fn new(cluster: &ClusterName, status: Option<&Status>) -> Self {
        let current = status.and_then(Status::current);
        let revision = current.map_or("", |current| &current.name);
        let waits = status.map_or(&[][..], |status| &status.waits);
        let verdict = match status {
            Some(status) => Verdict::new(revision, status.obstacle, waits),
            None => Verdict::hold("it publishes no rollout of the service".into()),
        };
        let waits_for = waits.iter().map(|wait| WaitReport {
            cluster: wait.cluster.clone(),
            cause: wait.cause,
            reason: explain_wait(wait, revision),
            until_ms: wait.until_ms,
        });
        Self {
            cluster: cluster.clone(),
            wave: status.and_then(|status| status.wave),
            tool: status.map(|status| status.tool),
            revision: current.map(|current| current.name.clone()),
            state: current.map(|current| current.state),
            weight: status.map(|status| status.weight),
            since_ms: current.map(|current| current.since_ms),
            verdict,
            reachable: true,
            skipped: false,
            waits_for: waits_for.collect(),
        }
    }
}

impl ServiceReport {
    /// Puts the clusters of a service in order.
    #[must_use]
    pub fn new(service: ServiceName, mut clusters: Vec<ClusterReport>) -> Self {
        clusters.sort_by(|one, other| (one.wave, &one.cluster).cmp(&(other.wave, &other.cluster)));
        Self { service, clusters }
    }
}

impl Tracker {
    /// Describes the local cluster, which publishes `status`, and its peers.
    #[must_use]
    pub fn report(&self, service: ServiceName, inputs: &Inputs<'_>, status: &Status) -> ServiceReport {
        let mut clusters = vec![ClusterReport::new(inputs.cluster, Some(status))];
        for (cluster, peer) in &inputs.peers {
            let published = ClusterReport::new(cluster, peer.status);
            // A cluster that publishes a rollout and no wave obeys none.
            let planned = inputs.valid_plan().filter(|_| peer.status.is_none()).map(|plan| plan.waves.of(cluster));
            clusters.push(ClusterReport {
                wave: published.wave.or(planned),
                reachable: peer.is_reachable,
                ..published
            });
        }
        let statuses = inputs.peers.values().filter_map(|peer| peer.status).chain([status]);
        // A cluster's own skip counts there, whether or not it is an operator of this one.
        let in_force = statuses.flat_map(|status| {
            status.skips.iter().filter(|skip| status.current().is_some_and(|current| current.name == skip.revision))
        });
        for report in &mut clusters {
            report.skipped =
                self.is_skipped(inputs, &report.cluster) || in_force.clone().any(|skip| skip.cluster == report.cluster);
        }
        ServiceReport::new(service, clusters)
    }
}
