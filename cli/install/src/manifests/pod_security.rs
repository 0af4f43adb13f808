//! Tests that the mesh's own workloads meet the Pod Security Standard `restricted` (Kubernetes, "Pod Security
//! Standards"), and have read-only root filesystems, probes, requests, limits, disruption budgets and topology spread
//! constraints. The node agent is the exception, and its rights are listed here.

use serde_json::{Value, json};

use super::{added_by, with_values};

const ROLES: [(&str, &str); 4] = [
    ("Deployment", "cluster-proxy"),
    ("Deployment", "control"),
    ("StatefulSet", "federation"),
    ("Deployment", "gateway"),
];

fn document(kind: &str, name: &str) -> Value {
    let objects = with_values(&json!({ "clusterProxy": { "enabled": true } })).unwrap();
    let found = objects.iter().find(|object| object.matches(kind, name));
    found.unwrap_or_else(|| panic!("the base manifests have no {kind} {name}")).document.clone()
}

/// Returns the name of each component, its workload, its pod specification and its only container.
fn roles() -> Vec<(&'static str, Value, Value, Value)> {
    let parts = |(kind, role): (&str, &'static str)| {
        let workload = document(kind, &format!("isthmus-{role}"));
        let pod = workload["spec"]["template"]["spec"].clone();
        let containers = pod["containers"].as_array().unwrap();
        assert_eq!((containers.len(), pod.get("initContainers")), (1, None), "{role}");
        let container = containers[0].clone();
        (role, workload, pod, container)
    };
    ROLES.into_iter().map(parts).collect()
}

#[test]
fn pods_meet_the_restricted_standard_with_read_only_root_filesystems() {
    const VOLUMES: [&str; 6] = ["configMap", "downwardAPI", "emptyDir", "projected", "secret", "persistentVolumeClaim"];
    for (role, _, pod, container) in roles() {
        for namespace in ["hostNetwork", "hostPID", "hostIPC"] {
            assert_eq!(pod.get(namespace), None, "{role}");
        }
        let context = &pod["securityContext"];
        assert_eq!((&context["runAsNonRoot"], &context["runAsUser"]), (&json!(true), &json!(1337)), "{role}");
        assert_eq!(context["seccompProfile"]["type"], "RuntimeDefault", "{role}");
        let expected = json!({
            "allowPrivilegeEscalation": false, "readOnlyRootFilesystem": true, "capabilities": { "drop": ["ALL"] },
        });
        assert_eq!(container["securityContext"], expected, "{role}");
        assert!(container["ports"].as_array().unwrap().iter().all(|port| port.get("hostPort").is_none()), "{role}");
        for volume in pod["volumes"].as_array().unwrap() {
            let mut kinds = volume.as_object().unwrap().keys().filter(|key| *key != "name");
            assert!(kinds.all(|kind| VOLUMES.contains(&kind.as_str())), "{role}: {volume}");
        }
    }
}

#[test]
fn the_node_agent_has_only_the_rights_that_it_needs() {
    let objects = added_by("node").unwrap();
    let subjects = objects.iter().filter_map(|object| object.document.get("subjects")?.as_array()).flatten();
    assert_eq!(Vec::from_iter(subjects.map(|subject| &subject["name"])), ["control", "node", "system:serviceaccounts"]);
    let of_gates = objects.iter().find(|object| object.matches("Role", "isthmus-wait")).unwrap();
    let rule =
        json!({ "apiGroups": [""], "resources": ["services"], "resourceNames": ["isthmus-node"], "verbs": ["get"] });
    assert_eq!(of_gates.document["rules"], json!([rule]));
    let role = objects.iter().find(|object| object.matches("Role", "isthmus-node")).unwrap();
    let rule = json!({ "apiGroups": [""], "resources": ["namespaces"], "resourceNames": ["isthmus-system"], "verbs": ["get"] });
    assert_eq!(role.document["rules"], json!([rule]));
    let daemon_set = objects.iter().find(|object| object.matches("DaemonSet", "isthmus-node")).unwrap();
    let pod = &daemon_set.document["spec"]["template"]["spec"];
    for namespace in ["hostNetwork", "hostPID", "hostIPC"] {
        assert_eq!(pod.get(namespace), None);
    }
    assert_eq!(pod["automountServiceAccountToken"], false);
    assert_eq!(pod["securityContext"], json!({ "seccompProfile": { "type": "RuntimeDefault" } }));
    let expected = json!({
        "runAsUser": 0, "runAsGroup": 0, "runAsNonRoot": false, "readOnlyRootFilesystem": true,
        "capabilities": { "drop": ["ALL"], "add": ["SYS_ADMIN", "NET_ADMIN", "NET_RAW", "SYS_PTRACE", "DAC_OVERRIDE", "SYS_CHROOT"] },
        "appArmorProfile": { "type": "Unconfined" }, "seLinuxOptions": { "type": "spc_t" },
    });
    assert_eq!(pod["containers"][0]["securityContext"], expected);
    let volumes = pod["volumes"].as_array().unwrap();
    let host_paths = volumes.iter().filter_map(|volume| volume.pointer("/hostPath/path"));
    assert_eq!(Vec::from_iter(host_paths), ["/proc", "/var/run/isthmus-node", "/var/lib/isthmus-node"]);
    let mounts = pod["containers"][0]["volumeMounts"].as_array().unwrap();
    assert!(mounts.contains(&json!({ "name": "host-proc", "mountPath": "/host/proc", "readOnly": true })));
}

#[test]
fn the_node_proxy_has_no_privileges_and_writes_no_directory_of_the_agent() {
    let objects = added_by("ambient").unwrap();
    let daemon_set = objects.iter().find(|object| object.matches("DaemonSet", "isthmus-node")).unwrap();
    let pod = &daemon_set.document["spec"]["template"]["spec"];
    let proxy = &pod["containers"][1];
    let expected = json!({
        "runAsUser": 1337, "runAsGroup": 1337, "runAsNonRoot": true, "allowPrivilegeEscalation": false,
        "readOnlyRootFilesystem": true, "capabilities": { "drop": ["ALL"] },
    });
    assert_eq!(proxy["securityContext"], expected);
    assert_eq!(pod.get("shareProcessNamespace"), None);
    let of_agent = pod["containers"][0]["volumeMounts"].as_array().unwrap();
    for mount in proxy["volumeMounts"].as_array().unwrap() {
        let volume = pod["volumes"].as_array().unwrap().iter().find(|volume| volume["name"] == mount["name"]).unwrap();
        assert_eq!(volume.get("hostPath"), None);
        assert!(mount["readOnly"] == true || of_agent.iter().all(|other| other["name"] != mount["name"]), "{mount}");
    }
}

#[test]
fn only_control_has_an_api_server_token() {
    for (role, _, pod, _) in roles() {
        assert_eq!(pod["automountServiceAccountToken"], role == "control", "{role}");
        assert_eq!(document("ServiceAccount", role)["automountServiceAccountToken"], false, "{role}");
    }
}

#[test]
fn every_role_has_probes_requests_and_limits() {
    let probes = [("startupProbe", "/healthz"), ("livenessProbe", "/healthz"), ("readinessProbe", "/healthz/ready")];
    for (role, _, _, container) in roles() {
        for (probe, path) in probes {
            assert_eq!(container[probe]["httpGet"]["path"], path, "{role}");
        }
        for amount in ["/requests/cpu", "/requests/memory", "/limits/memory"] {
            assert!(container["resources"].pointer(amount).is_some_and(Value::is_string), "{role} {amount}");
        }
    }
}

#[test]
fn every_role_has_a_disruption_budget_and_replicas_are_spread() {
    for (role, workload, pod, _) in roles() {
        let budget = document("PodDisruptionBudget", &format!("isthmus-{role}"));
        assert_eq!(budget["spec"]["maxUnavailable"], 1, "{role}");
        assert_eq!(budget["spec"]["selector"], workload["spec"]["selector"], "{role}");
        if role == "federation" {
            continue;
        }
        assert_eq!(workload["spec"]["replicas"], 2, "{role}");
        let spread = pod["topologySpreadConstraints"].as_array().unwrap();
        let keys: Vec<_> = spread.iter().map(|constraint| constraint["topologyKey"].as_str().unwrap()).collect();
        assert_eq!(keys, ["topology.kubernetes.io/zone", "kubernetes.io/hostname"], "{role}");
        let selector = &workload["spec"]["selector"];
        assert!(spread.iter().all(|constraint| constraint["labelSelector"] == *selector), "{role}");
    }
}
