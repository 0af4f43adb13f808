//! The request of `isthmus rollout skip` to `/api/rollouts/skips`, and its response.

use isthmus_mesh::name::{ClusterName, ServiceName};
use serde::{Deserialize, Serialize};

/// A request not to wait for a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SkipRequest {
    /// The cluster.
    pub cluster: ClusterName,
    /// The only service that it is for. `None`: all that wait for the cluster.
    #[serde(default)]
    pub service: Option<ServiceName>,
    /// If true, earlier skips are taken back.
    #[serde(default)]
    pub undo: bool,
    /// The person or program that asks. The admin port puts the proven user before it.
    #[serde(default)]
    pub author: String,
    /// The reason, for the log.
    #[serde(default)]
    pub reason: String,
}

/// A revision that no longer waits for the cluster of a [`SkipRequest`], or that waits again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Skipped {
    /// The service.
    pub service: ServiceName,
    /// The revision.
    pub revision: String,
    /// The clusters that have waited. Empty if a skip was taken back.
    pub clusters: Vec<ClusterName>,
}
