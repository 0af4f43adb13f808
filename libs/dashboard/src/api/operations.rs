//! The bodies of `POST operations`, `DELETE operations/{id}` and `DELETE tokens/{id}`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What an operation does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum OperationKind {
    /// Moves all traffic off a cluster.
    Drain,
    /// Moves one service off a cluster.
    Evacuate,
    /// Sends all requests for a service to one cluster.
    Pin,
    /// Drains a cluster at once, and stops if requests fail.
    Drill,
}

/// An operation to start. Its author is the user of the session.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct OperationRequest {
    /// What it does.
    pub kind: OperationKind,
    /// The cluster.
    pub cluster: String,
    /// `namespace/name`, to evacuate or pin.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<String>,
    /// The time from full traffic to none, to drain or evacuate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub over_ms: Option<u64>,
    /// The time after which it ends by itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub for_ms: Option<u64>,
    /// The reason, for the history.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// An operation that was started.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct OperationStarted {
    /// The id of its activity.
    pub id: String,
    /// The author in the history.
    pub by: String,
    /// True if it is in force here, and not in the federation's log yet.
    pub local: bool,
    /// The clusters whose clients follow it.
    pub applies_to: Vec<String>,
    /// The clusters that do not have this one as an operator.
    pub not_applied_to: Vec<String>,
    /// Reasons why it has less effect than expected.
    pub warnings: Vec<String>,
}

/// The optional body of a cancellation.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Cancellation {
    /// The reason, for the history.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// An operation that was cancelled.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct OperationCancelled {
    /// The id of its activity.
    pub id: String,
    /// The author in the history.
    pub by: String,
    /// True if it has ended here, and its end is not in the federation's log yet.
    pub local: bool,
    /// The clusters that may not know of its end yet.
    pub still_active_in: Vec<String>,
}

/// A join token that was revoked.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct TokenRevoked {
    /// Its id.
    pub id: String,
    /// The author in the history.
    pub by: String,
}
