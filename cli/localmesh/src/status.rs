//! The data of `isthmus status`.

use std::net::IpAddr;

use isthmus_mesh::name::ClusterName;
use serde::{Deserialize, Serialize};

use crate::{plan::process::Role, wan::links::LinkRow};

/// State of a running mesh.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Status {
    /// Its domain.
    pub mesh: String,
    /// Its state directory.
    pub state_dir: String,
    /// Process id of `isthmus up`.
    pub pid: u32,
    /// Time since the start, in milliseconds.
    #[serde(rename = "up_ms")]
    pub uptime_ms: u64,
    /// Time from the start to the first response from another cluster, in milliseconds; `None` before that.
    #[serde(rename = "answered_ms")]
    pub first_response_ms: Option<u64>,
    /// The current start-up step; `None` once the mesh is up.
    #[serde(rename = "coming_up")]
    pub startup_step: Option<String>,
    /// Its clusters.
    pub clusters: Vec<ClusterStatus>,
    /// Links of the emulated network.
    #[serde(default)]
    #[serde(rename = "network")]
    pub links: Vec<LinkRow>,
}

impl Status {
    /// Returns true if every cluster sees all others as healthy. Shortly after the first response some have not heard
    /// from all members.
    #[must_use]
    pub fn is_converged(&self) -> bool {
        // A witness has no gateway, so it cannot be reached by requests.
        let clusters: Vec<_> = self.clusters.iter().filter(|cluster| cluster.has_gateway()).collect();
        let is_healthy = |link: &&RemoteClusterStatus| link.rtt_us > 0 && link.health == "alive";
        clusters.iter().all(|cluster| cluster.remote_clusters.iter().filter(is_healthy).count() + 1 == clusters.len())
    }
}

/// State of a cluster.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ClusterStatus {
    /// Its name.
    pub name: ClusterName,
    /// Its region.
    pub region: String,
    /// Its processes.
    pub processes: Vec<ProcessStatus>,
    /// Requests per second that its sidecars have sent since the last call.
    pub requests_per_second: f64,
    /// How it sees the other clusters.
    #[serde(rename = "links")]
    pub remote_clusters: Vec<RemoteClusterStatus>,
    /// Errors in its configuration: file, line, field and reason.
    #[serde(default)]
    #[serde(rename = "refused")]
    pub config_errors: Vec<String>,
    /// Active operations: what, author, cluster and reason.
    #[serde(default)]
    #[serde(rename = "verbs")]
    pub operations: Vec<String>,
}

impl ClusterStatus {
    fn has_gateway(&self) -> bool {
        self.processes.iter().any(|process| process.role == Role::Gateway)
    }
}

/// State of a process.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ProcessStatus {
    /// Its cluster.
    pub cluster: ClusterName,
    /// Its name in the cluster.
    pub name: String,
    /// Its role.
    pub role: Role,
    /// Its address.
    pub address: IpAddr,
    /// Whether it runs.
    pub state: ProcessState,
    /// Its readiness; `None` if unknown.
    pub ready: Option<bool>,
    /// Its process id.
    pub pid: Option<u32>,
    /// How often it exited unexpectedly.
    pub restarts: u32,
    /// Time in this state, in milliseconds.
    pub since_ms: u64,
    /// Reason of the last unexpected exit.
    pub last_exit: Option<String>,
}

/// Run state of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ProcessState {
    /// Not started yet.
    Starting,
    /// Running.
    Running,
    /// Exited unexpectedly; restarted after a delay.
    Restarting,
    /// Killed on request; stays down until `cluster start`.
    Killed,
    /// Stopped together with the mesh.
    Stopped,
}

/// How one cluster sees another.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct RemoteClusterStatus {
    /// The other cluster.
    #[serde(rename = "to")]
    pub cluster: String,
    /// Its health: alive, returning, dead, ...
    #[serde(rename = "standing")]
    pub health: String,
    /// Its share of the traffic that it would normally get, from 0 to 1.
    pub share: f64,
    /// Round trip time in microseconds; 0 if unknown.
    pub rtt_us: u64,
    /// The same now, while `rtt_us` is the least of the last 15 to 30 s; 0 without a path.
    #[serde(default)]
    pub current_rtt_us: u64,
    /// Packet loss in parts per million.
    pub loss_ppm: u64,
    /// What carries new streams: `quic`, `tcp` or `transit`.
    pub transport: String,
    /// For how many milliseconds it has done so; `None` if unknown.
    #[serde(default)]
    pub transport_age_ms: Option<u64>,
    /// Why the transport is not QUIC.
    #[serde(default)]
    pub transport_reason: String,
    /// The cluster that gives transit.
    #[serde(default)]
    pub via: String,
    /// Reason for its health.
    #[serde(rename = "why")]
    pub reason: String,
}
