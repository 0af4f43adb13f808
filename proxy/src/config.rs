//! The configuration of a sidecar.

pub(crate) mod labels;
pub(crate) mod options;
pub mod pod;
pub mod probe;

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    num::NonZeroU32,
    path::{Path, PathBuf},
    time::Duration,
};

use isthmus_mesh::{
    interception::InterceptionMode,
    model::{CapturedPorts, Endpoint, cluster_proxy::SERVICE_ACCOUNT, ingress::Topology, is_default},
    name, ports,
};
use isthmus_runtime::{
    config::{Common, ConfigError, load_yaml},
    enrolment::EnrolmentSource,
    feed::Role,
    users::{current_user_id, user_id},
};
use serde::{Deserialize, Serialize};

use self::probe::Probe;
use crate::error::Error;

/// Worker threads (docs/architecture/decisions.md, 20).
pub const DEFAULT_WORKERS: usize = 2;

/// The file that lists the DNS servers of the system.
pub const RESOLV_CONF: &str = "/etc/resolv.conf";

/// The whole configuration of a sidecar.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Config {
    /// Settings of all roles. `name` is the name of the workload.
    pub common: Common,
    /// The address of control's feed, `host:port` (port 15012).
    pub control: String,
    /// The name of the workload if it is one pod of several, such as the name of its Deployment.
    #[serde(default)]
    pub workload: Option<String>,
    /// The node of the pod. Control knows the node's locality.
    #[serde(default)]
    pub node: String,
    /// The namespace of the workload.
    pub namespace: String,
    /// The service account of the workload.
    pub service_account: String,
    /// The labels of the workload.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// The number of worker threads.
    #[serde(default = "workers")]
    pub workers: usize,
    /// The address of the application.
    pub application: IpAddr,
    /// The application's port that is probed for readiness. None: the application is only a client.
    #[serde(default)]
    #[serde(rename = "probe")]
    pub readiness_port: Option<u16>,
    /// If present, the probe is a GET request for this path, and not only a check of the port.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub probe_path: Option<String>,
    /// Local ports that lead to services, for the users of the application.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub forwards: Vec<Forward>,
    /// The access log.
    #[serde(default)]
    pub access_log: AccessLog,
    /// How traffic capture redirects inbound connections. None: traffic is not captured, and the
    /// application uses the sidecar by itself.
    #[serde(default)]
    pub capture: Option<InterceptionMode>,
    /// The ports of the application that other sidecars may call at the workload's address. None: they may call only
    /// its services.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub captured_ports: Option<CapturedPorts>,
    /// If false, the hosts of ServiceEntries get no automatic addresses. None: true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub automatic_addresses: Option<bool>,
    /// The file with the DNS servers for names outside the mesh, used with traffic capture.
    #[serde(default = "resolv_conf")]
    pub resolv_conf: PathBuf,
    /// The kubelet's probes of the application, by the path on port 15021 at which the kubelet asks the sidecar.
    #[serde(default)]
    pub probes: BTreeMap<String, Probe>,
    /// Seconds from the start of a drain until connections that are still open are closed.
    #[serde(default = "drain_deadline_seconds")]
    pub drain_deadline_seconds: u32,
    /// The users whose connections count as this workload's on a host, by name or number, beside root and the user of the
    /// sidecar. `*` stands for all.
    #[serde(default)]
    pub application_users: Vec<String>,
    /// A Unix socket that hands out connections to the application, which then needs no address in the sidecar's network.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub application_socket: Option<PathBuf>,
    /// If true, the application sees its callers at the address of its pod or machine instead of a loopback address.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub call_from_pod_address: bool,
    /// If false, the sidecar of a host takes no port for each service, and serves their addresses only through CONNECT.
    /// That rules UDP out, whose senders cannot be told apart by user. None: true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service_listeners: Option<bool>,
    /// The socket of the SPIFFE Workload API. None: `workload.sock` in the state directory on a host, and none in a pod.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub workload_api_socket: Option<PathBuf>,
    /// The application's own metrics, which port 15020 serves with those of the sidecar.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub application_metrics: Option<ApplicationMetrics>,
    /// Seconds without use after which a label set of the metrics is forgotten. None: an hour.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stats_eviction_seconds: Option<NonZeroU32>,
    /// Listeners with a fixed upstream outside the mesh. Their requests have metrics.
    #[serde(default)]
    pub listeners: Vec<Listener>,
    /// If present, the proxy is an ingress or an egress gateway, and serves the Gateways that select its labels.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ingress: Option<Ingress>,
    /// If true, the proxy is the cluster proxy, through which workloads without a sidecar call imports and serve exports.
    /// It must have the service account `cluster-proxy` of the system namespace.
    #[serde(default, skip_serializing_if = "is_default")]
    pub cluster_proxy: bool,
    /// The file with the token for Istio's CA. Without that file, the proxy treats Istio's pods as pods without a sidecar.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub istio_token: Option<PathBuf>,
}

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

fn drain_deadline_seconds() -> u32 {
    DRAIN_DEADLINE_SECONDS
}

fn resolv_conf() -> PathBuf {
    RESOLV_CONF.into()
}

impl Config {
    /// Reads a configuration file that has no [`Options`](crate::Options).
    ///
    /// # Errors
    /// [`ConfigError`], with file, line, field and reason.
    #[inline] // Isthmus does not call it, so this spares the build a second reader of all these types.
    pub fn load(file: &Path) -> Result<Self, ConfigError> {
        load_yaml(file)
    }

    /// Returns the name of the workload in metrics: its configured name, else the pod's name without the namespace,
    /// else the name of the process on a host.
    #[must_use]
    pub fn workload(&self) -> &str {
        let name = self.common.name.as_str();
        let pod = || name::unqualify_pod(name, &self.namespace).unwrap_or(name);
        self.workload.as_deref().unwrap_or_else(pod)
    }

    /// Returns the users of the application on a host, with root and the user of the sidecar. `None`: all users.
    pub(crate) fn application_user_ids(&self) -> Result<Option<Vec<u32>>, Error> {
        if self.application_users.iter().any(|user| user == "*") {
            return Ok(None);
        }
        let mut users = vec![0, current_user_id()];
        for user in &self.application_users {
            users.push(user_id(user).map_err(Error::io(format!("cannot use application_users: {user}")))?);
        }
        Ok(Some(users))
    }

    /// Returns true if the proxy runs beside an application.
    pub(crate) fn is_sidecar(&self) -> bool {
        self.ingress.is_none() && !self.cluster_proxy
    }

    pub(crate) fn is_in_pod(&self) -> bool {
        matches!(self.common.enrolment, Some(EnrolmentSource::Pod(_)))
    }

    /// Checks that a cluster proxy is nothing else, and has the identity for which control sends its resources.
    pub(crate) fn check_cluster_proxy(&self) -> Result<(), Error> {
        let has_identity = self.namespace == name::SYSTEM_NAMESPACE && self.service_account == SERVICE_ACCOUNT;
        let is_valid = has_identity && self.ingress.is_none() && self.capture.is_none();
        if self.cluster_proxy && !is_valid { Err(Error::InvalidClusterProxy) } else { Ok(()) }
    }

    /// Returns the file with the token for Istio's CA. Only pods that were created beside Istio have it.
    pub(crate) fn existing_istio_token(&self) -> Option<&PathBuf> {
        self.istio_token.as_ref().filter(|file| file.exists())
    }

    pub(crate) fn feed_role(&self) -> Role {
        if self.ingress.is_some() { Role::Ingress } else { Role::Proxy }
    }

    /// Returns true if an address is a port of this sidecar itself. A request there would come back without end.
    pub(crate) fn is_own_port(&self, address: SocketAddr) -> bool {
        let own = [self.common.address, self.common.local_address()];
        let owns_loopback = self.capture.is_some() || self.is_in_pod();
        let is_here = own.contains(&address.ip()) || owns_loopback && address.ip().is_loopback();
        is_here && ports::SIDECAR.contains(&address.port())
    }

    /// Returns true if an endpoint is this workload. The address of a pod is unique in its cluster. On hosts, workloads
    /// may share an address, so the name decides.
    pub(crate) fn is_this_workload(&self, endpoint: &Endpoint) -> bool {
        match self.capture {
            Some(_) => endpoint.address.ip() == self.application,
            None => endpoint.id.as_str() == self.common.name,
        }
    }
}

fn workers() -> usize {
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
