//! Tests that containers, probes and NetworkPolicies have the ports that `docs/reference/ports.md` lists for Kubernetes.

use std::collections::BTreeSet;

use isthmus_mesh::ports;
use serde_json::Value;

use super::{added_by, all, is_workload};

const REFERENCE: &str = include_str!("../../../../docs/reference/ports.md");

/// Returns the ports of a component that other pods reach, as `number/protocol`.
fn documented(component: &str) -> BTreeSet<String> {
    let section = REFERENCE.split_once("## Access on Kubernetes").expect("the section exists").1;
    let rows = section.lines().skip_while(|line| !line.starts_with('|')).take_while(|line| line.starts_with('|'));
    let cells = rows.map(|line| line.split('|').map(str::trim).collect::<Vec<_>>());
    let of_component = cells.filter(|cells| cells[2].split(", ").any(|name| name == component) && cells[3] == "pod");
    of_component.map(|cells| cells[1].to_owned()).collect()
}

fn port_set(ports: &Value, number: &str) -> BTreeSet<String> {
    let protocol = |port: &Value| port["protocol"].as_str().unwrap_or("TCP").to_lowercase();
    let end = |port: &Value| port.get("endPort").map(|end| format!("-{end}")).unwrap_or_default();
    let text = |port: &Value| format!("{}{}/{}", port[number], end(port), protocol(port));
    ports.as_array().into_iter().flatten().map(text).collect()
}

fn workloads() -> Vec<(String, Value)> {
    let objects = [all(), added_by("clusterProxy"), added_by("node")].into_iter().flat_map(Result::unwrap);
    let workloads = objects.filter(is_workload);
    workloads.map(|object| (object.reference.name.replace("isthmus-", ""), object.document)).collect()
}

#[test]
fn containers_have_the_documented_ports() {
    let workloads = workloads();
    assert_eq!(workloads.len(), 5);
    for (component, document) in workloads {
        let container = &document["spec"]["template"]["spec"]["containers"][0];
        // A container cannot declare a range.
        let single_ports = documented(&component).into_iter().filter(|port| !port.contains('-'));
        assert_eq!(port_set(&container["ports"], "containerPort"), BTreeSet::from_iter(single_ports), "{component}");
        for probe in ["startupProbe", "livenessProbe", "readinessProbe"] {
            let port = &container[probe]["httpGet"]["port"];
            let ports = container["ports"].as_array().unwrap();
            let named = ports.iter().find(|candidate| candidate["name"] == *port).unwrap();
            assert_eq!(named["containerPort"], 15021, "{probe} of {component}");
        }
    }
}

#[test]
fn network_policies_allow_the_documented_ports() {
    let policies = added_by("networkPolicy").unwrap();
    assert_eq!(policies.len(), 5);
    for policy in policies {
        let component = policy.reference.name.replace("isthmus-", "");
        let rules = policy.document["spec"]["ingress"].as_array().unwrap().clone();
        let allowed: BTreeSet<_> = rules.iter().flat_map(|rule| port_set(&rule["ports"], "port")).collect();
        let mut expected = documented(&component);
        if component == "node" {
            expected.extend(documented("node-proxy"));
        }
        assert_eq!(allowed, expected, "{component}");
    }
}

#[test]
fn the_pod_of_a_node_proxy_declares_only_the_ports_that_prometheus_scrapes() {
    let daemon_set = added_by("ambient").unwrap().into_iter().find(is_workload).unwrap().document;
    let template = &daemon_set["spec"]["template"];
    assert_eq!(template["metadata"]["annotations"].get("prometheus.io/port"), None);
    let containers = &template["spec"]["containers"];
    for (index, metrics, health) in
        [(0, ports::METRICS, ports::HEALTH), (1, ports::NODE_PROXY_METRICS, ports::NODE_PROXY_HEALTH)]
    {
        assert_eq!(port_set(&containers[index]["ports"], "containerPort"), BTreeSet::from([format!("{metrics}/tcp")]));
        assert_eq!(containers[index]["livenessProbe"]["httpGet"]["port"], health);
    }
}
