//! The bodies of `POST trace`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A GET that a proxy is to send in the name of its workload.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TraceRequest {
    /// A service or a workload, as `namespace/name@cluster`.
    pub from: String,
    /// A service, as `namespace/name`.
    pub to: String,
    /// By default the first port of the service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
    /// By default `/`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
}

/// One request, as the proxy of its client measured it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Trace {
    /// As in the request.
    pub from: String,
    /// As in the request.
    pub to: String,
    /// The workload that sent it.
    pub workload: String,
    /// The HTTP status; `null` without a response.
    pub status: Option<u16>,
    /// Microseconds until the head of the response.
    pub total_us: u64,
    /// The steps in the order of their start.
    pub hops: Vec<Hop>,
}

/// The kind of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum HopKind {
    /// The proxy of the client.
    Client,
    /// The lookup of the service's name.
    Name,
    /// The priorities of clusters, or a rate limit.
    Decision,
    /// The route that matched.
    Route,
    /// A connection through the gateways is opened, or taken from the pool.
    Gateway,
    /// One way between two clusters, estimated as half the round trip of the tunnel.
    Link,
    /// The endpoint with its proxy.
    Server,
    /// The response, or the reason why there is none.
    Answer,
}

/// One step of a request.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Hop {
    /// Its kind.
    pub kind: HopKind,
    /// Where it happens; `null` between clusters.
    pub cluster: Option<String>,
    /// Its name.
    pub title: String,
    /// More about it, or why it failed.
    pub detail: String,
    /// The SPIFFE ID.
    pub identity: Option<String>,
    /// Microseconds from the start of the request to the start of this step.
    pub at_us: u64,
    /// Its own time in microseconds.
    pub us: u64,
    /// False if it failed.
    pub ok: bool,
}
