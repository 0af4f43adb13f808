//! Pure: what one rule of a NetworkPolicy admits. Source: Kubernetes API reference, "NetworkPolicy".

use ipnet::IpNet;
use isthmus_access::json::{list_at, text_at};
use isthmus_mesh::ports;
use serde_json::Value;

use super::workload::{Workload, Workloads, is_tcp};
use crate::selector::matches;

/// The port of DNS, which rules open for TCP too.
pub const DNS_PORT: u16 = 53;

/// Whether connections arrive at the pods of a policy or leave them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    Ingress,
    Egress,
}

impl Direction {
    /// Returns its name in `policyTypes`.
    pub fn policy_type(self) -> &'static str {
        if self == Self::Ingress { "Ingress" } else { "Egress" }
    }

    /// Returns the field of a policy with the rules.
    pub fn rules_field(self) -> &'static str {
        if self == Self::Ingress { "ingress" } else { "egress" }
    }

    /// Returns the field of a rule with the peers.
    pub fn peers_field(self) -> &'static str {
        if self == Self::Ingress { "from" } else { "to" }
    }

    /// Returns true if the pods of a policy have no connections in this direction but those that a rule admits.
    pub fn is_isolated_by(self, policy: &Value) -> bool {
        list_at(policy, "/spec/policyTypes").iter().any(|name| name == self.policy_type())
    }
}

/// A rule of a policy.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Rule<'a> {
    pub policy: &'a Value,
    pub direction: Direction,
    /// The other ends that it admits; all if it is empty.
    pub peers: &'a [Value],
    /// The ports that it admits; all if it is empty.
    pub ports: &'a [Value],
    namespace: &'a str,
}

impl<'a> Rule<'a> {
    /// Returns the rules of a policy for one direction.
    pub fn all_of(policy: &'a Value, direction: Direction) -> impl Iterator<Item = Self> {
        list_at(policy, &format!("/spec/{}", direction.rules_field())).iter().map(move |rule| Self {
            policy,
            direction,
            peers: list_at(rule, &format!("/{}", direction.peers_field())),
            ports: list_at(rule, "/ports"),
            namespace: text_at(policy, "/metadata/namespace"),
        })
    }

    /// Returns true if it admits a TCP port of the workload that is called.
    pub fn has_port(&self, port: u16, target: &Workload<'_>) -> bool {
        self.has_port_number(port.into(), target)
    }

    fn has_port_number(&self, number: u64, target: &Workload<'_>) -> bool {
        let covers = |entry: &Value| match entry.get("port") {
            None => true,
            Some(Value::String(name)) => target.ports.contains(&(name.as_str(), number)),
            Some(first) => {
                let last = entry.get("endPort").unwrap_or(first);
                (first.as_u64()..=last.as_u64()).contains(&Some(number))
            }
        };
        self.ports.is_empty() || self.ports.iter().filter(|entry| is_tcp(entry)).any(covers)
    }

    /// Returns true if it admits a TCP port that is neither one of the sidecar's own nor that of DNS.
    pub fn has_application_port(&self) -> bool {
        let is_other = |entry: &Value| {
            let port = entry.get("port").unwrap_or(&Value::Null);
            ports::SIDECAR.iter().chain(&[DNS_PORT]).any(|other| port == other) || port == "isthmus-metrics"
        };
        self.ports.is_empty() || self.ports.iter().any(|entry| is_tcp(entry) && !is_other(entry))
    }

    /// Returns true if an egress rule is meant for a port that one of its peers serves.
    pub fn leads_to(&self, target: &Workload<'_>) -> bool {
        if self.has_port(ports::INBOUND, target) {
            return true;
        }
        if target.ports.is_empty() {
            // A rule for any address, such as port 443 of the internet, is not taken to mean a pod whose ports are unknown.
            return self.has_application_port() && self.peers.iter().any(|peer| peer.get("ipBlock").is_none());
        }
        target.ports.iter().any(|(_, number)| self.has_port_number(*number, target))
    }

    /// Returns true if it may admit queries to the cluster's DNS, whose place and port depend on the distribution.
    pub fn may_admit_dns(&self) -> bool {
        if !self.ports.is_empty() {
            return self.ports.iter().any(|entry| text_at(entry, "/protocol") == "UDP");
        }
        self.peers.is_empty() || self.peers.iter().any(|peer| !is_local(peer))
    }

    /// Returns true if it admits a workload as the other end.
    pub fn has_peer(&self, workload: &Workload<'_>) -> bool {
        let is_peer = |peer: &Value| match peer.get("ipBlock") {
            Some(block) => block_contains(block, workload),
            None => {
                !workload.is_on_host_network
                    && self.selects_namespace(peer, workload)
                    && peer.get("podSelector").is_none_or(|selector| matches(selector, &workload.labels))
            }
        };
        self.peers.is_empty() || self.peers.iter().any(is_peer)
    }

    /// Returns true if one of the workloads that it admits as the other end meets a condition.
    pub fn any_peer(&self, workloads: &Workloads<'_>, condition: impl Fn(&Workload<'_>) -> bool) -> bool {
        // Whole namespaces are passed over first, so that the time does not grow with the square of the workloads.
        let may_have_peers = |first: &Workload<'_>| {
            let may_select = |peer: &Value| peer.get("ipBlock").is_some() || self.selects_namespace(peer, first);
            self.peers.is_empty() || self.peers.iter().any(may_select)
        };
        let is_wanted = |workload: &Workload<'_>| self.has_peer(workload) && condition(workload);
        if !self.peers.is_empty() && self.peers.iter().all(is_local) {
            return workloads.of_namespace(self.namespace).iter().any(is_wanted);
        }
        workloads.proxies.values().filter(|all| all.first().is_some_and(may_have_peers)).flatten().any(is_wanted)
    }

    fn selects_namespace(&self, peer: &Value, workload: &Workload<'_>) -> bool {
        match peer.get("namespaceSelector") {
            Some(selector) => matches(selector, &workload.namespace_labels),
            None => workload.namespace == self.namespace,
        }
    }
}

/// Returns true if a peer selects only pods of the policy's own namespace.
fn is_local(peer: &Value) -> bool {
    peer.get("namespaceSelector").is_none() && peer.get("ipBlock").is_none()
}

fn block_contains(block: &Value, workload: &Workload<'_>) -> bool {
    let network = |cidr: &Value| cidr.as_str()?.parse::<IpNet>().ok();
    let Some(whole) = block.get("cidr").and_then(network) else { return false };
    let mut excepted = list_at(block, "/except").iter().filter_map(network);
    match workload.address {
        Some(address) => whole.contains(&address) && !excepted.any(|part| part.contains(&address)),
        None => whole.prefix_len() == 0 && excepted.next().is_none(),
    }
}
