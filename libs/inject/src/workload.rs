//! Finds the pods in other objects, such as Deployments.

use isthmus_mesh::workload_name;
use serde_json::Value;

/// Kinds that create pods, as group, kind and the path of the pod's template.
const TEMPLATES: [(&str, &str, &str); 8] = [
    ("", "Pod", ""),
    ("", "ReplicationController", "/spec/template"),
    ("apps", "Deployment", "/spec/template"),
    ("apps", "StatefulSet", "/spec/template"),
    ("apps", "DaemonSet", "/spec/template"),
    ("apps", "ReplicaSet", "/spec/template"),
    ("batch", "Job", "/spec/template"),
    ("batch", "CronJob", "/spec/jobTemplate/spec/template"),
];

/// An object that creates pods.
#[derive(Debug)]
pub struct Workload<'a> {
    /// Its kind and name, for messages: `Deployment reviews-v1`.
    pub title: String,
    /// The name of the workload in the metrics of its pods. `None` for a pod, whose owner has it, and for an object
    /// without a name.
    pub name: Option<String>,
    /// Its namespace, if it has one.
    pub namespace: Option<String>,
    /// The pod, or the template of it.
    pub pod: &'a mut Value,
}

/// Returns the workloads in a document: the object itself, or the items of a list (`List`, `PodList`, `DeploymentList`
/// etc.).
pub fn workloads(document: &mut Value) -> Vec<Workload<'_>> {
    if kind(document).1.ends_with("List") {
        let items = document.get_mut("items").and_then(Value::as_array_mut);
        return items.into_iter().flatten().flat_map(workloads).collect();
    }
    workload(document).into_iter().collect()
}

/// Returns the titles of objects that contain a pod template but are of an unknown kind.
#[must_use]
pub fn unknown_workloads(document: &Value) -> Vec<String> {
    let (group, kind) = kind(document);
    if kind.ends_with("List") {
        let items = document.get("items").and_then(Value::as_array);
        return items.into_iter().flatten().flat_map(unknown_workloads).collect();
    }
    let is_known = TEMPLATES.iter().any(|(of, is, _)| (*of, *is) == (group, kind));
    let has_pod = document.pointer("/spec/template/spec/containers").is_some_and(Value::is_array);
    if is_known || !has_pod { vec![] } else { vec![title(kind, document)] }
}

fn title(kind: &str, document: &Value) -> String {
    let text = |pointer| document.pointer(pointer).and_then(Value::as_str);
    let name = text("/metadata/name").or_else(|| text("/metadata/generateName"));
    format!("{kind} {}", name.unwrap_or("without a name"))
}

/// Returns the group and kind of an object.
#[must_use]
pub fn kind(document: &Value) -> (&str, &str) {
    let text = |key| document.get(key).and_then(Value::as_str).unwrap_or_default();
    let group = text("apiVersion").split_once('/').map_or("", |(group, _)| group);
    (group, text("kind"))
}

fn workload(document: &mut Value) -> Option<Workload<'_>> {
    let (group, kind) = kind(document);
    let (_, kind, pointer) = TEMPLATES.iter().find(|(of, is, _)| (*of, *is) == (group, kind))?;
    let text = |pointer| document.pointer(pointer).and_then(Value::as_str);
    let object_name = text("/metadata/name");
    let title = title(kind, document);
    // From its labels, like that of its pods: a ReplicaSet may belong to a Deployment.
    let label = |name: &str| document.pointer("/metadata/labels")?.get(name)?.as_str();
    let name = object_name
        .filter(|_| *kind != "Pod")
        .map(|object_name| workload_name::from_owner(kind, object_name, label).to_owned());
    let namespace = text("/metadata/namespace").map(str::to_owned);
    Some(Workload { title, name, namespace, pod: document.pointer_mut(pointer)? })
}
