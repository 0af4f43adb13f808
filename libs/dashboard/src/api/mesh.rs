//! The parts of the answer of `GET mesh`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{events::Level, link_finding::LinkFinding};

/// Requests over the last 5 s, as their clients saw them. A TCP connection counts as one request without latency.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Signals {
    /// All requests.
    pub rps: Option<f64>,
    /// Those without a response, with a 5xx or with an equivalent gRPC status.
    pub failed_rps: Option<f64>,
    /// The median latency.
    pub p50_ms: Option<f64>,
    /// The 90th percentile.
    pub p90_ms: Option<f64>,
    /// The 99th percentile.
    pub p99_ms: Option<f64>,
}

/// The requests of the whole mesh.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Totals {
    /// Their current values.
    #[serde(flatten)]
    pub signals: Signals,
    /// Their past values.
    pub series: TotalSeries,
}

/// Past values of the whole mesh, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct TotalSeries {
    /// The time of the first value.
    pub start_ms: u64,
    /// The time between values.
    pub step_ms: u64,
    /// All requests.
    pub rps: Vec<Option<f32>>,
    /// Failed requests.
    pub failed_rps: Vec<Option<f32>>,
    /// The median latency.
    pub p50_ms: Vec<Option<f32>>,
    /// The 90th percentile.
    pub p90_ms: Vec<Option<f32>>,
    /// The 99th percentile.
    pub p99_ms: Vec<Option<f32>>,
}

/// The period of a series (`?range=`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Range {
    /// The last hour, in steps of 5 s.
    #[default]
    Hour,
    /// The last day, in steps of 5 min.
    Day,
    /// The last week, in steps of 5 min.
    Week,
}

/// The health of a cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Health {
    /// Its path and its heartbeats hold.
    Healthy,
    /// It is back, and traffic returns gradually.
    Recovering,
    /// It serves requests without its control plane or its federation member.
    Degraded,
    /// The observer has no path to it, but it is not known to be down.
    Unreachable,
    /// No cluster hears it.
    Down,
    /// It has not been seen yet.
    #[default]
    Unknown,
}

/// What operators have done to a cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum AdminState {
    /// Nothing.
    #[default]
    Active,
    /// Its traffic is being moved.
    Draining,
    /// Its traffic has been moved, by a drain or a drill.
    Drained,
}

/// A cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Cluster {
    /// Its name.
    pub name: String,
    /// Its region.
    pub region: String,
    /// The zones of its workloads.
    pub zones: Vec<String>,
    /// Its release; empty if it does not publish one.
    pub version: String,
    /// Its health, from what all observers see.
    pub health: Health,
    /// The reason for its health.
    pub why: String,
    /// Since when it has this health.
    pub since_ms: u64,
    /// False if its summaries have stopped, or if its release sends none.
    pub reporting: bool,
    /// When its last summary arrived.
    pub reported_ms: Option<u64>,
    /// What operators have done to it.
    pub admin: AdminState,
    /// The part of its normal traffic that it may get, 0 to 1.
    pub weight: f64,
    /// The requests that it serves.
    pub rps: Option<f64>,
    /// The same before the current failover or operation; `null` without one.
    pub before_rps: Option<f64>,
    /// The declared capacity of its services. Those without one count as being as full as the others.
    pub capacity_rps: Option<f64>,
    /// Its endpoints.
    pub endpoints: EndpointCount,
    /// Its sidecars and ambient pods.
    pub proxies: ProxyCount,
    /// Its gateways.
    pub gateways: Vec<Gateway>,
    /// Its health as each other cluster sees it.
    pub seen_by: Vec<Observation>,
}

/// The number of endpoints.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct EndpointCount {
    /// Those that may get requests.
    pub healthy: Option<u32>,
    /// All of them, as last known.
    pub total: u32,
}

/// The number of sidecars and ambient pods.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ProxyCount {
    /// Those that have accepted the current configuration.
    pub in_sync: Option<u32>,
    /// All of them, as last known.
    pub total: u32,
}

/// A gateway, or an address of several.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Gateway {
    /// Its name; empty if not known.
    pub name: String,
    /// The addresses of its cluster's gateways, with commas between them.
    pub address: String,
}

/// The health of a cluster as another one sees it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Observation {
    /// The other cluster.
    pub observer: String,
    /// What it sees.
    pub health: Health,
    /// The reason.
    pub why: String,
}

/// The state of a link.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum LinkState {
    /// A tunnel is up.
    Up,
    /// No tunnel answers.
    Lost,
    /// Its cluster does not report.
    #[default]
    Unknown,
}

/// The tunnels from one cluster to another.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Link {
    /// The cluster that measures.
    pub from: String,
    /// The other one.
    pub to: String,
    /// The state.
    pub state: LinkState,
    /// What carries new connections: `quic`, `tcp`, `transit`, or empty without a tunnel.
    pub transport: String,
    /// Since when it has this transport.
    #[serde(default)]
    pub transport_since_ms: Option<u64>,
    /// Why the transport is not QUIC; empty if it is.
    #[serde(default)]
    pub transport_reason: String,
    /// The cluster that gives transit.
    #[serde(default)]
    pub via: Option<String>,
    /// What is wrong with it, the most harmful first.
    #[serde(default)]
    pub findings: Vec<LinkFinding>,
    /// The round trip.
    pub rtt_ms: Option<f64>,
    /// Lost packets.
    pub loss_ratio: Option<f64>,
    /// The bytes of connections in this direction.
    pub bytes_per_second: Option<f64>,
    /// Since when it has this state.
    pub since_ms: Option<u64>,
}

/// The requests from the clients in one cluster to the servers in one.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Traffic {
    /// The cluster of the clients.
    pub from: String,
    /// The cluster of the servers.
    pub to: String,
    /// The requests.
    #[serde(flatten)]
    pub signals: Signals,
    /// The requests before the current failover or operation.
    pub before_rps: Option<f64>,
}

/// Something that needs a person.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Attention {
    /// Its severity.
    pub level: Level,
    /// What it is.
    pub text: String,
    /// The page with the details: `config`, `trust`, `federation` or `services`.
    pub page: String,
    /// When it is due.
    pub at_ms: Option<u64>,
}
