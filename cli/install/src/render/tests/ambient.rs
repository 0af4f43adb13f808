//! Tests of ambient mode and the node proxy.

use super::*;

const PROXY_FILE: &str = "node-proxy.yaml";

fn file(settings: &[&str], name: &str) -> Value {
    serde_saphyr::from_str(document(&render(settings), "ConfigMap", "isthmus")["data"][name].as_str().unwrap()).unwrap()
}

#[test]
fn control_gets_the_values_whenever_the_agent_runs_and_only_then() {
    let ambient = |settings: &[&str]| file(settings, "mesh.yaml")["injection"]["ambient"].clone();
    assert_eq!(ambient(&["ambient.startupGate=false"]), Value::Null);
    assert_eq!(ambient(&["node.enabled=true"])["enabled"], false);
    let changed = ambient(&["ambient.enabled=true", "node.enabled=false", "ambient.excludedRuntimeClasses="]);
    let expected = json!({ "enabled": true, "startupGate": true, "istioLabels": true, "excludedRuntimeClasses": [] });
    assert_eq!(changed, expected);
}

#[test]
fn control_reads_the_values_without_any_webhook() {
    let settings =
        ["ambient.enabled=true", "ambient.startupGate=false", "injection.enabled=false", "validation.enabled=false"];
    assert_eq!(file(&settings, "control.yaml")["injection"], "/etc/isthmus/mesh.yaml");
    assert_eq!(file(&settings[2..], "control.yaml")["injection"], Value::Null);
}

#[test]
fn agent_and_proxy_meet_at_a_socket_that_both_mount() {
    let settings = ["ambient.enabled=true", "log=debug"];
    let proxy = file(&settings, PROXY_FILE);
    assert_eq!(proxy["common"]["name"], "proxy.${POD_NAME}");
    assert_eq!(proxy["common"]["log"], "debug");
    assert_eq!(file(&settings, "node.yaml")["ambient"]["proxy_socket"], proxy["agent_socket"]);
    let (directory, _) = proxy["agent_socket"].as_str().unwrap().rsplit_once('/').unwrap();
    let daemon_set = document(&render(&settings), "DaemonSet", DAEMON_SET);
    for container in daemon_set["spec"]["template"]["spec"]["containers"].as_array().unwrap() {
        let mount = container["volumeMounts"].as_array().unwrap().iter().find(|one| one["mountPath"] == directory);
        assert_eq!(mount.unwrap()["name"], "agent-socket");
    }
}

#[test]
fn each_container_gets_its_own_resources() {
    let settings = ["ambient.enabled=true", "ambient.resources.limits.memory=3Gi", "node.resources.limits.memory=1Gi"];
    let daemon_set = document(&render(&settings), "DaemonSet", DAEMON_SET);
    let containers = daemon_set["spec"]["template"]["spec"]["containers"].as_array().unwrap();
    let limits = containers.iter().map(|container| text_at(container, "/resources/limits/memory"));
    assert_eq!(Vec::from_iter(limits), ["1Gi", "3Gi"]);
}
