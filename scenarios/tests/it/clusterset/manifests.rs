//! Writes the objects of a step into the configuration directory of a cluster.

use serde_json::{Value, json};

use crate::support::RunningMesh;

/// The UDP port of Services and of their endpoints.
pub const UDP_PORT: u16 = 9100;

/// Writes the file `NAME.yaml`. Control never sees a part of it.
pub fn apply(mesh: &RunningMesh, cluster: &str, name: &str, objects: &[Value]) {
    let documents: Vec<_> = objects.iter().map(|object| serde_saphyr::to_string(object).expect("YAML")).collect();
    let draft = mesh.dir.path().join(format!("{cluster}-{name}.draft"));
    std::fs::write(&draft, documents.join("\n---\n")).expect("the file is written");
    std::fs::rename(draft, mesh.config_dir(cluster).join(format!("{name}.yaml"))).expect("the file is moved");
}

pub fn remove(mesh: &RunningMesh, cluster: &str, name: &str) {
    std::fs::remove_file(mesh.config_dir(cluster).join(format!("{name}.yaml"))).expect("the file is deleted");
}

/// Returns an object of the namespace bookinfo.
pub fn object(api_version: &str, kind: &str, name: &str, spec: Value) -> Value {
    json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": name, "namespace": "bookinfo"}, "spec": spec})
}

pub fn service(name: &str, spec: Value) -> Value {
    object("v1", "Service", name, spec)
}

pub fn export(name: &str, spec: Value) -> Value {
    object("multicluster.x-k8s.io/v1alpha1", "ServiceExport", name, spec)
}

/// Returns a Service for the echo workloads, and its export to all clusters.
pub fn exported_echo(name: &str, ports: &[Value]) -> [Value; 2] {
    [service(name, json!({"selector": {"app": "echo"}, "ports": ports})), export(name, json!({}))]
}

/// Returns a headless Service for the workloads of an application, and its export to all clusters.
pub fn exported_headless(name: &str, app: &str, ports: &[Value]) -> [Value; 2] {
    [service(name, json!({"clusterIP": "None", "selector": {"app": app}, "ports": ports})), export(name, json!({}))]
}

/// Returns a policy that denies one caller at the echo workloads.
pub fn deny(principal: &str) -> Value {
    let rules = json!([{"from": [{"source": {"principals": [principal]}}]}]);
    let spec = json!({"selector": {"matchLabels": {"app": "echo"}}, "action": "DENY", "rules": rules});
    object("security.istio.io/v1", "AuthorizationPolicy", "deny", spec)
}

pub fn http_port() -> Value {
    json!({"name": "http", "port": 9080})
}

pub fn tcp_port() -> Value {
    json!({"name": "tcp", "port": 9000})
}

pub fn udp_port() -> Value {
    json!({"name": "gossip", "port": UDP_PORT, "protocol": "UDP"})
}
