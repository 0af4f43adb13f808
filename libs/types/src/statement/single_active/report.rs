//! What one cluster publishes about one single-active service.

use serde::{Deserialize, Serialize};

use super::decision::Decision;
use crate::name::ClusterName;

/// The state of a service in one cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct Report {
    /// The decision that it follows. `None`: it knows of no cluster that has been active.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub decision: Option<Decision>,
    /// True if it lets its proxies accept connections.
    pub serving: bool,
    /// True if it has no doubt that it has kept all its steps.
    pub confirmed: bool,
    /// True if a policy that applies there asks for the mode.
    pub has_policy: bool,
    /// What it asks the other members.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request: Option<Request>,
}

/// Asks the other members whether they know anything that contradicts the report.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Request {
    /// A random number, which proves that a consent is not older than the request.
    pub challenge: u64,
    /// The active cluster, if the asking cluster wants to replace it. A member consents only if it finds it dead too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaces: Option<ClusterName>,
}

impl Report {
    /// Returns the decision, unless an operator has ended the mode.
    #[must_use]
    pub fn decision_in_force(&self) -> Option<&Decision> {
        self.decision.as_ref().filter(|decision| decision.ended_ms.is_none())
    }
}
