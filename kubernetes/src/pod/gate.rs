//! What the node agent needs of a pod that waits for it.

use isthmus_core::model::node_pod::{DnsPolicy, GATE_COMMAND, GATE_CONTAINER, Gate, are_within_limit};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The gate of a pod.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PodGate {
    /// The UID of the pod.
    pub uid: String,
    /// The fields that decide the pod's capture rules.
    pub gate: Gate,
}

impl PodGate {
    /// Reads the `spec` of a pod. `None`: the agent must leave the pod alone.
    pub(super) fn parse(uid: Option<&str>, spec: &Value) -> Option<Self> {
        // The rules of such a pod would redirect the traffic of its whole node.
        if spec.get("hostNetwork") == Some(&Value::Bool(true)) {
            return None;
        }
        let is_gate = |container: &&Value| container.get("name").and_then(Value::as_str) == Some(GATE_CONTAINER);
        let container = spec.get("initContainers")?.as_array()?.iter().find(is_gate)?;
        let mut arguments = texts(container.get("args"));
        arguments.next().filter(|command| *command == GATE_COMMAND)?;
        // The gate refuses longer options itself, and says why.
        let options = Some(arguments.map(str::to_owned).collect::<Vec<_>>()).filter(|all| are_within_limit(all))?;
        let dns_policy = match spec.get("dnsPolicy").and_then(Value::as_str) {
            Some("Default") => DnsPolicy::Node,
            Some("None") => DnsPolicy::None,
            _ => DnsPolicy::Cluster,
        };
        let nameservers = texts(spec.pointer("/dnsConfig/nameservers")).filter_map(|text| text.parse().ok()).collect();
        Some(Self { uid: uid?.to_owned(), gate: Gate { options, dns_policy, nameservers } })
    }
}

fn texts(list: Option<&Value>) -> impl Iterator<Item = &str> {
    list.and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str)
}

#[cfg(test)]
mod tests {
    use isthmus_core::model::node_pod::MAX_OPTION_BYTES;
    use serde_json::json;

    use super::*;

    fn with_arguments(arguments: &[&str]) -> Value {
        json!({"initContainers": [{"name": "vault"}, {"name": GATE_CONTAINER, "args": arguments}]})
    }

    #[test]
    fn a_gate_has_the_options_and_the_dns_settings_of_its_pod() {
        let mut spec = with_arguments(&["wait", "--no-dns"]);
        spec["dnsPolicy"] = "None".into();
        spec["dnsConfig"] = json!({"nameservers": ["10.0.0.2"]});
        let nameservers = vec![[10, 0, 0, 2].into()];
        let gate = Gate { options: vec!["--no-dns".into()], dns_policy: DnsPolicy::None, nameservers };
        assert_eq!(PodGate::parse(Some("0a"), &spec), Some(PodGate { uid: "0a".into(), gate }));
    }

    #[test]
    fn a_pod_on_the_hosts_network_or_with_another_command_or_too_many_options_has_no_gate() {
        let mut on_host = with_arguments(&["wait"]);
        on_host["hostNetwork"] = true.into();
        let too_long = with_arguments(&["wait", &"1".repeat(MAX_OPTION_BYTES)]);
        for spec in [on_host, with_arguments(&["capture"]), too_long, json!({})] {
            assert_eq!(PodGate::parse(Some("0a"), &spec), None);
        }
    }
}
