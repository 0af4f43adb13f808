//! The configuration of a node proxy, and that which follows from it for each pod.

use std::{collections::BTreeMap, net::IpAddr, num::NonZeroUsize, path::PathBuf};

use isthmus_mesh::{
    interception::InterceptionMode,
    model::{
        NodePod, istio,
        node_pod::{AmbientPod, SERVICE_ACCOUNT},
    },
    name::{SYSTEM_NAMESPACE, qualify_pod},
};
use isthmus_runtime::config::Common;
use serde::Deserialize;

use crate::config::{AccessLog, DEFAULT_WORKERS, Format, RESOLV_CONF, Settings};

/// The threads take one in this many cores of the node.
const CORES_BY_THREAD: usize = 4;
/// The most threads, unless the configuration names their number.
const MAX_THREADS: usize = 16;

/// The configuration file of a node proxy.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Config {
    /// The settings that every role has.
    pub common: Common,
    /// The address of the local control, `host:15012`.
    pub control: String,
    /// The name of the node.
    pub node: String,
    /// The socket at which the agent of the node listens.
    pub agent_socket: PathBuf,
    /// The number of worker threads. `None`: a quarter of the cores, from 2 to 16.
    #[serde(default)]
    pub workers: Option<NonZeroUsize>,
    /// The access log of all pods.
    #[serde(default)]
    pub access_log: AccessLog,
}

impl Config {
    pub(super) fn threads(&self) -> usize {
        let cores = std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
        self.workers.map_or((cores / CORES_BY_THREAD).clamp(DEFAULT_WORKERS, MAX_THREADS), NonZeroUsize::get)
    }

    /// Returns the directory that has the state directory of each pod.
    pub(super) fn pods_dir(&self) -> PathBuf {
        self.common.state_dir.join("pods")
    }

    /// Returns the workload that is the proxy itself. It has no traffic, and follows control and the gateways.
    pub(super) fn own_workload(&self) -> Settings {
        Settings {
            common: self.common.clone(),
            control: self.control.clone(),
            workload: None,
            node: self.node.clone(),
            namespace: SYSTEM_NAMESPACE.into(),
            service_account: SERVICE_ACCOUNT.into(),
            labels: BTreeMap::new(),
            workers: 1,
            application: self.common.address,
            application_host: None,
            application_port: None,
            application_networks: None,
            readiness_port: None,
            probe_path: None,
            probe_interval: None,
            forwards: vec![],
            access_log: AccessLog { format: Format::Off, path: None },
            capture: Some(InterceptionMode::Redirect),
            captured_ports: None,
            automatic_addresses: None,
            resolv_conf: RESOLV_CONF.into(),
            probes: BTreeMap::new(),
            // The agent says when a pod ends.
            drain_deadline_seconds: u32::MAX,
            application_users: vec![],
            application_socket: None,
            call_from_pod_address: false,
            service_listeners: None,
            workload_api_socket: None,
            application_metrics: None,
            stats_eviction_seconds: None,
            listeners: vec![],
            ingress: None,
            cluster_proxy: false,
            istio_token: None,
        }
    }

    /// Returns the configuration that a sidecar of the pod would have.
    pub(super) fn workload_of(&self, pod: &NodePod, ambient: &AmbientPod, address: IpAddr) -> Settings {
        let common = Common {
            name: qualify_pod(&pod.name, &pod.namespace),
            address,
            state_dir: self.pods_dir().join(&pod.uid),
            ..self.common.clone()
        };
        Settings {
            common,
            workload: Some(ambient.workload.clone()).filter(|name| !name.is_empty()),
            namespace: pod.namespace.clone(),
            service_account: ambient.service_account.clone(),
            labels: ambient.labels.clone(),
            workers: ambient.concurrency.unwrap_or(DEFAULT_WORKERS).clamp(1, self.threads()),
            application: address,
            access_log: self.access_log.clone(),
            captured_ports: ambient.captured_ports.clone(),
            // Only a pod that was created beside Istio has the label. The others go on calling Istio's pods in plaintext.
            istio_token: istio::has_label(&ambient.labels, istio::TLS_MODE_LABEL).then(|| istio::TOKEN_FILE.into()),
            ..self.own_workload()
        }
    }
}
