//! The requests and responses of `/api/switchovers`.

use isthmus_mesh::{
    failover_policy::SwitchMode,
    name::{ClusterName, ServiceName},
    single_active::{Claim, Command},
    statement::single_active::{Decision, Record, Term},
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

/// An item of `GET /api/switchovers`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct SwitchoverState {
    /// What release 0.4.0 answers too.
    #[serde(flatten)]
    pub row: SwitchoverRow,
    /// The record with its history. `None`: no cluster has become active yet, or control has release 0.4.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub decision: Option<Decision>,
}

impl From<SwitchoverRow> for SwitchoverState {
    fn from(row: SwitchoverRow) -> Self {
        Self { row, decision: None }
    }
}

/// The body of `POST /api/switchovers`, whose response is a [`Decision`].
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SwitchoverStep {
    /// What release 0.4.0 reads too.
    #[serde(flatten)]
    pub request: SwitchoverRequest,
    /// The number with which the command has claimed the switchover.
    #[serde(default)]
    pub owner: Option<u64>,
    /// With `force`: the decisions that the command has read in other clusters, or that of `result`.
    #[serde(default)]
    pub decisions: Vec<Decision>,
}

impl From<SwitchoverRequest> for SwitchoverStep {
    fn from(request: SwitchoverRequest) -> Self {
        Self { request, owner: None, decisions: vec![] }
    }
}

/// The body of `POST /api/switchovers/claims`. The response is `null`, or says who occupies the switchover.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ClaimRequest {
    /// The service.
    pub service: ServiceName,
    /// A random number of the command.
    pub owner: u64,
    /// What the command asks for.
    pub claim: Claim,
    /// Who runs it.
    #[serde(default)]
    pub author: String,
}

impl ClaimRequest {
    /// Returns a request without an author.
    #[must_use]
    pub fn new(service: ServiceName, owner: u64, claim: Claim) -> Self {
        Self { service, owner, claim, author: String::new() }
    }
}

/// The body of `POST /api/switchovers/ends`, which lets all clusters serve a service again. The response is a [`Decision`].
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct EndRequest {
    /// The service.
    pub service: ServiceName,
    /// The term that the operator has seen.
    pub term: Term,
    /// Who asks.
    #[serde(default)]
    pub author: String,
    /// The reason, for the history.
    #[serde(default)]
    pub reason: String,
}

impl EndRequest {
    /// Returns a request without an author and a reason.
    #[must_use]
    pub fn new(service: ServiceName, term: Term) -> Self {
        Self { service, term, author: String::new(), reason: String::new() }
    }
}
