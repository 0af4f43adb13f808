//! Istio's template `gateway`: the pod's container `istio-proxy` with the image `auto` becomes an ingress. What the pod
//! has set itself stays. Nothing is captured, and the pod does not count as one with a sidecar.

use serde_json::{Value, json};

use crate::{
    container, istio,
    names::{ISTIO_PROXY_CONTAINER, ISTIO_TEMPLATES},
    placeholder,
    pod::{Pod, list_at, name, object_at},
    prometheus, pull_secret,
    settings::Settings,
    values::Values,
    volume,
};

/// The variable that makes a proxy an ingress.
const VARIABLE: &str = "ISTHMUS_INGRESS";

/// Returns true if a pod asks for the template, and has a container for it or has got it.
pub(crate) fn is_requested(pod: Pod<'_>) -> bool {
    let is_filled = |container: &Value| {
        let mut variables = container.get("env").and_then(Value::as_array).into_iter().flatten();
        variables.any(|variable| name(variable) == VARIABLE)
    };
    pod.annotation(ISTIO_TEMPLATES) == Some("gateway") && pod.containers().any(|it| is_placeholder(it) || is_filled(it))
}

fn is_placeholder(container: &Value) -> bool {
    name(container) == ISTIO_PROXY_CONTAINER && placeholder::is_placeholder(container)
}

/// Returns the pod with its proxy. `None`: it has it already.
pub(crate) fn inject(mut pod: Value, settings: &Settings, values: &Values) -> Option<Value> {
    let spec = pod.get_mut("spec")?;
    let own = list_at(spec, "containers")?.iter_mut().find(|container| is_placeholder(container))?;
    let mut proxy = container::proxy(settings, values, &Default::default());
    list_at(&mut proxy, "env")?.push(json!({ "name": VARIABLE, "value": "true" }));
    for (field, value) in proxy.as_object()? {
        let is_unset = own.get(field).is_none_or(|own| own.is_null() || *own == json!({}));
        match (field.as_str(), value) {
            ("restartPolicy", _) => {}
            ("env" | "ports" | "volumeMounts", Value::Array(items)) => add_missing(list_at(own, field)?, items),
            // The API server has chosen the policy for the image `auto`.
            (field, _) if is_unset || ["image", "imagePullPolicy", "args"].contains(&field) => {
                own.as_object_mut()?.insert(field.into(), value.clone());
            }
            _ => {}
        }
    }
    add_missing(list_at(spec, "volumes")?, &volume::volumes(settings));
    pull_secret::add(&mut pod, &values.image_pull_secrets);
    if values.istio.is_some() {
        let labels = istio::gateway_labels(Pod(&pod), settings.workload.as_deref());
        istio::set_labels(&mut pod, labels);
    }
    if settings.metrics.is_some() {
        prometheus::redirect(object_at(pod.get_mut("metadata")?, "annotations")?);
    }
    Some(pod)
}

fn add_missing(list: &mut Vec<Value>, items: &[Value]) {
    for item in items {
        if list.iter().all(|own| name(own) != name(item)) {
            list.push(item.clone());
        }
    }
}
