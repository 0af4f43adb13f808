//! `GET rollouts`: the releases that Flagger or Argo Rollouts take through the clusters.

use isthmus_mesh::rollout::{self, ClusterReport, ServiceReport, WaitReport};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The rollout of a service.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Rollout {
    /// `namespace/name`.
    pub service: String,
    /// Its clusters, by wave and then by name.
    pub clusters: Vec<RolloutCluster>,
}

/// The rollout of a service in one cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct RolloutCluster {
    /// The cluster.
    pub cluster: String,
    /// Its wave, from 1.
    pub wave: Option<u32>,
    /// Its current revision.
    pub revision: Option<String>,
    /// How far that revision has come.
    pub state: RolloutState,
    /// When it reached that state.
    pub since_ms: Option<u64>,
    /// The part of the requests that its canary gets.
    pub canary_ratio: Option<f64>,
    /// False if this is only the last that is known of the cluster.
    pub reachable: bool,
    /// True if an operator has decided that a current revision does not wait for it.
    pub skipped: bool,
    /// Why no release may start there, if that is so.
    pub held: Option<String>,
    /// The clusters that hold its revision back.
    pub waits_for: Vec<RolloutWait>,
}

/// How far a revision has come in a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum RolloutState {
    /// Its controller has not begun.
    Pending,
    /// Its controller waits for permission.
    Waiting,
    /// Its controller moves traffic to it.
    Progressing,
    /// It was promoted.
    Succeeded,
    /// It was rolled back.
    Failed,
    /// It was rolled back because it has failed in another cluster.
    Aborted,
    /// The cluster publishes no revision.
    Unknown,
}

/// A cluster that holds a revision back.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct RolloutWait {
    /// The cluster.
    pub cluster: String,
    /// Why it does.
    pub why: String,
    /// True if waiting alone will not end it: the cluster has failed the revision, cannot be reached, or publishes none.
    pub stuck: bool,
    /// When the soak time ends.
    pub until_ms: Option<u64>,
}

impl From<&ServiceReport> for Rollout {
    fn from(report: &ServiceReport) -> Self {
        Self { service: report.service.to_string(), clusters: report.clusters.iter().map(Into::into).collect() }
    }
}

impl From<&ClusterReport> for RolloutCluster {
    fn from(report: &ClusterReport) -> Self {
        let state = match report.state {
            Some(rollout::State::Pending) => RolloutState::Pending,
            Some(rollout::State::Waiting) => RolloutState::Waiting,
            Some(rollout::State::Progressing) => RolloutState::Progressing,
            Some(rollout::State::Succeeded) => RolloutState::Succeeded,
            Some(rollout::State::Failed) => RolloutState::Failed,
            Some(rollout::State::Aborted) => RolloutState::Aborted,
            Some(rollout::State::Superseded | rollout::State::Reverted | rollout::State::Unknown) | None => {
                RolloutState::Unknown
            }
        };
        Self {
            cluster: report.cluster.to_string(),
            wave: report.wave,
            revision: report.revision.clone(),
            state,
            since_ms: report.since_ms,
            canary_ratio: report.weight.map(|percent| f64::from(percent) / 100.0),
            reachable: report.reachable,
            skipped: report.skipped,
            held: (!report.verdict.may_start).then(|| report.verdict.reason.clone()),
            waits_for: report.waits_for.iter().map(Into::into).collect(),
        }
    }
}

impl From<&WaitReport> for RolloutWait {
    fn from(wait: &WaitReport) -> Self {
        Self {
            cluster: wait.cluster.to_string(),
            why: wait.reason.clone(),
            stuck: wait.cause.needs_person(),
            until_ms: wait.until_ms,
        }
    }
}
