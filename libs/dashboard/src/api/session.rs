//! The answer of `GET session`, and the body of errors.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Who uses the page, and what that user may do.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Session {
    /// The proven name; `null` without a login.
    pub user: Option<String>,
    /// The cluster that answers, in which operations are started and cancelled.
    pub cluster: String,
    /// The permission for each action.
    pub permissions: Permissions,
    /// The clusters in which a trace may start: this one, and those that have it as an operator.
    pub trace_clusters: Vec<String>,
}

/// The permission for each action.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Permissions {
    /// To drain a cluster.
    pub drain: Permission,
    /// To move one service off a cluster.
    pub evacuate: Permission,
    /// To pin a service to a cluster.
    pub pin: Permission,
    /// To start a drill.
    pub drill: Permission,
    /// To cancel an operation.
    pub cancel: Permission,
    /// To revoke a join token.
    pub revoke_token: Permission,
    /// To send a traced request.
    pub trace: Permission,
}

/// Whether the user may do something.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Permission {
    /// True if so.
    pub allowed: bool,
    /// If not, what is missing.
    pub missing: Option<String>,
}

/// The body of a response with a status of 400 or above.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ApiError {
    /// What failed, and why.
    pub error: String,
    /// What to do; empty if `error` says it.
    pub remedy: String,
}
