//! Pure: the settings of ambient mode, in `mesh.yaml` and in the pod of the node agent, which [`super::node`] has added.

use anyhow::{Context, Result};
use isthmus_access::{ambient::generation::PROXY_CONTAINER, json::text_at};
use serde_json::{Value, json};

use super::{Manifest, Setting, array_items_mut, entry_at, find_mut, merge, replace_in_config, set_at, value_of};
use crate::rollout::node_agent::DAEMON_SET;

/// The file of the node proxy in the ConfigMap.
pub(super) const PROXY_FILE: &str = "node-proxy.yaml";
/// The default of `ambient.excludedRuntimeClasses`.
const EXCLUDED_RUNTIME_CLASSES: &str = "gvisor,kata";

/// Returns `ambient.enabled`.
pub(super) fn is_enabled(settings: &[Setting]) -> bool {
    value_of(settings, "ambient.enabled") == Some("true")
}

/// Returns `ambient.startupGate`.
pub(super) fn has_startup_gate(settings: &[Setting]) -> bool {
    value_of(settings, "ambient.startupGate") != Some("false")
}

/// Returns `ambient.istioLabels`.
pub(super) fn has_istio_labels(settings: &[Setting]) -> bool {
    value_of(settings, "ambient.istioLabels") != Some("false")
}

/// Applies the settings. They have no effect while the agent is off.
pub(super) fn set(objects: &mut [Manifest], settings: &[Setting]) -> Result<()> {
    let Ok(daemon_set) = find_mut(objects, "DaemonSet", DAEMON_SET) else { return Ok(()) };
    if is_enabled(settings) {
        set_on_pod(entry_at(&mut daemon_set.document, &["spec", "template", "spec"])?, settings)?;
    }
    let excluded = value_of(settings, "ambient.excludedRuntimeClasses").unwrap_or(EXCLUDED_RUNTIME_CLASSES);
    let values = json!({
        "enabled": is_enabled(settings),
        "startupGate": has_startup_gate(settings),
        "istioLabels": has_istio_labels(settings),
        "excludedRuntimeClasses": Vec::from_iter(excluded.split_terminator(',')),
    });
    // With ambient mode off, this key makes control tell the agents that pods have to leave.
    replace_in_config(objects, "controlAddress:", &format!("ambient: {values}\n  controlAddress:"))
}

fn set_on_pod(pod: &mut Value, settings: &[Setting]) -> Result<()> {
    if let Some(seconds) = value_of(settings, "ambient.drainSeconds") {
        set_at(pod, &["terminationGracePeriodSeconds"], json!(seconds.parse::<u32>()?))?;
    }
    let proxy = array_items_mut(pod, "/containers").find(|container| text_at(container, "/name") == PROXY_CONTAINER);
    let proxy = proxy.with_context(|| format!("{DAEMON_SET} of the base manifests has no node proxy"))?;
    for setting in settings.iter().filter(|setting| setting.name() == "ambient.resources") {
        merge(entry_at(proxy, &["resources"])?, setting.to_json()?);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{release::Release, render};

    fn document(settings: &[&str], kind: &str, name: &str) -> Value {
        let settings: Vec<Setting> = settings.iter().map(|text| text.parse().unwrap()).collect();
        let mut objects = render::manifests(&Release::new("us-east", "mesh.example", None, &settings), true).unwrap();
        find_mut(&mut objects, kind, name).unwrap().document.clone()
    }

    fn file(settings: &[&str], name: &str) -> Value {
        serde_saphyr::from_str(document(settings, "ConfigMap", "isthmus")["data"][name].as_str().unwrap()).unwrap()
    }

    #[test]
    fn control_gets_the_values_whenever_the_agent_runs_and_only_then() {
        let ambient = |settings: &[&str]| file(settings, "mesh.yaml")["injection"]["ambient"].clone();
        assert_eq!(ambient(&["ambient.startupGate=false"]), Value::Null);
        assert_eq!(ambient(&["node.enabled=true"])["enabled"], false);
        let changed = ambient(&["ambient.enabled=true", "node.enabled=false", "ambient.excludedRuntimeClasses="]);
        let expected =
            json!({ "enabled": true, "startupGate": true, "istioLabels": true, "excludedRuntimeClasses": [] });
        assert_eq!(changed, expected);
    }

    #[test]
    fn control_reads_the_values_without_any_webhook() {
        let settings = [
            "ambient.enabled=true",
            "ambient.startupGate=false",
            "injection.enabled=false",
            "validation.enabled=false",
        ];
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
        let daemon_set = document(&settings, "DaemonSet", DAEMON_SET);
        for container in daemon_set["spec"]["template"]["spec"]["containers"].as_array().unwrap() {
            let mount = container["volumeMounts"].as_array().unwrap().iter().find(|one| one["mountPath"] == directory);
            assert_eq!(mount.unwrap()["name"], "agent-socket");
        }
    }

    #[test]
    fn each_container_gets_its_own_resources() {
        let settings =
            ["ambient.enabled=true", "ambient.resources.limits.memory=3Gi", "node.resources.limits.memory=1Gi"];
        let daemon_set = document(&settings, "DaemonSet", DAEMON_SET);
        let containers = daemon_set["spec"]["template"]["spec"]["containers"].as_array().unwrap();
        let limits = containers.iter().map(|container| text_at(container, "/resources/limits/memory"));
        assert_eq!(Vec::from_iter(limits), ["1Gi", "3Gi"]);
    }
}
