//! Plants one case of each finding in a small cluster, and reads the report as a user of `-o json` does.

mod advice;
mod clusters;
mod configuration;
mod ending;
mod errors;
mod forms;
mod installation;
mod model;
mod moves;
mod plans;
mod protection;
mod workloads;

use serde_json::{Value, json};

use super::{objects::Objects, report};

/// Returns an object. `name` is `namespace/name`, and `fields` are merged into the object and into its metadata.
fn object(api_version: &str, kind: &str, name: &str, mut fields: Value) -> Value {
    fields["apiVersion"] = api_version.into();
    fields["kind"] = kind.into();
    match name.split_once('/') {
        Some((namespace, name)) => {
            fields["metadata"]["namespace"] = namespace.into();
            fields["metadata"]["name"] = name.into();
        }
        None => fields["metadata"]["name"] = name.into(),
    }
    fields
}

fn networking(kind: &str, name: &str, spec: Value) -> Value {
    object("networking.istio.io/v1", kind, name, json!({ "spec": spec }))
}

fn policy(kind: &str, name: &str, spec: Value) -> Value {
    object("security.istio.io/v1", kind, name, json!({ "spec": spec }))
}

fn wasm_plugin(name: &str, spec: Value) -> Value {
    object("extensions.istio.io/v1alpha1", "WasmPlugin", name, json!({ "spec": spec }))
}

fn namespace(name: &str, mut labels: Value) -> Value {
    labels["kubernetes.io/metadata.name"] = name.into();
    object("v1", "Namespace", name, json!({ "metadata": { "labels": labels } }))
}

fn config_map(name: &str, data: Value) -> Value {
    object("v1", "ConfigMap", name, json!({ "data": data }))
}

fn app_of(name: &str) -> &str {
    name.split_once('/').unwrap().1
}

fn service(name: &str) -> Value {
    let spec = json!({ "selector": { "app": app_of(name) }, "ports": [{ "name": "http", "port": 8080 }] });
    object("v1", "Service", name, json!({ "spec": spec }))
}

fn template(name: &str) -> Value {
    let container = json!({ "name": "app", "image": "app:1", "ports": [{ "containerPort": 8080 }] });
    json!({ "metadata": { "labels": { "app": app_of(name) } }, "spec": { "containers": [container] } })
}

fn workload(kind: &str, name: &str) -> Value {
    object("apps/v1", kind, name, json!({ "spec": { "replicas": 2, "template": template(name) } }))
}

fn istiod(variables: Value) -> Value {
    let mut istiod = workload("Deployment", "istio-system/istiod");
    let variables = variables.as_object().unwrap().iter().map(|(name, value)| json!({ "name": name, "value": value }));
    istiod["spec"]["template"]["spec"]["containers"][0]["env"] = variables.collect();
    istiod
}

fn owned(mut object: Value, kind: &str, name: &str) -> Value {
    object["metadata"]["ownerReferences"] = json!([{ "kind": kind, "name": name }]);
    object
}

fn pod_with_sidecar(name: &str) -> Value {
    let mut pod = object("v1", "Pod", name, template(name));
    pod["metadata"]["annotations"] = json!({ "sidecar.istio.io/status": "{}" });
    pod
}

/// A cluster in which Istio serves `shop/web` and `billing/ledger`, and in which nothing blocks a move.
struct Cluster(Vec<Value>);

impl Cluster {
    fn new() -> Self {
        let mut cluster = Self(vec![namespace("istio-system", json!({})), namespace("plain", json!({}))]);
        cluster.set_mesh_config(json!({ "defaultConfig": { "discoveryAddress": "istiod.istio-system.svc:15012" } }));
        cluster.apply(config_map("istio-system/istio-ca-root-cert", json!({ "root-cert.pem": "a root" })));
        cluster.add_application("shop/web");
        cluster.add_application("billing/ledger");
        cluster
    }

    fn with(objects: impl IntoIterator<Item = Value>) -> Self {
        let mut cluster = Self::new();
        objects.into_iter().for_each(|object| cluster.apply(object));
        cluster
    }

    fn add_application(&mut self, name: &str) {
        self.apply(namespace(name.split_once('/').unwrap().0, json!({ "istio-injection": "enabled" })));
        self.apply(service(name));
        self.apply(workload("Deployment", name));
        self.apply(owned(workload("ReplicaSet", name), "Deployment", app_of(name)));
        self.apply(owned(pod_with_sidecar(name), "ReplicaSet", app_of(name)));
    }

    fn set_mesh_config(&mut self, mesh_config: Value) {
        let text = serde_saphyr::to_string(&mesh_config).unwrap();
        self.apply(config_map("istio-system/istio", json!({ "mesh": text })));
    }

    fn apply(&mut self, object: Value) {
        self.0.retain(|other| super::objects::title(other) != super::objects::title(&object));
        self.0.push(object);
    }

    fn get(&mut self, title: &str) -> &mut Value {
        self.0.iter_mut().find(|object| super::objects::title(object) == title).unwrap()
    }

    /// Returns the container of `shop/web`.
    fn container(&mut self) -> &mut Value {
        &mut self.get("Deployment shop/web")["spec"]["template"]["spec"]["containers"][0]
    }

    fn objects(&self, context: &str) -> Objects {
        Objects::new(Some(context.into()), self.0.clone())
    }

    fn report(&self) -> Value {
        json!(report::build(&[self.objects("east")], &[]).unwrap())
    }

    fn findings(&self) -> Vec<String> {
        summaries(&self.report()["clusters"][0])
    }
}

/// Returns each finding of a cluster as `level code object: namespaces`.
fn summaries(cluster: &Value) -> Vec<String> {
    let summary = |finding: &Value| {
        let text = |key: &str| finding[key].as_str().unwrap();
        let names = Vec::from_iter(finding["namespaces"].as_array().unwrap().iter().filter_map(Value::as_str));
        let names = if finding["all_namespaces"] == true { "all".into() } else { names.join(" ") };
        format!("{} {} {}: {names}", text("level"), text("code"), text("object"))
    };
    cluster["findings"].as_array().unwrap().iter().map(summary).collect()
}
