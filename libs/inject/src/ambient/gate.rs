//! The only addition to an ambient pod: the init container that holds its other containers until the node proxy serves it.

use isthmus_mesh::model::node_pod::{AMBIENT_GATE_OPTION, GATE_COMMAND};
use serde_json::{Value, json};

use crate::{
    container::security_context,
    names::WAIT_CONTAINER,
    pod::{Pod, list_at, name},
    pull_secret,
    resources::Resources,
    values::Values,
};

/// Makes the gate the first init container of a pod. A gate that the pod has is moved there, and keeps later changes by
/// others, except that its resources follow those of the application.
///
/// # Errors
/// Returns the reason if another container has the gate's name. The pod stays as it is then.
pub fn add_gate(pod: &mut Value, values: &Values) -> Result<(), String> {
    let mut gate = match remove_gate(pod) {
        Some(existing) => existing,
        None => new_gate(Pod(pod), values)?,
    };
    if let Some(fields) = gate.as_object_mut() {
        fields.insert("resources".into(), Resources::of_largest_container(Pod(pod)).to_json());
    }
    if let Some(containers) = pod.get_mut("spec").and_then(|spec| list_at(spec, "initContainers")) {
        containers.insert(0, gate);
    }
    pull_secret::add(pod, &values.image_pull_secrets);
    Ok(())
}

/// Takes the gate of an ambient pod out of it, if it has one.
pub fn remove_gate(pod: &mut Value) -> Option<Value> {
    let index = position(pod)?;
    let spec = pod.get_mut("spec")?.as_object_mut()?;
    let containers = spec.get_mut("initContainers")?.as_array_mut()?;
    let gate = containers.remove(index);
    if containers.is_empty() {
        spec.remove("initContainers");
    }
    Some(gate)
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
        "terminationMessagePolicy": "FallbackToLogsOnError",
    }))
}
