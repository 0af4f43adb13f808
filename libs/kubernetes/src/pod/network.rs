//! What the agent and the proxy of a node need of a pod that has a network of its own.

use std::net::Ipv6Addr;

use isthmus_inject::{ambient::Profile, pod::Pod as JsonPod};
use isthmus_mesh::model::{
    is_default,
    node_pod::{DnsPolicy, GATE_COMMAND, GATE_CONTAINER, Gate, are_within_limit},
};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The network of a pod.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PodNetwork {
    /// The UID of the pod.
    pub uid: String,
    /// True if it has a sidecar that waits at a gate.
    #[serde(skip_serializing_if = "is_default")]
    pub has_sidecar_gate: bool,
    /// The fields that decide its capture rules. The options are those of that gate.
    #[serde(skip_serializing_if = "is_default")]
    pub gate: Gate,
    /// True if its primary address is the one of IPv6.
    #[serde(skip_serializing_if = "is_default")]
    pub is_ipv6_primary: bool,
    /// What decides whether it can be ambient.
    #[serde(skip_serializing_if = "is_default")]
    pub profile: Profile,
}

impl PodNetwork {
    /// Reads a pod. `None`: the agent must leave it alone.
    pub(super) fn parse(uid: Option<&str>, pod: &Value) -> Option<Self> {
        // The rules of such a pod would redirect the traffic of its whole node.
        if JsonPod(pod).is_on_host_network() {
            return None;
        }
        let profile = Profile::from_pod(JsonPod(pod));
        // The gate of an ambient pod has the same name and command.
        let options = gate_options(pod).filter(|_| !profile.has_gate);
        let text = |pointer| pod.pointer(pointer).and_then(Value::as_str);
        let dns_policy = match text("/spec/dnsPolicy") {
            Some("Default") => DnsPolicy::Node,
            Some("None") => DnsPolicy::None,
            _ => DnsPolicy::Cluster,
        };
        let nameservers = texts(pod.pointer("/spec/dnsConfig/nameservers")).filter_map(|text| text.parse().ok());
        Some(Self {
            uid: uid?.to_owned(),
            has_sidecar_gate: options.is_some(),
            gate: Gate { options: options.unwrap_or_default(), dns_policy, nameservers: nameservers.collect() },
            is_ipv6_primary: text("/status/podIP").is_some_and(|address| address.parse::<Ipv6Addr>().is_ok()),
            profile,
        })
    }
}

fn gate_options(pod: &Value) -> Option<Vec<String>> {
    let is_gate = |container: &&Value| container.get("name").and_then(Value::as_str) == Some(GATE_CONTAINER);
    let container = pod.pointer("/spec/initContainers")?.as_array()?.iter().find(is_gate)?;
    let mut arguments = texts(container.get("args"));
    arguments.next().filter(|command| *command == GATE_COMMAND)?;
    // The gate refuses longer options itself, and says why.
    Some(arguments.map(str::to_owned).collect::<Vec<_>>()).filter(|all| are_within_limit(all))
}

fn texts(list: Option<&Value>) -> impl Iterator<Item = &str> {
    list.and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str)
}

#[cfg(test)]
mod tests {
    use isthmus_mesh::model::node_pod::MAX_OPTION_BYTES;
    use serde_json::json;

    use super::*;

    fn with_arguments(arguments: &[&str]) -> Value {
        json!({"spec": {"initContainers": [{"name": "vault"}, {"name": GATE_CONTAINER, "args": arguments}]}})
    }

    #[test]
    fn a_gate_has_the_options_and_the_dns_settings_of_its_pod() {
        let mut pod = with_arguments(&["wait", "--no-dns"]);
        pod["spec"]["dnsPolicy"] = "None".into();
        pod["spec"]["dnsConfig"] = json!({"nameservers": ["10.0.0.2"]});
        let nameservers = vec![[10, 0, 0, 2].into()];
        let gate = Gate { options: vec!["--no-dns".into()], dns_policy: DnsPolicy::None, nameservers };
        let expected = PodNetwork { uid: "0a".into(), has_sidecar_gate: true, gate, ..PodNetwork::default() };
        assert_eq!(PodNetwork::parse(Some("0a"), &pod), Some(expected));
    }

    #[test]
    fn a_pod_on_the_hosts_network_or_with_other_arguments_or_too_many_has_no_gate_of_a_sidecar() {
        let mut on_host = with_arguments(&["wait"]);
        on_host["spec"]["hostNetwork"] = true.into();
        assert_eq!(PodNetwork::parse(Some("0a"), &on_host), None);
        let too_long = with_arguments(&["wait", &"1".repeat(MAX_OPTION_BYTES)]);
        for pod in [with_arguments(&["capture"]), with_arguments(&["wait", "--ambient"]), too_long, json!({})] {
            assert!(!PodNetwork::parse(Some("0a"), &pod).unwrap().has_sidecar_gate);
        }
    }
}
