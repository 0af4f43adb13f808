//! Names the mesh's pull secrets in a pod. The kubelet uses only the Secrets that a pod names, also for an added container.

use serde_json::{Value, json};

use crate::pod::{list_at, name};

const FIELD: &str = "imagePullSecrets";
/// The path of the list, among the fields that injection may create.
pub(crate) const PATH: &str = "spec.imagePullSecrets";

/// Returns those of the secrets that a pod does not name.
pub(crate) fn missing(pod: &Value, secrets: &[String]) -> Vec<String> {
    let named = pod.get("spec").and_then(|spec| spec.get(FIELD)).and_then(Value::as_array);
    let is_named = |secret: &String| named.into_iter().flatten().any(|item| name(item) == secret);
    secrets.iter().filter(|secret| !is_named(secret)).cloned().collect()
}

/// Appends the secrets that a pod does not name.
pub(crate) fn add(pod: &mut Value, secrets: &[String]) {
    for secret in missing(pod, secrets) {
        if let Some(list) = pod.get_mut("spec").and_then(|spec| list_at(spec, FIELD)) {
            list.push(json!({ "name": secret }));
        }
    }
}

pub(crate) fn remove(pod: &mut Value, secrets: &[String]) {
    if let Some(list) = pod.get_mut("spec").and_then(|spec| spec.get_mut(FIELD)).and_then(Value::as_array_mut) {
        list.retain(|item| secrets.iter().all(|secret| secret != name(item)));
    }
}
