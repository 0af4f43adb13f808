//! The events of `/api/history`.

use serde::{Deserialize, Serialize};

/// The kind of events of operations.
pub const OPERATION: &str = "verb";

/// An event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// When it happened, in Unix milliseconds.
    pub at_ms: u64,
    /// `cluster`, `service` or [`OPERATION`].
    pub kind: String,
    /// The cluster, the service, or the description of the operation.
    #[serde(rename = "of")]
    pub subject: String,
    /// What happened, such as `alive → dead`.
    #[serde(rename = "what")]
    pub change: String,
    /// The reason.
    #[serde(rename = "why")]
    pub reason: String,
    /// The person or program that caused it; empty if it happened by itself.
    #[serde(default)]
    #[serde(rename = "by")]
    pub author: String,
}
