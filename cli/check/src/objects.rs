//! Pure: reads the objects of Kubernetes with the types of `k8s-openapi`, so that a mistyped field does not compile.
//!
//! The facts keep each object as JSON, which is what the injector and the code of the other commands take. A check reads
//! the objects that it looks into. All kinds have the same metadata, with or without a type, so that is borrowed from the JSON.

use std::collections::BTreeMap;

pub use isthmus_access::ambient::membership::label_map as labels_of;
use isthmus_access::json::text_at;
use isthmus_inject::quantity::Quantity;
use k8s_openapi::{
    api::core::v1::{
        ConfigMap, ContainerState, ContainerStateTerminated, ContainerStatus, Node, NodeSystemInfo, PodSpec, PodStatus,
    },
    apimachinery::pkg::api::resource,
};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

pub type Labels = BTreeMap<String, String>;

/// Reads an object or a part of one. A field that does not fit its type counts as absent, and hides no other field.
pub fn read<T: DeserializeOwned + Default>(json: &Value) -> T {
    let parse = |json: &Value| T::deserialize(json).ok();
    parse(json).or_else(|| parse(&fitting_part(json, &|part| parse(part).is_some())?)).unwrap_or_default()
}

/// Returns a value without what does not fit. The types let each field be absent, so each is tried alone.
fn fitting_part(value: &Value, fits: &dyn Fn(&Value) -> bool) -> Option<Value> {
    let part = match value {
        _ if fits(value) => return Some(value.clone()),
        Value::Array(items) => {
            items.iter().filter_map(|item| fitting_part(item, &|part| fits(&json!([part])))).collect()
        }
        Value::Object(fields) => {
            let fitting = |key: &String, field| fitting_part(field, &|part| fits(&json!({ key: part })));
            fields.iter().filter_map(|(key, field)| Some((key, fitting(key, field)?))).collect()
        }
        _ => return None,
    };
    Some(part).filter(fits)
}

pub fn read_all<'a, T: DeserializeOwned + Default>(objects: impl IntoIterator<Item = &'a Value>) -> Vec<T> {
    objects.into_iter().map(read).collect()
}

/// Returns an optional text, or an empty one.
pub fn text(field: &Option<String>) -> &str {
    field.as_deref().unwrap_or_default()
}

/// Returns an optional list, or an empty one.
pub fn list<T>(field: &Option<Vec<T>>) -> &[T] {
    field.as_deref().unwrap_or_default()
}

/// Returns the amount of a resource.
pub fn quantity(amounts: &Option<BTreeMap<String, resource::Quantity>>, resource: &str) -> Option<Quantity> {
    amounts.as_ref()?.get(resource)?.0.parse().ok()
}

pub fn name_of(object: &Value) -> &str {
    text_at(object, "/metadata/name")
}

pub fn namespace_of(object: &Value) -> &str {
    text_at(object, "/metadata/namespace")
}

pub fn uid_of(object: &Value) -> &str {
    text_at(object, "/metadata/uid")
}

/// Returns the value of a label, or an empty one.
pub fn label_of<'a>(object: &'a Value, key: &str) -> &'a str {
    object.pointer("/metadata/labels").and_then(|labels| labels.get(key)?.as_str()).unwrap_or_default()
}

pub fn annotation_of<'a>(object: &'a Value, key: &str) -> Option<&'a str> {
    object.pointer("/metadata/annotations")?.get(key)?.as_str()
}

/// Returns an entry of a ConfigMap, or an empty one.
pub fn data_of(config_map: &Value, key: &str) -> String {
    read::<ConfigMap>(config_map).data.and_then(|mut data| data.remove(key)).unwrap_or_default()
}

pub fn system_of(node: &Value) -> NodeSystemInfo {
    read::<Node>(node).status.and_then(|status| status.node_info).unwrap_or_default()
}

/// A cluster has many pods, so a check reads only the half of a pod that it needs.
pub fn spec_of(pod: &Value) -> PodSpec {
    pod.get("spec").map(read).unwrap_or_default()
}

pub fn status_of(pod: &Value) -> PodStatus {
    pod.get("status").map(read).unwrap_or_default()
}

/// Returns the image of a pod's first container, or an empty name.
pub fn first_image(pod: &Value) -> String {
    spec_of(pod).containers.into_iter().next().and_then(|container| container.image).unwrap_or_default()
}

/// Returns the statuses of a pod's init containers, and then those of its other containers.
pub fn container_statuses(pod: &Value) -> Vec<ContainerStatus> {
    let status = status_of(pod);
    [status.init_container_statuses, status.container_statuses].into_iter().flatten().flatten().collect()
}

/// Returns why a container waits, or an empty text.
pub fn waiting_reason(status: &ContainerStatus) -> &str {
    status.state.as_ref().and_then(|state| state.waiting.as_ref()).map_or("", |waiting| text(&waiting.reason))
}

pub fn termination(state: &Option<ContainerState>) -> Option<&ContainerStateTerminated> {
    state.as_ref()?.terminated.as_ref()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_odd_field_or_object_hides_no_other() {
        let ports = json!([{ "containerPort": 80, "hostPort": "any" }, 7]);
        let odd = json!({ "hostNetwork": "yes", "nodeName": "n1", "containers": [{ "name": "a", "ports": ports }] });
        let specs: Vec<PodSpec> = read_all(&[odd, json!("no pod"), json!({ "nodeName": "n2" })]);
        let kept = json!({ "nodeName": "n1", "containers": [{ "name": "a", "ports": [{ "containerPort": 80 }] }] });
        assert_eq!(json!(specs[0]), kept);
        assert_eq!(specs[1], PodSpec::default());
        assert_eq!(text(&specs[2].node_name), "n2");
    }
}
