//! Pure: finds the node agents and the gates among the pods of a cluster, and orders the agents by how much their nodes
//! need a look.

use std::collections::BTreeMap;

use chrono::DateTime;
use isthmus_inject::names::WAIT_CONTAINER;
use isthmus_mesh::name::SYSTEM_NAMESPACE;
use serde_json::Value;

use crate::{
    json::{has_condition, list_at, text_at},
    pods::{has_ended, is_deleted, node_of},
};

/// The name of the agents' DaemonSet.
pub const DAEMON_SET: &str = "isthmus-node";
/// The agents' label `app.kubernetes.io/component`.
pub const COMPONENT: &str = "node";
/// The value that control gives that label when an upgrade has replaced the pod.
pub const RETIRING_COMPONENT: &str = "node-retiring";
/// The most agents of a cluster that a command asks. Each request goes through the API server.
pub const MAX_AGENTS: usize = 20;

/// The state of a pod's init container `isthmus-wait`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Gate {
    /// It has run since this time, in Unix seconds.
    Waiting {
        /// The start of the container.
        since: i64,
    },
    /// The agent has captured the pod.
    Passed,
}

/// How much a node needs a look. The most urgent is the least.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Urgency {
    /// A gate has waited since this time, in Unix seconds.
    Waiting {
        /// The start of the gate.
        since: i64,
    },
    /// The node's agent is not ready.
    AgentNotReady,
    /// A pod with a gate is not ready.
    PodNotReady,
    /// It has pods with a gate, and all are ready.
    InUse,
    /// It has no pod with a gate.
    Unused,
}

/// The urgency of the nodes that have pods with a gate.
pub struct Urgencies<'a>(BTreeMap<&'a str, Urgency>);

impl<'a> Urgencies<'a> {
    /// Rates the nodes of these pods.
    pub fn new(pods: &'a [Value]) -> Self {
        let mut nodes = BTreeMap::new();
        for pod in pods {
            let urgency = match gate(pod) {
                None => continue,
                Some(Gate::Waiting { since }) => Urgency::Waiting { since },
                Some(Gate::Passed) if has_condition(pod, "Ready") => Urgency::InUse,
                Some(Gate::Passed) => Urgency::PodNotReady,
            };
            let known = nodes.entry(node_of(pod)).or_insert(urgency);
            *known = urgency.min(*known);
        }
        Self(nodes)
    }

    /// Returns the urgency of an agent and its node.
    pub fn of(&self, agent: &Value) -> Urgency {
        let of_pods = self.0.get(node_of(agent)).copied().unwrap_or(Urgency::Unused);
        if is_serving(agent) { of_pods } else { of_pods.min(Urgency::AgentNotReady) }
    }
}

/// Returns true for the pod of a node agent, of any generation.
pub fn is_agent(pod: &Value) -> bool {
    text_at(pod, "/metadata/namespace") == SYSTEM_NAMESPACE
        && text_at(pod, "/metadata/labels/app.kubernetes.io~1name") == "isthmus"
        && [COMPONENT, RETIRING_COMPONENT].contains(&text_at(pod, "/metadata/labels/app.kubernetes.io~1component"))
}

/// Returns true if an agent is ready. One that is being deleted may still show as ready, but has stopped, or is being replaced.
pub fn is_serving(agent: &Value) -> bool {
    has_condition(agent, "Ready") && !is_deleted(agent)
}

/// Returns true if a pod relies on the node agent.
pub fn has_gate(pod: &Value) -> bool {
    list_at(pod, "/spec/initContainers").iter().any(|container| text_at(container, "/name") == WAIT_CONTAINER)
}

/// Returns the state of a pod's gate. `None` if there is none, if it does not start, or if the pod needs no agent any more.
pub fn gate(pod: &Value) -> Option<Gate> {
    if has_ended(pod) || is_deleted(pod) {
        return None;
    }
    let statuses = list_at(pod, "/status/initContainerStatuses");
    let status = statuses.iter().find(|status| text_at(status, "/name") == WAIT_CONTAINER)?;
    if status.pointer("/state/terminated/exitCode").and_then(Value::as_i64) == Some(0) {
        return Some(Gate::Passed);
    }
    // The gate runs again in each new sandbox, so the age of the pod says nothing.
    let started = DateTime::parse_from_rfc3339(text_at(status, "/state/running/startedAt")).ok()?;
    Some(Gate::Waiting { since: started.timestamp() })
}

/// Returns the agent of each node. During an upgrade a node has two, of which the newest that is ready counts.
pub fn agents_by_node(pods: &[Value]) -> BTreeMap<&str, &Value> {
    let mut agents: Vec<_> = pods.iter().filter(|pod| is_agent(pod)).collect();
    agents.sort_by_cached_key(|agent| (is_serving(agent), text_at(agent, "/metadata/creationTimestamp").to_owned()));
    let mut by_node = BTreeMap::new();
    for agent in agents {
        by_node.insert(node_of(agent), agent);
    }
    by_node
}

/// Returns at most [`MAX_AGENTS`] ready agents, the most urgent first.
pub fn agents_to_ask(pods: &[Value]) -> Vec<&Value> {
    let urgencies = Urgencies::new(pods);
    let mut agents: Vec<_> = agents_by_node(pods).into_values().filter(|agent| is_serving(agent)).collect();
    agents.sort_by_cached_key(|agent| urgencies.of(agent));
    agents.truncate(MAX_AGENTS);
    agents
}
