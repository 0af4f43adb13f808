//! The rows that `/api/*` returns. They are made for each request.

use std::collections::BTreeMap;

use isthmus_dashboard::api::LinkFinding;
use isthmus_mesh::{model::ClusterHealth, name::ClusterName};
use serde::Serialize;

use crate::{
    api::{Event, FailoverRow, OperationRow, PublisherStatus},
    clients::Client,
    objects::Diagnostic,
};

/// A table of [`Rows`] that has rows for each service. In a large mesh it takes tens of megabytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LargeTable {
    /// [`Rows::services`].
    Services,
    /// [`Rows::endpoints`], of one `namespace/name` or of all services.
    Endpoints(Option<String>),
    /// [`Rows::dns`].
    Dns,
    /// [`Rows::failover`].
    Failover,
}

impl LargeTable {
    /// All of them.
    pub const ALL: [Self; 4] = [Self::Services, Self::Endpoints(None), Self::Dns, Self::Failover];
}

/// All rows of a control plane.
#[derive(Clone, Debug, Default)]
pub struct Rows {
    /// The local cluster, then the remote ones.
    pub clusters: Vec<ClusterRow>,
    /// The services that clients of this cluster can call.
    pub services: Vec<ServiceRow>,
    /// Local endpoints, and groups of remote ones.
    pub endpoints: Vec<EndpointRow>,
    /// The proxies and gateways of this cluster.
    pub clients: Vec<Client>,
    /// Files or objects, with their diagnostics.
    pub config: Vec<ConfigRow>,
    /// DNS names with their addresses.
    pub dns: Vec<DnsRow>,
    /// The routing of each service.
    pub failover: Vec<FailoverRow>,
    /// The operations in force.
    pub operations: Vec<OperationRow>,
    /// Recent events, oldest first.
    pub history: Vec<Event>,
    /// The status of the publisher.
    pub publisher: PublisherStatus,
}

/// A cluster, as this one sees it.
#[derive(Clone, Debug, Serialize)]
pub struct ClusterRow {
    /// Its name.
    pub name: String,
    /// True for the local cluster.
    #[serde(rename = "own")]
    pub is_local: bool,
    /// Its region.
    pub region: String,
    /// The zones of its workloads.
    pub zones: Vec<String>,
    /// Its health.
    #[serde(rename = "standing")]
    pub health: ClusterHealth,
    /// The part of its normal traffic that it may get, 0 to 1.
    pub share: f64,
    /// The least round trip of the last 15 to 30 s in microseconds, by which clusters are ordered; 0: unknown.
    pub rtt_us: u64,
    /// The round trip of the best path now; 0 without a path.
    pub current_rtt_us: u64,
    /// Packet loss in parts per million.
    pub loss_ppm: u32,
    /// `quic`, `tcp`, `transit`, or empty without a tunnel; `local` for the local cluster.
    pub transport: String,
    /// For how many milliseconds it has had this transport; `None`: unknown.
    pub transport_age_ms: Option<u64>,
    /// Why the transport is not QUIC; empty if it is.
    pub transport_reason: String,
    /// The cluster that gives transit; empty without transit.
    pub via: String,
    /// What is wrong with the link, also while it is up.
    pub findings: Vec<LinkFinding>,
    /// Why no local gateway has a path to it; empty if one has.
    pub path_error: String,
    /// The error with which its federation member has stopped, from its heartbeats.
    pub member_error: String,
    /// The number of tunnels from all local gateways.
    pub tunnels: u32,
    /// Milliseconds since its last heartbeat arrived; `None`: none did.
    #[serde(rename = "lease_age_ms")]
    pub heartbeat_age_ms: Option<u64>,
    /// How the last heartbeat arrived: `member` or `tunnel`.
    #[serde(rename = "lease_by")]
    pub heartbeat_via: String,
    /// The path as each local gateway reports it.
    pub paths: Vec<PathRow>,
    /// The reason for its health.
    #[serde(rename = "why")]
    pub reason: String,
    /// For how many seconds it has had this health.
    pub since_seconds: u64,
    /// The addresses of its gateways.
    pub gateways: Vec<String>,
    /// Its trust domain.
    pub trust_domain: String,
    /// The release of its control plane; empty: unknown.
    pub release: String,
    /// The commit from which its control plane was built; empty: unknown.
    pub commit: String,
    /// The clusters whose policies and operations apply to it, itself first.
    #[serde(rename = "bound_by")]
    pub operators: Vec<ClusterName>,
    /// The results of requests from local workloads to it since control started.
    pub requests: RequestOutcomes,
}

/// The number of requests by result.
#[derive(Clone, Debug, Default, Serialize)]
pub struct RequestOutcomes {
    /// Requests with a response.
    pub succeeded: u64,
    /// Requests that were refused or reset, or failed on the way.
    pub failed: u64,
    /// Requests without a response in time.
    pub unanswered: u64,
}

/// A path to a cluster, as one gateway reports it.
#[derive(Clone, Debug, Serialize)]
pub struct PathRow {
    /// The name of the gateway.
    pub gateway: String,
    /// `up`, `suspect` or `lost`.
    pub state: String,
    /// The round trip in microseconds.
    pub rtt_us: u64,
    /// Packet loss in parts per million.
    pub loss_ppm: u32,
    /// Milliseconds since the last packet arrived.
    pub silent_ms: u64,
    /// The number of tunnels.
    pub tunnels: u32,
    /// `quic`, `tcp` or `transit`.
    pub transport: String,
    /// Why there is no path; empty if there is one, or if the reason is unknown.
    #[serde(rename = "why")]
    pub reason: String,
}

/// A service.
#[derive(Clone, Debug, Serialize)]
pub struct ServiceRow {
    /// `namespace/name`.
    pub service: String,
    /// True if it has a `svc.clusterset.local` name.
    pub clusterset: bool,
    /// True if its `svc.cluster.local` name fails over to other clusters too.
    pub global: bool,
    /// The clusters to which it is exported; `None`: it is not.
    pub exported: Option<isthmus_mesh::statement::Consumers>,
    /// Its ports, as `number/protocol`.
    pub ports: Vec<String>,
    /// The number of usable endpoints in the local cluster.
    pub local_usable: u32,
    /// The number of usable endpoints in each remote cluster.
    pub remote_usable: BTreeMap<String, u32>,
    /// The index of its service address.
    pub address_index: Option<u16>,
}

/// A local endpoint, or a group of endpoints in a remote cluster.
#[derive(Clone, Debug, Serialize)]
pub struct EndpointRow {
    /// `namespace/name`.
    pub service: String,
    /// The cluster.
    pub cluster: String,
    /// The id of the endpoint; for a group, the number of usable endpoints, as `n of m`.
    pub endpoint: String,
    /// Its address; empty for a group.
    pub address: String,
    /// `region/zone`.
    pub locality: String,
    /// `ready`, `draining`, `unready` or `unknown`; for a group `usable` or `none`.
    pub state: String,
    /// Its labels.
    pub labels: BTreeMap<String, String>,
    /// The identities that clients accept.
    pub identities: Vec<String>,
    /// Its weight.
    pub weight: u32,
}

/// A file, or an object of the API server.
#[derive(Clone, Debug, Serialize)]
pub struct ConfigRow {
    /// Its name.
    pub file: String,
    /// True if some version of it is in force.
    #[serde(rename = "in_force")]
    pub active: bool,
    /// True if an earlier version is in force, because the current one is invalid.
    #[serde(rename = "former")]
    pub uses_last_valid: bool,
    /// Its diagnostics.
    pub errors: Vec<Diagnostic>,
    /// Why it is not read, if it is an entry of the directory that is no configuration.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub skipped: Option<String>,
    /// True if it is rejected, and may have a FailoverPolicy.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub rejects_failover_policy: bool,
}

/// A name in the DNS of the mesh.
#[derive(Clone, Debug, Serialize)]
pub struct DnsRow {
    /// The name.
    pub name: String,
    /// Its addresses, as the DNS of this cluster returns them.
    pub addresses: Vec<String>,
    /// Its ports.
    pub ports: Vec<u16>,
}
