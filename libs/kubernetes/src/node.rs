//! The fields of a node that are used: its locality, its address and its readiness.

use std::{collections::BTreeMap, net::IpAddr};

use isthmus_mesh::name::Locality;
use serde::{Deserialize, Serialize};

use crate::metadata::locality_from_labels;

/// A node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// Its region and zone.
    #[serde(flatten)]
    pub locality: Locality,
    /// Its address for other clusters: the external one, or else the internal one, of the IP family that is listed
    /// first.
    #[serde(default)]
    pub address: Option<IpAddr>,
    /// True if the kubelet reports it as ready.
    #[serde(default)]
    pub is_ready: bool,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Raw {
    status: Status,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Status {
    addresses: Vec<Address>,
    conditions: Vec<Condition>,
}

#[derive(Deserialize)]
struct Address {
    #[serde(rename = "type")]
    kind: String,
    address: String,
}

#[derive(Deserialize)]
struct Condition {
    #[serde(rename = "type")]
    kind: String,
    status: String,
}

impl Node {
    /// Parses labels and `status`.
    ///
    /// # Errors
    /// Fails if a field does not have the type that the Kubernetes API defines.
    pub(crate) fn parse(
        labels: Option<&BTreeMap<String, String>>,
        data: serde_json::Value,
    ) -> Result<Self, serde_json::Error> {
        let Raw { status } = serde_json::from_value(data)?;
        let address = |kind: &str| {
            let all = status.addresses.iter().filter(|entry| entry.kind == kind);
            all.filter_map(|entry| entry.address.parse().ok()).next()
        };
        Ok(Self {
            locality: locality_from_labels(labels),
            address: address("ExternalIP").or_else(|| address("InternalIP")),
            is_ready: status.conditions.iter().any(|entry| entry.kind == "Ready" && entry.status == "True"),
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_nodes_external_address_is_preferred_to_its_internal_one() {
        let read = |addresses: serde_json::Value, ready: &str| {
            let conditions = json!([{"type": "MemoryPressure", "status": "False"}, {"type": "Ready", "status": ready}]);
            let node = json!({"spec": {}, "status": {"addresses": addresses, "conditions": conditions}});
            Node::parse(None, node).unwrap()
        };
        let internal = json!({"type": "InternalIP", "address": "10.0.0.1"});
        let name = json!({"type": "Hostname", "address": "n1"});
        let node = read(json!([name, internal, {"type": "ExternalIP", "address": "203.0.113.1"}]), "True");
        assert_eq!((node.address, node.is_ready), (Some("203.0.113.1".parse().unwrap()), true));
        let node = read(json!([internal, {"type": "InternalIP", "address": "fd00::1"}, name]), "Unknown");
        assert_eq!((node.address, node.is_ready), (Some("10.0.0.1".parse().unwrap()), false));
        assert_eq!(read(json!([name]), "True").address, None, "remote clusters cannot resolve the name");
    }
}
