//! The only addition to an ambient pod: the init container that holds its other containers until the node proxy serves it.
//! Its volume lets it find out that the mesh was removed.

use isthmus_mesh::model::node_pod::{AMBIENT_GATE_OPTION, GATE_COMMAND, GATE_DIRECTORY, GATE_ROOTS_FILE};
use serde_json::{Value, json};

use crate::{
    container::security_context,
    names::WAIT_CONTAINER,
    pod::{Pod, list_at, name},
    pull_secret,
    resources::Resources,
    values::Values,
};

/// The volume that only the gate mounts.
const VOLUME: &str = WAIT_CONTAINER;

/// Makes the gate the first init container of a pod. A gate that the pod has is moved there, and keeps later changes by
/// others, except that its resources follow those of the application.
///
/// # Errors
/// Returns the reason if another container has the gate's name. The pod stays as it is then.
pub fn add_gate(pod: &mut Value, values: &Values) -> Result<(), String> {
    let mut gate = match take_container(pod) {
        Some(existing) => existing,
        None => new_gate(Pod(pod), values)?,
    };
    if let Some(fields) = gate.as_object_mut() {
        fields.insert("resources".into(), Resources::of_largest_container(Pod(pod)).to_json());
    }
    if let Some(containers) = pod.get_mut("spec").and_then(|spec| list_at(spec, "initContainers")) {
        containers.insert(0, gate);
    }
    if let Some(volumes) = pod.get_mut("spec").and_then(|spec| list_at(spec, "volumes"))
        && !volumes.iter().any(|volume| name(volume) == VOLUME)
    {
        volumes.push(volume());
    }
    pull_secret::add(pod, &values.image_pull_secrets);
    Ok(())
}

/// Takes the gate of an ambient pod out of it, if it has one.
pub fn remove_gate(pod: &mut Value) -> Option<Value> {
    let gate = take_container(pod)?;
    let index = Pod(pod).volumes().position(|volume| name(volume) == VOLUME);
    if let Some(index) = index {
        take_item(pod, "volumes", index);
    }
    Some(gate)
}

fn take_container(pod: &mut Value) -> Option<Value> {
    let index = position(pod)?;
    take_item(pod, "initContainers", index)
}

/// Takes an item out of a list of the specification, and removes the list if nothing remains.
fn take_item(pod: &mut Value, list: &str, index: usize) -> Option<Value> {
    let spec = pod.get_mut("spec")?.as_object_mut()?;
    let items = spec.get_mut(list)?.as_array_mut()?;
    let item = items.remove(index);
    if items.is_empty() {
        spec.remove(list);
    }
    Some(item)
}

/// Returns the index of the gate among the init containers.
pub(super) fn position(pod: &Value) -> Option<usize> {
    let is_gate = |container: &Value| name(container) == WAIT_CONTAINER && container.get("args") == Some(&arguments());
    pod.pointer("/spec/initContainers")?.as_array()?.iter().position(is_gate)
}

fn arguments() -> Value {
    json!([GATE_COMMAND, AMBIENT_GATE_OPTION])
}

fn new_gate(pod: Pod<'_>, values: &Values) -> Result<Value, String> {
    if pod.containers().any(|container| name(container) == WAIT_CONTAINER) {
        return Err(format!("a container has the name {WAIT_CONTAINER}, which the gate needs; give it another"));
    }
    Ok(json!({
        "name": WAIT_CONTAINER,
        "image": values.image,
        "imagePullPolicy": values.image_pull_policy,
        "args": arguments(),
        "securityContext": security_context(None),
        "volumeMounts": [{ "name": VOLUME, "mountPath": GATE_DIRECTORY, "readOnly": true }],
        "terminationMessagePolicy": "FallbackToLogsOnError",
    }))
}

/// Returns what Kubernetes gives a pod with `automountServiceAccountToken`, and the roots of the mesh while they exist.
fn volume() -> Value {
    let roots = json!([{ "key": "roots.pem", "path": GATE_ROOTS_FILE }]);
    let sources = json!([
        { "serviceAccountToken": { "path": "token" } },
        { "configMap": { "name": "kube-root-ca.crt", "items": [{ "key": "ca.crt", "path": "ca.crt" }] } },
        { "downwardAPI": { "items": [{ "path": "namespace", "fieldRef": { "fieldPath": "metadata.namespace" } }] } },
        { "configMap": { "name": "isthmus-roots", "items": roots, "optional": true } },
    ]);
    json!({ "name": VOLUME, "projected": { "sources": sources } })
}
