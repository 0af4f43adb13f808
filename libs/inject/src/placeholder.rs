//! Istio's way to customise a sidecar: the pod has a container `istio-proxy` with the image `auto`, whose fields override
//! those of the injected container. This placeholder leaves the pod, and the sidecar takes over what applies to it.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::{
    names::ISTIO_PROXY_CONTAINER,
    pod::{Pod, list_at, name},
};

/// Istio's init containers, which a pod can customise in the same way.
const INIT_CONTAINERS: [&str; 2] = ["istio-init", "istio-validation"];
/// Fields that say nothing about the sidecar, because they mark the placeholder or the API server has filled them in.
const IMPLIED_FIELDS: [&str; 6] =
    ["name", "image", "imagePullPolicy", "restartPolicy", "terminationMessagePath", "terminationMessagePolicy"];

/// A placeholder with its place in the pod.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Placeholder {
    /// True if it was among the init containers.
    pub init: bool,
    /// Its position in its list.
    pub index: usize,
    /// The container.
    pub container: Value,
}

/// Returns true if a container only customises one of Istio's. Istio takes a missing image for `auto`.
pub(crate) fn is_placeholder(container: &Value) -> bool {
    let image = container.get("image").and_then(Value::as_str).unwrap_or_default();
    let is_istios = name(container) == ISTIO_PROXY_CONTAINER || INIT_CONTAINERS.contains(&name(container));
    is_istios && matches!(image, "auto" | "")
}

fn list_of(pod: &mut Value, init: bool) -> Option<&mut Vec<Value>> {
    pod.get_mut("spec")?.get_mut(if init { "initContainers" } else { "containers" })?.as_array_mut()
}

/// Takes the placeholders out of a pod.
pub(crate) fn take(pod: &mut Value) -> Vec<Placeholder> {
    let mut placeholders = vec![];
    for init in [true, false] {
        let Some(list) = list_of(pod, init) else { continue };
        for (index, container) in std::mem::take(list).into_iter().enumerate() {
            if is_placeholder(&container) {
                placeholders.push(Placeholder { init, index, container });
            } else {
                list.push(container);
            }
        }
    }
    placeholders
}

/// Puts the placeholders back, unless the pod has got others of their names since.
pub(crate) fn restore(pod: &mut Value, placeholders: &[Placeholder]) {
    // Anyone can write the status annotation, and it must not add anything else.
    for Placeholder { init, index, container } in placeholders.iter().filter(|one| is_placeholder(&one.container)) {
        if Pod(pod).containers().any(|own| name(own) == name(container)) {
            continue;
        }
        let key = if *init { "initContainers" } else { "containers" };
        if let Some(list) = pod.get_mut("spec").and_then(|spec| list_at(spec, key)) {
            list.insert((*index).min(list.len()), container.clone());
        }
    }
}

/// Returns the placeholder of the sidecar.
pub(crate) fn of_proxy(placeholders: &[Placeholder]) -> Option<&Value> {
    placeholders.iter().map(|one| &one.container).find(|container| name(container) == ISTIO_PROXY_CONTAINER)
}

/// Gives the sidecar the fields of its placeholder. Returns a sentence for each thing that has no effect. The resources
/// are a part of the settings, because the capture container has them too.
pub(crate) fn apply(placeholders: &[Placeholder], sidecar: &mut Value) -> Vec<String> {
    let mut warnings = vec![];
    for Placeholder { container, .. } in placeholders {
        if name(container) != ISTIO_PROXY_CONTAINER {
            warnings.push(format!("container {} changes an init container of Istio, and is left out", name(container)));
            continue;
        }
        for (field, value) in container.as_object().into_iter().flatten() {
            let problems = apply_field(sidecar, field, value);
            warnings
                .extend(problems.into_iter().map(|problem| format!("container {ISTIO_PROXY_CONTAINER}: {problem}")));
        }
    }
    warnings
}

fn apply_field(sidecar: &mut Value, field: &str, value: &Value) -> Vec<String> {
    let is_empty = value.is_null() || *value == json!({}) || *value == json!([]);
    if is_empty || field == "resources" || IMPLIED_FIELDS.contains(&field) {
        return vec![];
    }
    let items = value.as_array().map(Vec::as_slice).unwrap_or_default();
    match field {
        "env" => append(sidecar, field, items, &["name"]),
        "volumeMounts" => append(sidecar, field, items, &["mountPath"]),
        "ports" => append(sidecar, field, items, &["containerPort", "name"]),
        "lifecycle" if has_command(value) => vec![
            "lifecycle is left out, because its command may not exist in this mesh's image; the sidecar starts before the \
             application and stops after it anyway"
                .into(),
        ],
        "lifecycle" => {
            if let Some(fields) = sidecar.as_object_mut() {
                fields.insert(field.into(), value.clone());
            }
            vec![]
        }
        _ if sidecar.get(field).is_some_and(|own| includes(own, value)) => vec![],
        _ => vec![format!("field {field} is not supported by this mesh, and is left out")],
    }
}

/// Appends items to a list of the sidecar, except those that share one of the `keys` with an item that is there.
fn append(sidecar: &mut Value, field: &str, items: &[Value], keys: &[&str]) -> Vec<String> {
    let Some(list) = list_at(sidecar, field) else { return vec![] };
    // Only the few items of injection are compared. The API server finds the duplicates among the pod's own.
    let injected = list.clone();
    let mut problems = vec![];
    for item in items {
        let is_same = |own: &&Value| keys.iter().any(|key| item.get(key).is_some() && own.get(key) == item.get(key));
        match injected.iter().find(is_same) {
            None => list.push(item.clone()),
            Some(own) if includes(own, item) => {}
            Some(own) => {
                problems.push(format!("an item of {field} is left out, because the sidecar has {}", name(own)))
            }
        }
    }
    problems
}

fn has_command(lifecycle: &Value) -> bool {
    lifecycle.as_object().into_iter().flatten().any(|(_, hook)| hook.get("exec").is_some())
}

/// Returns true if `own` has everything that is wanted.
fn includes(own: &Value, wanted: &Value) -> bool {
    match wanted {
        Value::Object(fields) => {
            fields.iter().all(|(key, wanted)| own.get(key).is_some_and(|own| includes(own, wanted)))
        }
        _ => own == wanted,
    }
}
