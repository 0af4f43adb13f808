//! The status of the publisher and of the plugin CA.

use std::collections::BTreeMap;

use isthmus_mesh::statement::{Version, operation::Operation, operation_ends::Cancellation};
use serde::Serialize;

/// The status of the publisher, which sends this cluster's statements to the federation member (`/api/speaker`).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct PublisherStatus {
    /// True if this is the active replica.
    #[serde(rename = "speaks")]
    pub active: bool,
    /// True if the local federation member accepts statements.
    #[serde(rename = "member")]
    pub member_connected: bool,
    /// The current epoch.
    pub epoch: u64,
    /// The number of statements that the member has not accepted yet.
    #[serde(rename = "open")]
    pub pending: usize,
    /// The statements that the member rejected, with the reason, by key.
    #[serde(rename = "refused")]
    pub rejected: BTreeMap<String, String>,
    /// The operations of this cluster that the member has accepted, with their versions.
    #[serde(skip)]
    pub published_operations: Vec<(Operation, Version)>,
    /// The same for its cancellations of other clusters' operations.
    #[serde(skip)]
    pub published_cancellations: Vec<(Cancellation, Version)>,
}

/// The status of a plugged-in certificate authority (`/api/authority`).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct CaStatus {
    /// The directory or Secret where control looks for one.
    #[serde(rename = "place")]
    pub location: String,
    /// True if it signs certificates.
    #[serde(rename = "signs")]
    pub signing: bool,
    /// True if it is announced to the other clusters, and signs soon.
    pub announced: bool,
    /// The reason why it cannot be used.
    #[serde(rename = "refused")]
    pub error: Option<String>,
}
