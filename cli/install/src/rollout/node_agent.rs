//! Pure: checks that the DaemonSet of the node agent is rolled out.
//!
//! The agent tolerates all taints, so it also has pods on nodes that are not ready. Those pods neither start nor end until
//! their node is back, so nothing waits for them.

use std::collections::BTreeSet;

use isthmus_access::json::{list_at, number_at, text_at};
use isthmus_mesh::name::SYSTEM_NAMESPACE;
use isthmus_output::list::join_some;
use serde_json::Value;

use super::SystemObjects;

/// The name of the DaemonSet.
pub const DAEMON_SET: &str = "isthmus-node";
/// The label that tells from which template a pod was made.
const REVISION: &str = "/metadata/labels/controller-revision-hash";
/// The label of a pod that counts the changes of the DaemonSet's template.
const POD_GENERATION: &str = "/metadata/labels/pod-template-generation";
/// The DaemonSet's current value of that count.
const TEMPLATE_GENERATION: &str = "/metadata/annotations/deprecated.daemonset.template.generation";
/// The label that names a pod's component.
const COMPONENT: &str = "/metadata/labels/app.kubernetes.io~1component";
/// The most nodes that a message names.
const MAX_NAMES: usize = 5;

/// Returns true for a pod of the node agent, also for a retiring one.
pub fn is_agent(pod: &Value) -> bool {
    text_at(pod, COMPONENT) == "node" || is_retiring(pod)
}

/// Returns true for a replaced pod that control has taken out of the DaemonSet. It runs until its last connection ends.
pub fn is_retiring(pod: &Value) -> bool {
    text_at(pod, COMPONENT) == "node-retiring"
}

/// Returns true for a pod of the node agent whose node is not ready.
pub fn is_on_unready_node(pod: &Value, system: &SystemObjects) -> bool {
    is_agent(pod) && system.unready_nodes.contains(node_of(pod))
}

/// Returns the names of the nodes that are not ready.
pub fn unready_nodes(nodes: &[Value]) -> BTreeSet<String> {
    let unready = nodes.iter().filter(|node| !is_ready(node));
    unready.map(|node| text_at(node, "/metadata/name").to_owned()).collect()
}

/// Returns what is missing until each ready node has a ready agent of the current template.
pub(super) fn shortfall(daemon_set: &Value, system: &SystemObjects) -> Option<String> {
    let desired = number_at(daemon_set, "/status/desiredNumberScheduled");
    let updated = number_at(daemon_set, "/status/updatedNumberScheduled");
    let ready = number_at(daemon_set, "/status/numberReady");
    if updated >= desired && ready >= desired {
        return None;
    }
    if !system.pods.iter().any(is_agent) {
        return Some(format!(
            "none of its {desired} pods exists yet (if Pod Security or a quota refuses them, see `kubectl -n \
             {SYSTEM_NAMESPACE} describe daemonset {DAEMON_SET}`)"
        ));
    }
    let skipped = skipped_nodes(system).len() as u64;
    let awaited = desired.saturating_sub(skipped);
    // The status counts the oldest pod of each node. That is the replaced one, until control takes it out of the DaemonSet.
    if awaited > 0 && count_nodes_of_template(daemon_set, system) >= awaited {
        return None;
    }
    let full = Vec::from_iter(system.pods.iter().filter(|pod| is_agent(pod) && lacks_room(pod)).map(node_of));
    if !full.is_empty() {
        return Some(format!(
            "the new agent evicts no pod, and waits for room on {} (delete or move a pod there, or allow evictions with \
             node.priorityClassName=system-node-critical)",
            join_some(&full)
        ));
    }
    if updated < awaited {
        return Some(format!("{updated} of {awaited} nodes have an updated agent"));
    }
    // The status counts agents on nodes that are not ready too, so only the pods tell whether the other nodes are done.
    let done = if skipped == 0 { ready } else { count_done_nodes(system) };
    (done < awaited).then(|| format!("{done} of {awaited} nodes have a ready agent"))
}

/// Returns true if the scheduler finds the node of a pod full.
fn lacks_room(pod: &Value) -> bool {
    let mut messages = list_at(pod, "/status/conditions").iter().map(|condition| text_at(condition, "/message"));
    messages.any(|message| message.contains("Insufficient ") || message.contains("Too many pods"))
}

/// Returns which nodes have no working agent although the DaemonSet counts as rolled out.
pub(super) fn caveat(daemon_set: &Value, system: &SystemObjects) -> Option<String> {
    if number_at(daemon_set, "/status/desiredNumberScheduled") == 0 {
        return Some("it runs on no node; see node.nodeSelector, node.affinity and node.tolerations".to_owned());
    }
    let skipped = skipped_nodes(system);
    if skipped.is_empty() {
        return None;
    }
    let names = Vec::from_iter(skipped.iter().copied().take(MAX_NAMES)).join(", ");
    let more = skipped.len().saturating_sub(MAX_NAMES);
    let more = if more == 0 { String::new() } else { format!(" and {more} more") };
    Some(format!("nodes that are not ready get their agent when they are back: {names}{more}"))
}

/// Returns the nodes that are not ready and have a pod of the agent.
fn skipped_nodes(system: &SystemObjects) -> BTreeSet<&str> {
    system.pods.iter().filter(|pod| is_on_unready_node(pod, system) && !is_retiring(pod)).map(node_of).collect()
}

/// Counts the ready nodes whose ready agent was made since the last change of the template. After a rollback, older pods
/// may have the current template too.
fn count_nodes_of_template(daemon_set: &Value, system: &SystemObjects) -> u64 {
    let Some(generation) = daemon_set.pointer(TEMPLATE_GENERATION) else { return 0 };
    let current = system.pods.iter().filter(|pod| is_agent(pod) && pod.pointer(POD_GENERATION) == Some(generation));
    let staying = current.filter(|pod| pod.pointer("/metadata/deletionTimestamp").is_none());
    let done = staying.filter(|pod| is_ready(pod) && !is_on_unready_node(pod, system));
    BTreeSet::from_iter(done.map(node_of)).len() as u64
}

/// Counts the ready nodes that have a ready agent of the current template.
fn count_done_nodes(system: &SystemObjects) -> u64 {
    let agents = system.pods.iter().filter(|pod| is_agent(pod) && pod.pointer("/metadata/deletionTimestamp").is_none());
    // The DaemonSet does not name its revision. Its newest pod has it, because an unready agent is replaced at once.
    let newest = agents.clone().max_by_key(|pod| text_at(pod, "/metadata/creationTimestamp"));
    let revision = newest.map(|pod| text_at(pod, REVISION));
    let current = agents.filter(|pod| Some(text_at(pod, REVISION)) == revision);
    let done = current.filter(|pod| is_ready(pod) && !is_on_unready_node(pod, system));
    BTreeSet::from_iter(done.map(node_of)).len() as u64
}

/// Returns the node of a DaemonSet's pod. Until the pod is scheduled, only its affinity names the node.
fn node_of(pod: &Value) -> &str {
    const TARGET: &str = "/spec/affinity/nodeAffinity/requiredDuringSchedulingIgnoredDuringExecution/nodeSelectorTerms/0\
                          /matchFields/0/values/0";
    match text_at(pod, "/spec/nodeName") {
        "" => text_at(pod, TARGET),
        name => name,
    }
}

/// Returns true if a pod or a node is ready.
fn is_ready(object: &Value) -> bool {
    let mut conditions = list_at(object, "/status/conditions").iter();
    conditions.any(|condition| text_at(condition, "/type") == "Ready" && text_at(condition, "/status") == "True")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::rollout;

    /// Returns the DaemonSet of a cluster with two nodes.
    fn daemon_set(updated: u64, ready: u64) -> Value {
        json!({
            "kind": "DaemonSet",
            "metadata": { "name": DAEMON_SET, "generation": 2, "labels": { "app.kubernetes.io/component": "node" } },
            "status": {
                "observedGeneration": 2, "desiredNumberScheduled": 2, "updatedNumberScheduled": updated,
                "numberReady": ready,
            },
        })
    }

    fn agent(node: &str, revision: u8, ready: &str) -> Value {
        json!({
            "metadata": {
                "name": format!("agent-{node}"), "creationTimestamp": format!("2026-01-0{revision}T00:00:00Z"),
                "labels": { "app.kubernetes.io/component": "node", "controller-revision-hash": revision.to_string() },
            },
            "spec": { "nodeName": node },
            "status": { "conditions": [{ "type": "Ready", "status": ready }] },
        })
    }

    /// Returns the pods in a cluster whose node `down` is not ready.
    fn system(pods: &[Value]) -> SystemObjects {
        let node = |name: &str, ready: &str| json!({ "metadata": { "name": name }, "status": { "conditions": [{ "type": "Ready", "status": ready }] } });
        let nodes = [node("a", "True"), node("b", "True"), node("down", "Unknown")];
        SystemObjects { pods: pods.to_vec(), unready_nodes: unready_nodes(&nodes), ..SystemObjects::default() }
    }

    #[test]
    fn a_full_node_is_named() {
        let mut pending = agent("b", 2, "False");
        pending["status"]["conditions"][0]["message"] = json!("0/2 nodes are available: 1 Insufficient cpu.");
        let reason = shortfall(&daemon_set(1, 2), &system(&[agent("b", 1, "True"), pending])).unwrap();
        assert!(reason.contains("waits for room on b "), "{reason}");
    }

    #[test]
    fn it_is_rolled_out_once_each_node_has_a_new_and_ready_agent() {
        let system = system(&[agent("a", 2, "True"), agent("b", 2, "False")]);
        let reason = |updated: u64, ready: u64| rollout::unready_reason(&daemon_set(updated, ready), &system);
        assert!(reason(1, 2).unwrap().starts_with("1 of 2 nodes have an updated agent"));
        assert_eq!(reason(2, 1).unwrap(), "1 of 2 nodes have a ready agent: agent-b has not started yet");
        assert_eq!(reason(2, 2), None);
        assert_eq!(rollout::caveat(&daemon_set(2, 2), &system), None);
    }

    #[test]
    fn a_replaced_pod_that_still_has_connections_is_not_waited_for() {
        let mut replaced = agent("a", 1, "True");
        replaced["metadata"]["deletionTimestamp"] = json!("2026-01-03T00:00:00Z");
        let new = |node: &str, ready: &str| {
            let mut pod = agent(node, 2, ready);
            pod["metadata"]["labels"]["pod-template-generation"] = json!("2");
            pod
        };
        let mut daemon_set = daemon_set(1, 1);
        daemon_set["metadata"]["annotations"] = json!({ "deprecated.daemonset.template.generation": "2" });
        let reason = |pods: &[Value]| rollout::unready_reason(&daemon_set, &system(pods));
        assert_eq!(reason(&[replaced.clone(), new("a", "True"), new("b", "True")]), None);
        assert!(reason(&[replaced, new("a", "False"), new("b", "True")]).is_some());
    }

    #[test]
    fn a_node_that_is_not_ready_is_named_and_not_waited_for() {
        let system = system(&[agent("a", 2, "True"), agent("down", 1, "False"), agent("down", 2, "False")]);
        assert_eq!(rollout::unready_reason(&daemon_set(1, 1), &system), None);
        assert!(rollout::caveat(&daemon_set(1, 1), &system).unwrap().ends_with("when they are back: down"));
    }

    #[test]
    fn the_agent_of_a_node_that_is_not_ready_does_not_count_for_another_node() {
        let reason = |pods: &[Value]| rollout::unready_reason(&daemon_set(1, 1), &system(pods)).unwrap();
        assert_eq!(reason(&[agent("a", 1, "True"), agent("down", 2, "False")]), "0 of 1 nodes have a ready agent");
        assert!(reason(&[agent("a", 2, "False"), agent("down", 2, "True")]).starts_with("0 of 1 nodes"));
    }

    #[test]
    fn a_pod_that_is_not_scheduled_belongs_to_the_node_of_its_affinity() {
        let terms =
            json!({ "nodeSelectorTerms": [{ "matchFields": [{ "key": "metadata.name", "values": ["down"] }] }] });
        let affinity = json!({ "nodeAffinity": { "requiredDuringSchedulingIgnoredDuringExecution": terms } });
        assert_eq!(node_of(&json!({ "spec": { "affinity": affinity } })), "down");
    }

    #[test]
    fn a_daemon_set_without_pods_says_where_to_look() {
        let mut daemon_set = daemon_set(0, 0);
        assert!(rollout::unready_reason(&daemon_set, &system(&[])).unwrap().contains("describe daemonset"));
        daemon_set["status"]["desiredNumberScheduled"] = json!(0);
        assert_eq!(rollout::unready_reason(&daemon_set, &system(&[])), None);
        assert!(rollout::caveat(&daemon_set, &system(&[])).unwrap().contains("node.nodeSelector"));
    }
}
