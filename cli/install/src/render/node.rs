//! Pure: the node agent and its CNI plugin, which are installed on request.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::{Manifest, Setting, ambient, find_mut, platform, replace_in_config, roles, set_at, value_of};
use crate::{manifests, rollout::node_agent::DAEMON_SET};

/// The default of `cni.binDir`.
const BIN_DIR: &str = "/opt/cni/bin";
/// The default of `cni.confDir`.
const CONF_DIR: &str = "/etc/cni/net.d";
/// The agent sees each directory of the node at this path followed by its own.
const HOST_ROOT: &str = "/host";

/// Adds the agent if it or ambient mode is enabled. It comes before the other settings, so that those of all components
/// apply to it too.
///
/// # Errors
/// If a setting needs the agent while it is off.
pub(super) fn add(objects: &mut Vec<Manifest>, settings: &[Setting]) -> Result<()> {
    let value = |key: &str| value_of(settings, key);
    let is_ambient = ambient::is_enabled(settings);
    let captures_all_pods = value("injection.capture") == Some("node");
    let has_plugin = value("cni.enabled") == Some("true");
    if value("node.enabled") != Some("true") && !is_ambient {
        ensure!(
            !captures_all_pods,
            "injection.capture=node needs the node agent, without which pods would never start; set \
             node.enabled=true, or injection.capture=initContainer"
        );
        ensure!(
            !has_plugin,
            "cni.enabled needs the node agent, which installs the plugin; set node.enabled=true, or cni.enabled=false"
        );
        return Ok(());
    }
    platform::allow_privileged_pods(objects)?;
    objects.extend(if is_ambient { manifests::ambient()? } else { manifests::node_agent()? });
    objects.sort_by_key(|object| manifests::apply_order(&object.reference.kind.kind));
    let mut file = manifests::node_configuration("node.yaml", is_ambient)?;
    if is_ambient {
        let proxy_file = manifests::node_configuration(ambient::PROXY_FILE, true)?;
        set_at(
            &mut find_mut(objects, "ConfigMap", "isthmus")?.document,
            &["data", ambient::PROXY_FILE],
            json!(proxy_file),
        )?;
    }
    if has_plugin {
        let bin_dir = value("cni.binDir").unwrap_or(BIN_DIR);
        let conf_dir = value("cni.confDir").unwrap_or(CONF_DIR);
        ensure!(
            bin_dir != conf_dir,
            "cni.binDir and cni.confDir are the same directory; set the first to that of the plugins, and the second \
             to that of their configuration"
        );
        let daemon_set = &mut find_mut(objects, "DaemonSet", DAEMON_SET)?.document;
        // These two are not created: a plugin in a directory that the runtime does not search would fail every new pod.
        mount_host_directory(daemon_set, "cni-bin", bin_dir)?;
        mount_host_directory(daemon_set, "cni-conf", conf_dir)?;
        file.push_str(&format!("cni: {{bin_dir: {bin_dir}, conf_dir: {conf_dir}}}\n"));
    }
    set_at(&mut find_mut(objects, "ConfigMap", "isthmus")?.document, &["data", "node.yaml"], json!(file))?;
    if captures_all_pods {
        // `mesh.yaml` lacks the line while it has its default, because control of an older release refuses it.
        replace_in_config(objects, "controlAddress:", "capture: node\n  controlAddress:")?;
    }
    Ok(())
}

/// Changes its pods. As in the chart, a setting has no effect while it is not enabled.
pub(super) fn set(objects: &mut Vec<Manifest>, field: &str, setting: &Setting) -> Result<()> {
    if field == "enabled" || !objects.iter().any(|object| object.matches("DaemonSet", DAEMON_SET)) {
        return Ok(());
    }
    roles::set(objects, "node", field, setting)
}

fn mount_host_directory(daemon_set: &mut Value, name: &str, path: &str) -> Result<()> {
    let volume = json!({ "name": name, "hostPath": { "path": path, "type": "Directory" } });
    append(daemon_set, "/spec/template/spec/volumes", volume)?;
    let mount = json!({ "name": name, "mountPath": format!("{HOST_ROOT}{path}") });
    append(daemon_set, "/spec/template/spec/containers/0/volumeMounts", mount)
}

fn append(daemon_set: &mut Value, pointer: &str, item: Value) -> Result<()> {
    let list = daemon_set.pointer_mut(pointer).and_then(Value::as_array_mut);
    list.with_context(|| format!("{DAEMON_SET} of the base manifests has no list {pointer}"))?.push(item);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{release::Release, render};

    fn rendered(settings: &[&str]) -> Result<Vec<Manifest>> {
        let settings: Vec<Setting> = settings.iter().map(|text| text.parse().unwrap()).collect();
        render::manifests(&Release::new("us-east", "mesh.example", None, &settings), true)
    }

    fn document(settings: &[&str], kind: &str, name: &str) -> Value {
        find_mut(&mut rendered(settings).unwrap(), kind, name).unwrap().document.clone()
    }

    #[test]
    fn settings_that_need_the_agent_are_refused_without_it() {
        for setting in ["injection.capture=node", "cni.enabled=true"] {
            let error = rendered(&[setting]).unwrap_err().to_string();
            assert!(error.contains("set node.enabled=true"), "{error}");
            assert!(rendered(&[setting, "node.enabled=true"]).is_ok());
        }
    }

    #[test]
    fn its_settings_have_no_effect_while_it_is_off() {
        let settings = ["node.enabled=false", "node.podLabels.a=b", "cni.binDir=/a", "injection.capture=initContainer"];
        assert!(rendered(&settings).unwrap().iter().all(|object| object.reference.name != DAEMON_SET));
        assert_eq!(document(&settings, "ConfigMap", "isthmus")["data"], document(&[], "ConfigMap", "isthmus")["data"]);
    }

    #[test]
    fn the_namespace_admits_the_agent() {
        let namespace = document(&["node.enabled=true"], "Namespace", "isthmus-system");
        assert_eq!(namespace["metadata"]["labels"]["pod-security.kubernetes.io/enforce"], "privileged");
    }

    #[test]
    fn the_agent_stays_root_when_the_cluster_assigns_the_ids_of_the_others() {
        let daemon_set = document(&["node.enabled=true", "podSecurity.fixedIds=false"], "DaemonSet", DAEMON_SET);
        assert_eq!(daemon_set["spec"]["template"]["spec"]["containers"][0]["securityContext"]["runAsUser"], 0);
    }

    #[test]
    fn the_directories_of_the_plugin_are_mounted_where_the_configuration_says() {
        let settings = ["node.enabled=true", "cni.enabled=true", "cni.binDir=/home/kubernetes/bin"];
        let config_map = document(&settings, "ConfigMap", "isthmus");
        let file: Value = serde_saphyr::from_str(config_map["data"]["node.yaml"].as_str().unwrap()).unwrap();
        assert_eq!(file["host_root"], HOST_ROOT);
        assert_eq!(file["cni"], json!({ "bin_dir": "/home/kubernetes/bin", "conf_dir": CONF_DIR }));
        let daemon_set = document(&settings, "DaemonSet", DAEMON_SET);
        let mounts = daemon_set["spec"]["template"]["spec"]["containers"][0]["volumeMounts"].as_array().unwrap();
        assert!(mounts.contains(&json!({ "name": "cni-bin", "mountPath": "/host/home/kubernetes/bin" })));
        let error = rendered(&["node.enabled=true", "cni.enabled=true", "cni.binDir=/etc/cni/net.d"]).unwrap_err();
        assert!(error.to_string().contains("the same directory"));
    }
}
