//! The result of cancelling an operation in one cluster.

use isthmus_api::Cancelled;
use serde::Serialize;

/// An operation that was cancelled.
#[derive(Clone, Debug, Serialize)]
pub struct ClusterCancellation {
    /// The cluster that has cancelled it.
    pub cluster: String,
    /// The response of its control plane.
    #[serde(flatten)]
    pub cancelled: Cancelled,
}
