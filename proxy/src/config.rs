//! The configuration of a sidecar: [`Settings`], the types of its sections, and its defaults.

pub(crate) mod labels;
pub mod pod;
pub mod probe;
mod settings;

use std::{net::SocketAddr, path::PathBuf, time::Duration};

use isthmus_mesh::model::ingress::Topology;
use serde::{Deserialize, Serialize};

pub use self::settings::Settings;
pub(crate) use self::settings::{default_workload, probe_interval};

/// Worker threads (docs/architecture/decisions.md, 20).
pub const DEFAULT_WORKERS: usize = 2;

/// The file that lists the DNS servers of the system.
pub const RESOLV_CONF: &str = "/etc/resolv.conf";

/// The settings of an ingress.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Ingress {
    /// If true, it listens on all addresses, and not only on that of the proxy.
    pub all_interfaces: bool,
    /// Ports of Gateways, each with the port to listen on instead, unless a Service of the proxy has another one.
    pub target_ports: Vec<(u16, u16)>,
    /// What is in front of it. None: as in the mesh configuration.
    pub topology: Option<Topology>,
    /// How long it takes new connections after the start of a drain. None: as in the mesh configuration.
    #[serde(with = "isthmus_mesh::duration::optional_text", skip_serializing_if = "Option::is_none")]
    pub termination_drain_duration: Option<Duration>,
}

impl Ingress {
    pub(crate) fn target_port(&self, port: u16) -> u16 {
        self.target_ports.iter().find(|(from, _)| *from == port).map_or(port, |(_, target)| *target)
    }
}

/// Seconds that a test run can wait for connections that nothing closes.
const DRAIN_DEADLINE_SECONDS: u32 = 5;

pub(crate) fn drain_deadline_seconds() -> u32 {
    DRAIN_DEADLINE_SECONDS
}

pub(crate) fn resolv_conf() -> PathBuf {
    RESOLV_CONF.into()
}

pub(crate) fn workers() -> usize {
    DEFAULT_WORKERS
}

/// The access log.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AccessLog {
    /// The format of a line.
    #[serde(default)]
    pub format: Format,
    /// The file. None: standard output.
    #[serde(default)]
    pub path: Option<PathBuf>,
}

/// The format of an access log line.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Format {
    /// Envoy's default format.
    #[default]
    Text,
    /// One JSON object for each line.
    Json,
    /// No access log.
    Off,
}

/// A listener with a fixed upstream.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Listener {
    /// The address to listen on.
    pub address: SocketAddr,
    /// The address to send to.
    pub upstream: SocketAddr,
}

/// A local port that leads to a service.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Forward {
    /// The address to listen on.
    pub address: SocketAddr,
    /// The host name of the service.
    pub host: String,
    /// The port of the service.
    pub port: u16,
}

/// Where the application serves Prometheus metrics.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ApplicationMetrics {
    /// Its port.
    pub port: u16,
    /// The path, with an optional query.
    #[serde(default = "metrics_path")]
    pub path: String,
}

fn metrics_path() -> String {
    "/metrics".into()
}
