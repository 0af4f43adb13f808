//! Tells from a pod which proxy of Istio's it has, by the same marks as istiod.

use std::collections::BTreeSet;

use isthmus_inject::pod::{Pod, name};
use isthmus_mesh::model::{
    CapturedPorts,
    istio::{Membership, Proxy, TLS_MODE_LABEL, TUNNEL_LABEL},
};

/// The container of Istio's sidecars, gateways and waypoints.
const CONTAINER: &str = "istio-proxy";
/// The annotation that istio-cni gives a pod once ztunnel has its traffic.
const REDIRECTION: &str = "ambient.istio.io/redirection";
const INCLUDED_PORTS: &str = "traffic.sidecar.istio.io/includeInboundPorts";
const EXCLUDED_PORTS: &str = "traffic.sidecar.istio.io/excludeInboundPorts";

/// Returns what the marks of a pod stand for. The pods of this mesh have some of these marks too.
pub(super) fn membership(pod: Pod<'_>) -> Option<Membership> {
    Some(Membership { proxy: proxy(pod)?, workload: pod.workload().unwrap_or_default().to_owned() })
}

fn proxy(pod: Pod<'_>) -> Option<Proxy> {
    let has_label = |(name, value)| pod.label(name) == Some(value);
    if pod.is_on_host_network() {
        // Its address is that of the node, at which other programs listen too.
        None
    } else if has_label(TLS_MODE_LABEL) {
        Some(Proxy::Sidecar(captured_ports(pod)))
    } else if pod.annotation(REDIRECTION) == Some("enabled") || has_label(TUNNEL_LABEL) {
        Some(Proxy::Ztunnel)
    } else {
        pod.containers().any(|container| name(container) == CONTAINER).then_some(Proxy::Gateway)
    }
}

fn captured_ports(pod: Pod<'_>) -> CapturedPorts {
    let numbers = |list: &str| -> BTreeSet<u16> {
        list.split(',').flat_map(|port| port.trim().parse()).take(CapturedPorts::MAX_LISTED).collect()
    };
    match pod.annotation(INCLUDED_PORTS).map(str::trim) {
        None | Some("*") => CapturedPorts::AllExcept(numbers(pod.annotation(EXCLUDED_PORTS).unwrap_or_default())),
        // Istio applies the exclusions only to `*`.
        Some(included) => CapturedPorts::Only(numbers(included)),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn of(metadata: Value, spec: Value) -> Option<Proxy> {
        proxy(Pod(&json!({"metadata": metadata, "spec": spec})))
    }

    #[test]
    fn sidecars_ambient_pods_and_gateways_are_told_apart() {
        let envoy = json!({"initContainers": [{"name": "istio-proxy"}]});
        let sidecar = json!({"labels": {"security.istio.io/tlsMode": "istio", "networking.istio.io/tunnel": "http"}});
        assert_eq!(of(sidecar.clone(), envoy.clone()), Some(Proxy::Sidecar(CapturedPorts::AllExcept([].into()))));
        assert_eq!(of(sidecar, json!({"hostNetwork": true})), None);
        assert_eq!(of(json!({"annotations": {REDIRECTION: "enabled"}}), json!({})), Some(Proxy::Ztunnel));
        assert_eq!(of(json!({"annotations": {REDIRECTION: "pending"}}), json!({})), None);
        assert_eq!(of(json!({}), envoy), Some(Proxy::Gateway));
    }

    #[test]
    fn a_sidecar_has_the_ports_that_its_annotations_capture() {
        let ports = |annotations| captured_ports(Pod(&json!({"metadata": {"annotations": annotations}})));
        assert_eq!(ports(json!({EXCLUDED_PORTS: "81, 82"})), CapturedPorts::AllExcept([81, 82].into()));
        assert_eq!(ports(json!({INCLUDED_PORTS: "80", EXCLUDED_PORTS: "80"})), CapturedPorts::Only([80].into()));
        assert_eq!(ports(json!({INCLUDED_PORTS: ""})), CapturedPorts::Only([].into()));
    }
}
