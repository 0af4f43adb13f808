//! What a test pod has seen. The pod runs the image of the cluster, so another release may read this format.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

/// The port of a test pod's Service. It differs from [`POD_PORT`], so a socket shows to which of the two it is connected.
pub const SERVICE_PORT: u16 = 80;
/// The port at which a test pod listens.
pub const POD_PORT: u16 = 8080;

/// One round of attempts, which is one line of the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// Whether the pod's nameserver answers for `clusterset.local`.
    pub zone: Result<(), String>,
    /// A call to each address of the Service, or why its name does not resolve.
    pub calls: Result<Vec<Call>, String>,
}

/// An HTTP request to an address of a Service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Call {
    pub address: IpAddr,
    pub outcome: Outcome,
}

/// What has become of a call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Outcome {
    /// The server has learnt the client's identity, so the call has passed both proxies.
    Authenticated,
    /// The server has answered without learning it.
    Anonymous,
    /// The kernel has connected the socket to a pod instead of the Service.
    Translated,
    /// A proxy has answered with 403.
    Denied,
    /// It has failed for this reason.
    Failed(String),
}
