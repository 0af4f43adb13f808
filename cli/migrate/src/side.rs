//! Says which of the two meshes serves a pod.

use std::fmt;

use isthmus_access::{
    json::{list_at, text_at},
    pods::is_edge_proxy,
};
use isthmus_inject::names::{
    DATAPLANE_MODE, INJECTED_LABEL, ISTIO_DATAPLANE_MODE, ISTIO_PROXY_CONTAINER, ISTIO_STATUS,
};
use serde_json::Value;

use super::objects::{annotation, label};

/// The annotation with which Istio's CNI plugin marks a pod that ztunnel serves.
const REDIRECTION: &str = "ambient.istio.io/redirection";

/// One of the two meshes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    Istio,
    Isthmus,
}

impl Side {
    /// Returns the mesh of a pod in the namespace with this object. `None`: it is in neither.
    pub fn of(pod: &Value, namespace: &Value) -> Option<Self> {
        // With `istioNames`, a pod of this mesh has Istio's annotation too.
        if has_own_proxy(pod) {
            return Some(Self::Isthmus);
        }
        let is_gateway = has_proxy_role(pod, "router") || has_proxy_role(pod, "waypoint");
        if is_gateway || annotation(pod, ISTIO_STATUS).is_some() || annotation(pod, REDIRECTION) == Some("enabled") {
            return Some(Self::Istio);
        }
        if is_on_host_network(pod) {
            return None;
        }
        // During a move from ambient mode, the namespace has the labels of both meshes. Only new pods have ours themselves.
        if label(pod, DATAPLANE_MODE) == Some("ambient") {
            return Some(Self::Isthmus);
        }
        let is_ambient = |key| label(pod, key).or_else(|| label(namespace, key)) == Some("ambient");
        if is_ambient(ISTIO_DATAPLANE_MODE) {
            return Some(Self::Istio);
        }
        is_ambient(DATAPLANE_MODE).then_some(Self::Isthmus)
    }
}

impl fmt::Display for Side {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Istio => "Istio",
            Self::Isthmus => "Isthmus",
        })
    }
}

/// Returns true if a proxy of this mesh runs in the pod itself, as a sidecar or as a gateway.
pub fn has_own_proxy(pod: &Value) -> bool {
    label(pod, INJECTED_LABEL).is_some() || is_edge_proxy(pod)
}

pub fn is_on_host_network(template: &Value) -> bool {
    template.pointer("/spec/hostNetwork") == Some(&Value::Bool(true))
}

/// Returns true if a pod runs `pilot-agent proxy ROLE` or its counterpart in ztunnel.
pub fn has_proxy_role(template: &Value, role: &str) -> bool {
    let is_proxy = |container: &Value| text_at(container, "/name") == ISTIO_PROXY_CONTAINER;
    list_at(template, "/spec/containers").iter().any(|it| is_proxy(it) && text_at(it, "/args/1") == role)
}
