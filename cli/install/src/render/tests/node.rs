//! Tests of the node agent and its CNI plugin.

use super::*;

#[test]
fn settings_that_need_the_agent_are_refused_without_it() {
    for setting in ["injection.capture=node", "cni.enabled=true"] {
        let error = try_render(&[setting]).unwrap_err().to_string();
        assert!(error.contains("set node.enabled=true"), "{error}");
        assert!(try_render(&[setting, "node.enabled=true"]).is_ok());
    }
}

#[test]
fn its_settings_have_no_effect_while_it_is_off() {
    let settings = ["node.enabled=false", "node.podLabels.a=b", "cni.binDir=/a", "injection.capture=initContainer"];
    assert!(try_render(&settings).unwrap().iter().all(|object| object.reference.name != DAEMON_SET));
    assert_eq!(
        document(&render(&settings), "ConfigMap", "isthmus")["data"],
        document(&render(&[]), "ConfigMap", "isthmus")["data"]
    );
}

#[test]
fn the_namespace_admits_the_agent() {
    let namespace = document(&render(&["node.enabled=true"]), "Namespace", "isthmus-system");
    assert_eq!(namespace["metadata"]["labels"]["pod-security.kubernetes.io/enforce"], "privileged");
}

#[test]
fn the_agent_stays_root_when_the_cluster_assigns_the_ids_of_the_others() {
    let daemon_set = document(&render(&["node.enabled=true", "podSecurity.fixedIds=false"]), "DaemonSet", DAEMON_SET);
    assert_eq!(daemon_set["spec"]["template"]["spec"]["containers"][0]["securityContext"]["runAsUser"], 0);
}

#[test]
fn a_new_agent_preempts_no_pod() {
    let objects = render(&["ambient.enabled=true"]);
    let daemon_set = document(&objects, "DaemonSet", DAEMON_SET);
    let class = document(&objects, "PriorityClass", text_at(&daemon_set, "/spec/template/spec/priorityClassName"));
    assert_eq!(class["preemptionPolicy"], "Never");
}

#[test]
fn the_directories_of_the_plugin_are_not_mounted_so_a_missing_one_does_not_stop_the_agent() {
    let settings = ["node.enabled=true", "cni.enabled=true", "cni.binDir=/home/kubernetes/bin"];
    let config_map = document(&render(&settings), "ConfigMap", "isthmus");
    let file: Value = serde_saphyr::from_str(config_map["data"]["node.yaml"].as_str().unwrap()).unwrap();
    assert_eq!(file["host_root"], "/host");
    assert_eq!(file["cni"], json!({ "bin_dir": "/home/kubernetes/bin", "conf_dir": "/etc/cni/net.d" }));
    let daemon_set = document(&render(&settings), "DaemonSet", DAEMON_SET);
    assert!(!daemon_set.to_string().contains("/home/kubernetes/bin"));
    let error = try_render(&["node.enabled=true", "cni.enabled=true", "cni.binDir=/etc/cni/net.d"]).unwrap_err();
    assert!(error.to_string().contains("the same directory"));
}
