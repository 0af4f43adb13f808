//! The requests and responses of `/api/switchovers`.

use isthmus_mesh::{
    failover_policy::SwitchMode,
    name::{ClusterName, ServiceName},
    single_active::Command,
    statement::single_active::{Record, Term},
};
use serde::{Deserialize, Serialize};

/// A single-active service, as one cluster sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SwitchoverRow {
    /// The service.
    pub service: ServiceName,
    /// The cluster that answers.
    pub cluster: ClusterName,
    /// What starts a switchover.
    pub mode: SwitchMode,
    /// The active cluster, and what it does.
    pub record: Record,
    /// True if this cluster knows that the record is current and has stored it, so that it can take the next step.
    pub confirmed: bool,
    /// True if this cluster lets its proxies accept connections.
    pub serving: bool,
    /// False if this cluster only calls the service.
    pub may_serve: bool,
    /// True if the service has a ready endpoint in this cluster.
    pub ready: bool,
    /// The other clusters of the service whose statements do not arrive here now.
    pub unheard: Vec<ClusterName>,
    /// What is wrong or awaited, as sentences.
    pub problems: Vec<String>,
}

/// Asks for one step of a switchover.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SwitchoverRequest {
    /// The service.
    pub service: ServiceName,
    /// The step.
    pub command: Command,
    /// The term that the operator has seen. The step is refused in any other term.
    pub term: Term,
    /// With `force`: the switchover was forced at another cluster with this result, which this cluster only takes note of.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub result: Option<Record>,
    /// Who asks.
    #[serde(default)]
    pub author: String,
    /// The reason, for the history.
    #[serde(default)]
    pub reason: String,
}
