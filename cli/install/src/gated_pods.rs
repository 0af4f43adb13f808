//! Names the pods that depend on the node agent when it is removed. Their first init container, the gate, runs again
//! whenever their sandbox is made again, and ends only when an agent has captured the pod.

use std::collections::BTreeMap;

use isthmus_access::json::{list_at, text_at};
use isthmus_inject::names::WAIT_CONTAINER;
use isthmus_kubernetes::kubectl::{dynamic::DynamicClient, reference::ObjectKind};
use serde_json::Value;

use super::progress::Progress;

/// Why pods with a gate need a restart.
const DANGER: &str = "without the node agent they wait after a reboot of their node, for a minute if they are ambient and \
                      otherwise forever";

/// Returns the pods with a gate among any objects: one text for each namespace, with the reason and the remedy.
pub fn describe(objects: &[Value]) -> Vec<(String, String)> {
    let mut by_namespace = BTreeMap::<&str, Vec<&str>>::new();
    for pod in objects.iter().filter(|object| needs_agent(object)) {
        by_namespace.entry(text_at(pod, "/metadata/namespace")).or_default().push(text_at(pod, "/metadata/name"));
    }
    let describe_namespace = |(namespace, names): (&str, Vec<&str>)| {
        let reason = format!(
            "they have the init container {WAIT_CONTAINER}, so {DANGER}; restart them, such as with `kubectl -n \
             {namespace} rollout restart deployment,statefulset,daemonset`, and create pods without an owner again"
        );
        (format!("pods {} in {namespace}", names.join(", ")), reason)
    };
    by_namespace.into_iter().map(describe_namespace).collect()
}

/// Prints a warning for the pods with a gate, after the agent has been removed.
pub async fn warn(client: &DynamicClient, progress: &Progress) {
    // No label marks an ambient pod with a gate, so all pods are listed.
    let gated = match client.list(&ObjectKind::new("v1", "Pod"), None, "").await {
        Ok(pods) => describe(&pods),
        // The upgrade itself has worked, and needs no permission to list the pods of all namespaces.
        Err(error) => {
            let remedy = format!("restart the pods with the init container {WAIT_CONTAINER}, because {DANGER}");
            return progress.step("warning", format_args!("{remedy}; they are not listed: {error}"));
        }
    };
    for (pods, reason) in &gated {
        progress.step("warning", format_args!("{pods}: {reason}"));
    }
    if !gated.is_empty() {
        progress.step("note", "first remove the annotation isthmus.dev/capture: node from workloads that have it");
    }
}

/// Returns true for a pod with a gate that may run again.
fn needs_agent(object: &Value) -> bool {
    let is_gate = |container: &Value| text_at(container, "/name") == WAIT_CONTAINER;
    let has_ended = ["Succeeded", "Failed"].contains(&text_at(object, "/status/phase"));
    text_at(object, "/kind") == "Pod" && !has_ended && list_at(object, "/spec/initContainers").iter().any(is_gate)
}

#[cfg(test)]
mod tests {
    use isthmus_inject::names::CAPTURE_CONTAINER;
    use serde_json::json;

    use super::*;

    fn pod(namespace: &str, name: &str, container: &str, phase: &str) -> Value {
        json!({
            "kind": "Pod", "metadata": { "namespace": namespace, "name": name },
            "spec": { "initContainers": [{ "name": container }] }, "status": { "phase": phase },
        })
    }

    #[test]
    fn pods_with_a_gate_are_named_unless_they_have_ended() {
        let gated = describe(&[
            pod("shop", "a", WAIT_CONTAINER, "Running"),
            pod("shop", "b", WAIT_CONTAINER, "Pending"),
            pod("shop", "c", WAIT_CONTAINER, "Succeeded"),
            pod("shop", "d", CAPTURE_CONTAINER, "Running"),
            pod("tools", "e", WAIT_CONTAINER, "Running"),
        ]);
        assert_eq!(
            Vec::from_iter(gated.iter().map(|(pods, _)| pods.as_str())),
            ["pods a, b in shop", "pods e in tools"]
        );
        assert!(gated[0].1.contains("kubectl -n shop rollout restart"), "{gated:?}");
    }
}
