//! The rows of `/api/failover` and `/api/verbs`.

use std::{collections::BTreeMap, time::Duration};

use isthmus_mesh::{
    failover::connections::OpenCount,
    failover_policy::{Spill, WhenFull},
    name::ClusterName,
};
use serde::{Deserialize, Serialize};

/// The time over which displayed rates are averaged.
pub const RATE_WINDOW: Duration = Duration::from_secs(5);

/// The routing of one service by one importing cluster.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct FailoverRow {
    /// `namespace/name`.
    pub service: String,
    /// The importing cluster.
    pub importer: String,
    /// The cluster that gets most requests; empty if none does.
    #[serde(rename = "in_use")]
    pub active_cluster: String,
    /// The tier of that cluster.
    pub tier: String,
    /// The reason: the problem of a preferred cluster, or else the state of the active one.
    #[serde(rename = "why")]
    pub reason: String,
    /// For how many seconds that cluster has been the active one.
    pub since_seconds: u64,
    /// What would change the active cluster; empty if nothing is wrong.
    #[serde(rename = "next")]
    pub changes_when: String,
    /// The policies for the service; the first one applies. Empty: the default policy.
    pub policies: Vec<String>,
    /// How far the policy lets a declined request go. Earlier releases do not tell it.
    #[serde(default)]
    pub spill: Option<Spill>,
    /// The policy's `whenFull`.
    #[serde(default)]
    pub when_full: Option<WhenFull>,
    /// All clusters that may be used, tier by tier.
    #[serde(rename = "places")]
    pub clusters: Vec<TierClusterRow>,
    /// Clusters that the policy excludes, with the reason.
    pub excluded: BTreeMap<ClusterName, String>,
    /// The open connections of the importer's clients, by the cluster that serves them. Earlier releases do not tell them.
    #[serde(default)]
    pub open_connections: BTreeMap<ClusterName, OpenCount>,
    /// Parts of the policy that have no effect.
    #[serde(default)]
    pub notes: Vec<String>,
    /// Requests a second that were refused because no cluster could take them, over the last 5 s.
    #[serde(default)]
    pub refused_per_second: f64,
    /// The part of the requests that went to each cluster because their first choice had declined them, 0 to 1, in the
    /// last window of 5 s. The other fields describe the first choice.
    #[serde(default)]
    pub spilled: BTreeMap<String, f64>,
}

/// A cluster in a tier.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TierClusterRow {
    /// The tier's name.
    pub tier: String,
    /// The cluster.
    pub cluster: String,
    /// The part of all requests that goes to the cluster, 0 to 1.
    #[serde(rename = "part")]
    pub traffic: f64,
    /// The part of its normal traffic that the cluster may get, 0 to 1.
    pub share: f64,
    /// The number of healthy endpoints.
    pub healthy: u32,
    /// The number of endpoints in any state.
    pub total: u32,
    /// The reason for the share.
    #[serde(rename = "why")]
    pub reason: String,
    /// What would change the share; empty if nothing is wrong.
    #[serde(rename = "next")]
    pub changes_when: String,
    /// For how many seconds this reason has applied.
    pub since_seconds: u64,
    /// The quota of all local proxies together, in requests a second; `None` without a limit.
    pub limit: Option<f64>,
    /// Attempts a second that the quota did not allow, over the last 5 s. The next tier may have served them.
    #[serde(default)]
    #[serde(rename = "kept_back_per_second")]
    pub rate_limited_per_second: f64,
    /// Requests a second of local clients, over the last 5 s.
    pub requests_per_second: f64,
    /// The part of the attempts that failed, 0 to 1. Policies judge by it.
    pub error_rate: f64,
    /// The part of the requests that failed for their clients, after all retries. Earlier releases do not tell it.
    #[serde(default)]
    pub failed_ratio: Option<f64>,
    /// The 90th percentile of the time to the response headers, in milliseconds; 0 without requests.
    pub p90_ms: u64,
}

/// An operation.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct OperationRow {
    /// Its name.
    pub name: String,
    /// A description of what it does.
    #[serde(rename = "what")]
    pub description: String,
    /// `drain`, `drainZone`, `evacuate`, `pin` or `drill`.
    #[serde(rename = "verb")]
    pub verb: String,
    /// The service that it affects; `None`: all.
    pub service: Option<String>,
    /// The cluster that it affects.
    pub cluster: String,
    /// The zone that it is limited to; `None`: the whole cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// The cluster in which it was started.
    #[serde(rename = "writer")]
    pub origin: String,
    /// The person or program that started it.
    #[serde(rename = "by")]
    pub author: String,
    /// The reason, for people.
    pub reason: String,
    /// When it was started, in Unix milliseconds.
    pub at_ms: u64,
    /// For how many seconds it has been in force.
    pub elapsed_seconds: u64,
    /// The time after which it expires, such as `24h`.
    #[serde(rename = "lasts")]
    pub duration: String,
    /// The share that it leaves the cluster here, 0 to 1.
    #[serde(rename = "leaves")]
    pub remaining: f64,
    /// The connections of local clients that are still open where it moves traffic from.
    #[serde(default)]
    pub open_connections: u64,
    /// True if it closes them.
    #[serde(default)]
    pub closes_connections: bool,
    /// True if it applies to the cluster that responds.
    #[serde(rename = "binds")]
    pub applies_here: bool,
    /// True if it is not in the federation's log yet.
    #[serde(rename = "local")]
    pub uncommitted: bool,
    /// The reason why this cluster stopped a drill for itself.
    #[serde(rename = "given_up")]
    pub aborted: Option<String>,
}
