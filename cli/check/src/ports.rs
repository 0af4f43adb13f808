//! Pure: finds pods that occupy a port of their future sidecar, or the gateways' port on a node.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_access::{
    json::full_name,
    pods::{has_ended, sidecar_image},
};
use isthmus_inject::names::SYSTEM_NAMESPACES;
use isthmus_install::cluster::PART_OF_SELECTOR;
use isthmus_mesh::ports;
use k8s_openapi::api::core::v1::ContainerPort;
use serde_json::Value;

use super::{
    finding::Finding,
    objects::{label_of, namespace_of, spec_of},
};

/// The ports of a sidecar. It cannot start if an application in its pod listens on one of them.
const SIDECAR_PORTS: [u16; 7] =
    [ports::ADMIN, ports::OUTBOUND, ports::INBOUND, ports::METRICS, ports::HEALTH, ports::DNS, ports::PROXY_METRICS];
/// The maximum number of pods that a finding names.
const MAX_LISTED: usize = 10;

/// Checks the ports that pods declare. Others are not visible in the API. `ambient` has the `namespace/name` of the ambient
/// pods, which get no sidecar.
pub fn findings(pods: &[Value], ambient: &BTreeSet<String>) -> Vec<Finding> {
    let mut findings = vec![];
    findings.extend(sidecar_conflicts(pods, ambient));
    findings.extend(gateway_conflicts(pods));
    if findings.is_empty() {
        findings.push(Finding::ok("Ports", "no pod declares a port that sidecars or gateways need"));
    }
    findings
}

fn sidecar_conflicts(pods: &[Value], ambient: &BTreeSet<String>) -> Option<Finding> {
    let mut conflicts = BTreeMap::<String, BTreeSet<u16>>::new();
    for pod in pods {
        let ports: BTreeSet<_> =
            declared_ports(pod, |port| Some(port.container_port)).filter(|port| SIDECAR_PORTS.contains(port)).collect();
        if !ports.is_empty() && may_get_sidecar(pod) && !ambient.contains(&full_name(pod)) {
            conflicts.insert(full_name(pod), ports);
        }
    }
    let describe = |(pod, ports): (&String, &BTreeSet<u16>)| format!("{pod} on {}", join_ports(ports));
    let listed: Vec<_> = conflicts.iter().take(MAX_LISTED).map(describe).collect();
    let more = conflicts.len().saturating_sub(MAX_LISTED);
    let more = if more > 0 { format!(", and {more} more") } else { String::new() };
    (!conflicts.is_empty()).then(|| {
        let message = format!("pods listen on ports that a sidecar needs: {}{more}", listed.join("; "));
        Finding::warning("Ports of sidecars", message)
            .remedy("change their ports, or exclude them from injection with the label isthmus.dev/inject: \"false\"")
    })
}

/// Finds nodes on which no gateway can run with `gateway.exposure=HostPort`.
fn gateway_conflicts(pods: &[Value]) -> Option<Finding> {
    let has_gateway_port = |pod: &&Value| {
        !is_isthmus_pod(pod) && declared_ports(pod, |port| port.host_port).any(|port| port == ports::GATEWAY)
    };
    let conflicting = pods.iter().filter(|pod| !has_ended(pod)).filter(has_gateway_port);
    let nodes: BTreeSet<_> = conflicting.map(|pod| spec_of(pod).node_name.unwrap_or_default()).collect();
    (!nodes.is_empty()).then(|| {
        let nodes = nodes.into_iter().collect::<Vec<_>>().join(", ");
        Finding::note("Ports of nodes", format!("port {} is in use on {nodes}", ports::GATEWAY)).remedy(
            "only needed with gateway.exposure=HostPort: then set another gateway.hostPort, or a gateway.nodeSelector",
        )
    })
}

/// Returns true if a pod has no sidecar yet, but could get one.
fn may_get_sidecar(pod: &Value) -> bool {
    let is_system = SYSTEM_NAMESPACES.contains(&namespace_of(pod));
    let uses_host_network = spec_of(pod).host_network == Some(true);
    !has_ended(pod) && !is_system && !uses_host_network && sidecar_image(pod).is_none()
}

fn is_isthmus_pod(pod: &Value) -> bool {
    let (label, value) = PART_OF_SELECTOR.split_once('=').unwrap_or_default();
    label_of(pod, label) == value
}

fn declared_ports(pod: &Value, number: fn(ContainerPort) -> Option<i32>) -> impl Iterator<Item = u16> {
    let spec = spec_of(pod);
    let containers = spec.init_containers.into_iter().flatten().chain(spec.containers);
    let ports = containers.flat_map(|container| container.ports).flatten();
    ports.filter_map(number).filter_map(|port| u16::try_from(port).ok())
}

fn join_ports(ports: &BTreeSet<u16>) -> String {
    ports.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::finding::Severity;

    fn findings(pods: &[Value]) -> Vec<Finding> {
        super::findings(pods, &BTreeSet::new())
    }

    fn pod(namespace: &str, ports: Value) -> Value {
        json!({ "metadata": { "name": "a", "namespace": namespace }, "spec": { "nodeName": "n1", "containers": [{ "ports": ports }] } })
    }

    #[test]
    fn pod_on_a_sidecar_port_is_reported() {
        let conflicting = pod("shop", json!([{ "containerPort": 15021 }, { "containerPort": 8080 }]));
        let found = findings(std::slice::from_ref(&conflicting));
        assert_eq!((found.len(), found[0].severity), (1, Severity::Warning));
        assert!(found[0].message.ends_with("shop/a on 15021") && found[0].remedy.is_some(), "{found:?}");
        let ambient = super::findings(std::slice::from_ref(&conflicting), &["shop/a".into()].into());
        assert_eq!(ambient[0].severity, Severity::Ok);
        let mut on_host_network = conflicting.clone();
        on_host_network["spec"]["hostNetwork"] = true.into();
        let mut injected = conflicting.clone();
        injected["spec"]["initContainers"] = json!([{ "name": "isthmus-proxy", "image": "i:1" }]);
        let mut ended = conflicting;
        ended["status"] = json!({ "phase": "Succeeded" });
        let without_conflict = [
            on_host_network,
            injected,
            ended,
            pod("kube-system", json!([{ "containerPort": 15000 }])),
            pod("shop", json!([{ "containerPort": 80 }])),
        ];
        let severities: Vec<_> = findings(&without_conflict).iter().map(|finding| finding.severity).collect();
        assert_eq!(severities, [Severity::Ok]);
    }

    #[test]
    fn taken_node_port_is_reported_unless_a_gateway_has_it() {
        let conflicting = pod("edge", json!([{ "containerPort": 443, "hostPort": 15443 }]));
        let found = findings(std::slice::from_ref(&conflicting));
        assert_eq!((found.len(), found[0].severity), (1, Severity::Note));
        assert!(found[0].message.ends_with("on n1"), "{found:?}");
        let mut gateway = conflicting;
        gateway["metadata"]["labels"] = json!({ "app.kubernetes.io/part-of": "isthmus" });
        assert_eq!(findings(&[gateway])[0].severity, Severity::Ok);
    }
}
