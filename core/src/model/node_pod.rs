//! A pod whose traffic the agent of its node captures, so that the pod itself needs no privileges.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::is_default;

/// The init container that holds a pod until the node agent has captured its traffic.
pub const GATE_CONTAINER: &str = "isthmus-wait";
/// The first argument of that container. The others are options of `isthmus capture`.
pub const GATE_COMMAND: &str = "wait";
/// The service account of the node agents, in the system namespace.
pub const SERVICE_ACCOUNT: &str = "node";
/// The most bytes of a gate's options, which is enough for 2,000 ports. One agent works for all pods of a node.
pub const MAX_OPTION_BYTES: usize = 16 << 10;

/// A pod with a gate. Only the agent of its node gets this resource.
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
}

/// The fields of a pod that decide its capture rules. None of them can change while the pod exists.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Gate {
    /// The options of its gate.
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
