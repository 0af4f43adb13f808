//! A pod as the agent and the proxy of its node know it. The agent captures its traffic, so that the pod itself needs no
//! privileges. In ambient mode the proxy serves it, so that it needs no sidecar either.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use serde::{Deserialize, Serialize};

use super::{CapturedPorts, is_default};

/// The init container that holds a pod until the node agent has captured its traffic.
pub const GATE_CONTAINER: &str = "isthmus-wait";
/// The first argument of that container. The others are options of `isthmus capture`.
pub const GATE_COMMAND: &str = "wait";
/// The second and last argument of the gate of a pod without a sidecar. That pod's annotations say what is captured.
pub const AMBIENT_GATE_OPTION: &str = "--ambient";
/// Where the gate of such a pod has its credentials for the API server. Clients of Kubernetes look there.
pub const GATE_DIRECTORY: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// The file in that directory that the kubelet provides for as long as the pod's namespace has the roots of the mesh.
pub const GATE_ROOTS_FILE: &str = "isthmus-roots.pem";
/// A replica of control that has this label with the value `true` makes all pods leave ambient mode.
pub const UNINSTALLING_LABEL: &str = "isthmus.dev/uninstalling";
/// The service account of the node agents and node proxies, in the system namespace.
pub const SERVICE_ACCOUNT: &str = "node";
/// The most bytes of a gate's options, which is enough for 2,000 ports. One agent works for all pods of a node.
pub const MAX_OPTION_BYTES: usize = 16 << 10;

/// A pod of a node. Only the agent and the proxy of that node get this resource.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NodePod {
    /// The name of its node.
    pub node: String,
    /// Its UID, by which the agent finds its processes.
    pub uid: String,
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// What its specification says about capture.
    pub gate: Gate,
    /// How it takes part in the mesh.
    #[serde(default, skip_serializing_if = "is_default")]
    pub mode: Mode,
}

/// How a pod takes part in the mesh.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum Mode {
    /// It has a sidecar and a gate.
    #[default]
    Sidecar,
    /// The proxy of its node serves it.
    Ambient(Box<AmbientPod>),
    /// The agent has nothing to capture. Control says so of each such pod, because an agent must tell a pod that leaves the
    /// mesh from one that was deleted and still runs.
    Outside {
        /// True if it has the gate of an ambient pod, which must open nevertheless.
        has_gate: bool,
    },
}

/// What the agent and the proxy need of an ambient pod.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct AmbientPod {
    /// True if a gate holds its containers until it is served.
    pub has_gate: bool,
    /// Its service account.
    pub service_account: String,
    /// The name of its workload in metrics, such as that of its Deployment.
    pub workload: String,
    /// Its labels.
    pub labels: BTreeMap<String, String>,
    /// Its addresses, the primary one first. It has none until the kubelet has reported its sandbox.
    pub addresses: Vec<IpAddr>,
    /// The ports of its probes and lifecycle hooks, which the kubelet reaches without the proxy.
    pub probe_ports: BTreeSet<u16>,
    /// The ports at which other proxies may call its address. `None`: they may call only its services.
    pub captured_ports: Option<CapturedPorts>,
    /// The worker threads that it asks for. `None`: two.
    pub concurrency: Option<usize>,
}

/// The fields of a pod that decide its capture rules. Only the options of an ambient pod can change while it exists.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Gate {
    /// Options of `isthmus capture`: those of its gate, or those that the annotations of an ambient pod stand for.
    #[serde(skip_serializing_if = "is_default")]
    pub options: Vec<String>,
    /// Where its first nameservers come from.
    #[serde(skip_serializing_if = "is_default")]
    pub dns_policy: DnsPolicy,
    /// The nameservers in its `dnsConfig`, which follow those.
    #[serde(skip_serializing_if = "is_default")]
    pub nameservers: Vec<IpAddr>,
}

/// The `dnsPolicy` of a pod that is not on the host's network.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum DnsPolicy {
    /// `ClusterFirst`: the cluster's DNS.
    #[default]
    Cluster,
    /// `Default`: the nameservers of the node.
    Node,
    /// `None`: only those of `dnsConfig`.
    None,
}

impl NodePod {
    /// The beginning of the keys of these resources.
    pub const KEY_PREFIX: &str = "node-pod/";

    /// Returns the beginning of the keys of one node's pods.
    #[must_use]
    pub fn key_prefix(node: &str) -> String {
        format!("{}{node}/", Self::KEY_PREFIX)
    }

    /// Returns its details if it is in ambient mode.
    #[must_use]
    pub fn ambient(&self) -> Option<&AmbientPod> {
        match &self.mode {
            Mode::Ambient(pod) => Some(pod),
            Mode::Sidecar | Mode::Outside { .. } => None,
        }
    }

    /// Returns its key in the feed.
    #[must_use]
    pub fn key(&self) -> String {
        Self::key_prefix(&self.node) + &self.uid
    }
}

/// Returns true if the options of a gate are within [`MAX_OPTION_BYTES`].
#[must_use]
pub fn are_within_limit(options: &[String]) -> bool {
    // Each option counts one byte more, so that empty ones are limited too.
    options.iter().map(|option| option.len() + 1).sum::<usize>() <= MAX_OPTION_BYTES
}

#[cfg(test)]
mod tests {
    use crate::model::Resource;

    #[test]
    fn a_pod_keeps_its_form_in_the_feed() {
        let json = concat!(
            r#"{"kind":"nodePod","node":"n1","uid":"0a-1b","namespace":"shop","name":"cart-0","#,
            r#""gate":{"options":["--no-dns"],"dnsPolicy":"node","nameservers":["10.0.0.2"]}}"#
        );
        let resource = Resource::from_json(json.as_bytes()).unwrap();
        assert_eq!(resource.key(), "node-pod/n1/0a-1b");
        assert_eq!(serde_json::to_string(&resource).unwrap(), json);
    }
}
