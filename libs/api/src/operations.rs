//! The requests that start and cancel operations through `/api/verbs`, and their responses.

use std::{collections::BTreeMap, time::Duration};

use isthmus_mesh::{duration, name::ClusterName, statement::operation::Action};
use serde::{Deserialize, Serialize};

/// The start of the refusal of a request whose user must be proven, and is not.
pub const LOGIN_REQUIRED: &str = "operations need a login here";

/// A request to start an operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct StartRequest {
    /// What the operation does.
    #[serde(rename = "deed")]
    pub action: Action,
    /// The time after which it expires; `None`: [`isthmus_mesh::statement::operation::DEFAULT_DURATION`].
    #[serde(default, rename = "for", with = "duration::optional_text", skip_serializing_if = "Option::is_none")]
    pub duration: Option<Duration>,
    /// The person or program that starts it. The admin port puts the proven user before it.
    #[serde(rename = "by")]
    pub author: String,
    /// The reason, for people.
    #[serde(default)]
    pub reason: String,
    /// True if open connections are closed once the traffic has moved. Releases before 0.4.0 refuse that.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub close_connections: bool,
}

impl StartRequest {
    /// Returns a request with the default duration and no reason, which leaves open connections alone.
    #[must_use]
    pub fn new(action: Action, author: String) -> Self {
        Self { action, duration: None, author, reason: String::new(), close_connections: false }
    }
}

/// The response to a [`StartRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Started {
    /// The name of the operation.
    pub name: String,
    /// The author that was recorded. Earlier releases record that of the request, and do not return it.
    #[serde(default, rename = "by", skip_serializing_if = "Option::is_none")]
    pub author: Option<String>,
    /// True if it is in force here, and not in the federation's log yet.
    #[serde(rename = "local")]
    pub uncommitted: bool,
    /// False if, as far as this control plane knows, the federation has no quorum that could write it to the log.
    #[serde(default)]
    pub quorum: bool,
    /// The clusters to which it applies.
    #[serde(rename = "binds")]
    pub applies_to: Vec<ClusterName>,
    /// The clusters to which it does not apply, because this one is not among their operators.
    #[serde(rename = "free")]
    pub not_applied_to: Vec<ClusterName>,
    /// Reasons why it has less effect than expected.
    #[serde(default)]
    #[serde(rename = "doubts")]
    pub warnings: Vec<String>,
}

/// A request to cancel an operation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct CancelRequest {
    /// The person or program that cancels it. The admin port puts the proven user before it.
    #[serde(rename = "by")]
    pub author: String,
    /// The reason, for people.
    pub reason: String,
    /// The cluster that started the operation; `None`: the cluster that is asked. Releases before 0.4.0 refuse it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub origin: Option<ClusterName>,
}

/// The response to a [`CancelRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cancelled {
    /// The name of the operation.
    pub name: String,
    /// True if it has ended here, and its end is not in the federation's log yet.
    #[serde(rename = "local")]
    pub uncommitted: bool,
    /// False if, as far as this control plane knows, the federation has no quorum that could write it to the log.
    pub quorum: bool,
    /// The other clusters to which it applied. It stays in force there until they receive its end.
    #[serde(rename = "still")]
    pub still_active_in: Vec<ClusterName>,
    /// The time after which it expires there in any case, in seconds.
    pub ends_in_seconds: u64,
    /// The cluster that started it, unless that is the cluster that has cancelled it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<ClusterName>,
    /// The clusters that will not honour the cancellation, each with the reason.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub ignored_by: BTreeMap<ClusterName, String>,
}
