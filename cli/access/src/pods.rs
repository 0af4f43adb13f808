//! Pure: the state, the node and the sidecar of a pod.

use isthmus_inject::status::proxy_container;
use serde_json::Value;

use crate::json::{list_at, text_at};

/// Where the DaemonSet controller names the node of a pod, which the scheduler may not have bound yet.
const INTENDED_NODE: &str = "/spec/affinity/nodeAffinity/requiredDuringSchedulingIgnoredDuringExecution\
                             /nodeSelectorTerms/0/matchFields/0/values/0";

/// Returns the node of a pod, or an empty name.
pub fn node_of(pod: &Value) -> &str {
    match text_at(pod, "/spec/nodeName") {
        "" => text_at(pod, INTENDED_NODE),
        node => node,
    }
}

/// Returns true if a pod is being deleted.
pub fn is_deleted(pod: &Value) -> bool {
    pod.pointer("/metadata/deletionTimestamp").is_some()
}

/// Returns true if a pod has terminated.
pub fn has_ended(pod: &Value) -> bool {
    ["Succeeded", "Failed"].contains(&text_at(pod, "/status/phase"))
}

/// Returns true if a pod runs and is not about to end. The phase alone stays `Running` until the kubelet has stopped the
/// pod's sidecar and removed its network.
pub fn is_active(pod: &Value) -> bool {
    let containers = list_at(pod, "/status/containerStatuses");
    let is_terminated = |container: &Value| container.pointer("/state/terminated").is_some();
    let has_finished = !containers.is_empty() && containers.iter().all(is_terminated);
    text_at(pod, "/status/phase") == "Running" && !is_deleted(pod) && !has_finished
}

/// Returns a pod's sidecar, if it has one.
pub fn sidecar(pod: &Value) -> Option<&Value> {
    let name = proxy_container(pod);
    let mut containers = list_at(pod, "/spec/initContainers").iter().chain(list_at(pod, "/spec/containers"));
    containers.find(|container| text_at(container, "/name") == name)
}

/// Returns the image of a pod's sidecar, if it has one.
pub fn sidecar_image(pod: &Value) -> Option<&str> {
    sidecar(pod).map(|container| text_at(container, "/image"))
}

/// Returns true for the pod of an ingress or an egress gateway, which is a proxy without an application.
pub fn is_edge_proxy(pod: &Value) -> bool {
    let mut variables = list_at(pod, "/spec/containers").iter().flat_map(|container| list_at(container, "/env"));
    variables.any(|variable| text_at(variable, "/name") == "ISTHMUS_INGRESS")
}
