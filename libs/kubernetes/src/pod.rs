//! The fields of a pod that are used: node, addresses, readiness, ports, its name in DNS, and what its node needs to capture
//! its traffic.

mod host_ports;
mod istio;
mod network;

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
};

use isthmus_inject::pod::Pod as JsonPod;
use isthmus_mesh::{
    model::{EndpointState, istio::Membership},
    ports,
};
use kube::api::ObjectMeta;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

pub use self::network::PodNetwork;
use crate::gateway_service::Transport;

/// A pod.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pod {
    /// Its labels.
    pub labels: BTreeMap<String, String>,
    /// Its IP addresses, at most one per family; empty until it is scheduled.
    pub addresses: Vec<IpAddr>,
    /// Its node; `None` until it is scheduled.
    pub node: Option<String>,
    /// Its service account.
    pub service_account: String,
    /// Its readiness, as reported by the kubelet.
    pub state: EndpointState,
    /// Its named TCP ports.
    pub ports: BTreeMap<String, u16>,
    /// Its named UDP ports.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub udp_ports: BTreeMap<String, u16>,
    /// The application's port for each TCP port of its node that leads to it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub port_mappings: BTreeMap<SocketAddr, u16>,
    /// Its `spec.hostname`; empty if it has none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub hostname: String,
    /// Its `spec.subdomain`, the headless Service in which it has its hostname; empty if it has none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub subdomain: String,
    /// Host ports that lead to the gateway's tunnel port.
    #[serde(default)]
    pub host_ports: BTreeMap<Transport, u16>,
    /// Its network; `None` if it uses that of its node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network: Option<Box<PodNetwork>>,
    /// The part in Istio's mesh that its labels, annotations and containers stand for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub istio: Option<Box<Membership>>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Raw {
    spec: Spec,
    status: Status,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Spec {
    node_name: Option<String>,
    service_account_name: String,
    hostname: String,
    subdomain: String,
    containers: Vec<Container>,
    /// Native sidecars are init containers.
    init_containers: Vec<Container>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Container {
    ports: Vec<Port>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Port {
    #[serde(default)]
    name: String,
    container_port: u16,
    #[serde(default)]
    protocol: Option<String>,
    #[serde(default)]
    host_port: Option<u16>,
    #[serde(default, rename = "hostIP")]
    host_ip: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Status {
    phase: String,
    #[serde(rename = "podIP")]
    pod_ip: Option<String>,
    #[serde(rename = "podIPs")]
    pod_ips: Vec<Address>,
    #[serde(rename = "hostIP")]
    host_ip: Option<String>,
    #[serde(rename = "hostIPs")]
    host_ips: Vec<Address>,
    conditions: Vec<Condition>,
}

#[derive(Deserialize)]
struct Address {
    ip: String,
}

#[derive(Deserialize)]
struct Condition {
    #[serde(rename = "type")]
    kind: String,
    status: String,
}

impl Pod {
    /// Parses `spec` and `status`; `None` if the pod has run to completion.
    ///
    /// # Errors
    /// Fails if a field does not have the type that the Kubernetes API defines.
    pub(crate) fn parse(metadata: ObjectMeta, mut data: Value) -> Result<Option<Self>, serde_json::Error> {
        if let Some(fields) = data.as_object_mut() {
            let ObjectMeta { labels, annotations, owner_references, .. } = &metadata;
            let used = json!({ "labels": labels, "annotations": annotations, "ownerReferences": owner_references });
            fields.insert("metadata".into(), used);
        }
        let network = PodNetwork::parse(metadata.uid.as_deref(), &data).map(Box::new);
        let istio = istio::membership(JsonPod(&data)).map(Box::new);
        let Raw { spec, status } = serde_json::from_value(data)?;
        if matches!(status.phase.as_str(), "Succeeded" | "Failed") {
            return Ok(None);
        }
        let state = status.endpoint_state(metadata.deletion_timestamp.is_some());
        let addresses = status.addresses();
        let port_mappings = host_ports::mappings(&spec, &status);
        let Spec { node_name, service_account_name, hostname, subdomain, containers, init_containers } = spec;
        let mut ports = BTreeMap::new();
        let mut udp_ports = BTreeMap::new();
        let mut host_ports = BTreeMap::new();
        for port in containers.into_iter().chain(init_containers).flat_map(|container| container.ports) {
            let Some(transport) = Transport::from_protocol(port.protocol.as_deref()) else { continue };
            if let Some(on_host) =
                port.host_port.filter(|on_host| *on_host != 0 && port.container_port == ports::GATEWAY)
            {
                host_ports.insert(transport, on_host);
            }
            if !port.name.is_empty() {
                let named = if transport == Transport::Tcp { &mut ports } else { &mut udp_ports };
                named.insert(port.name, port.container_port);
            }
        }
        let service_account = service_account_name;
        Ok(Some(Self {
            labels: metadata.labels.unwrap_or_default(),
            addresses,
            node: node_name,
            service_account,
            state,
            ports,
            udp_ports,
            port_mappings,
            hostname,
            subdomain,
            host_ports,
            network,
            istio,
        }))
    }
}

impl Status {
    /// A pod that is being deleted drains. While the kubelet still reports it as ready, it can serve as a last resort.
    fn endpoint_state(&self, is_deleted: bool) -> EndpointState {
        let is_ready = self.conditions.iter().any(|condition| condition.kind == "Ready" && condition.status == "True");
        match (is_deleted, is_ready) {
            (true, true) => EndpointState::Terminating,
            (true, false) => EndpointState::Draining,
            (false, true) => EndpointState::Ready,
            (false, false) => EndpointState::Unready,
        }
    }

    fn addresses(&self) -> Vec<IpAddr> {
        let texts = self.pod_ips.iter().map(|address| &address.ip).chain(&self.pod_ip);
        let mut addresses: Vec<IpAddr> = texts.filter_map(|text| text.parse().ok()).collect();
        addresses.sort_unstable();
        addresses.dedup();
        addresses
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn running(ready: &str) -> Value {
        json!({
            "spec": {
                "nodeName": "n1",
                "serviceAccountName": "reviews",
                "containers": [
                    {"name": "app", "ports": [{"name": "http", "containerPort": 9080, "protocol": "TCP"}]},
                    {"name": "dns", "ports": [{"name": "dns", "containerPort": 53, "protocol": "UDP"}, {"containerPort": 1}]},
                ],
                "initContainers": [{"name": "side", "ports": [{"name": "admin", "containerPort": 15020}]}],
            },
            "status": {
                "phase": "Running",
                "podIP": "10.1.0.7",
                "podIPs": [{"ip": "10.1.0.7"}, {"ip": "fd00::7"}],
                "conditions": [{"type": "PodScheduled", "status": "True"}, {"type": "Ready", "status": ready}],
            },
        })
    }

    fn read(is_deleted: bool, data: Value) -> Option<Pod> {
        let metadata = json!({"deletionTimestamp": is_deleted.then_some("2026-01-01T00:00:00Z")});
        Pod::parse(serde_json::from_value(metadata).unwrap(), data).unwrap()
    }

    #[test]
    fn pod_readiness_comes_from_the_kubelet_and_deleted_pods_drain() {
        let state = |is_deleted, ready| read(is_deleted, running(ready)).unwrap().state;
        assert_eq!(state(false, "True"), EndpointState::Ready);
        assert_eq!(state(false, "False"), EndpointState::Unready);
        assert_eq!(state(true, "True"), EndpointState::Terminating);
        assert_eq!(state(true, "False"), EndpointState::Draining);
    }

    #[test]
    fn only_named_ports_are_kept_including_those_of_sidecars() {
        let pod = read(false, running("True")).unwrap();
        assert_eq!(pod.ports, BTreeMap::from([("http".into(), 9080), ("admin".into(), 15020)]));
        assert_eq!(pod.udp_ports, BTreeMap::from([("dns".into(), 53)]));
        assert_eq!(pod.addresses, ["10.1.0.7", "fd00::7"].map(|ip| ip.parse::<IpAddr>().unwrap()));
    }

    #[test]
    fn a_pod_of_a_stateful_set_keeps_its_name_in_dns_when_it_is_saved() {
        let mut data = running("True");
        data["spec"]["hostname"] = "etcd-0".into();
        data["spec"]["subdomain"] = "etcd".into();
        let pod = read(false, data).unwrap();
        assert_eq!([&pod.hostname, &pod.subdomain], ["etcd-0", "etcd"]);
        assert_eq!(serde_json::from_value::<Pod>(serde_json::to_value(&pod).unwrap()).unwrap(), pod);
    }

    #[test]
    fn a_pod_that_an_earlier_release_saved_is_read() {
        let saved =
            json!({"labels": {}, "addresses": [], "node": null, "service_account": "a", "state": "ready", "ports": {}});
        let pod: Pod = serde_json::from_value(saved).unwrap();
        assert!(pod.hostname.is_empty() && pod.subdomain.is_empty() && pod.udp_ports.is_empty());
    }

    #[test]
    fn completed_pods_are_dropped_and_unscheduled_ones_have_no_address() {
        let mut done = running("False");
        done["status"]["phase"] = "Succeeded".into();
        assert_eq!(read(false, done), None);
        let waiting = read(false, json!({"spec": {"containers": []}, "status": {"phase": "Pending"}})).unwrap();
        assert_eq!((waiting.addresses, waiting.node, waiting.state), (vec![], None, EndpointState::Unready));
    }
}
