//! Gives containers of a pod the socket of the SPIFFE Workload API. It hands out the private key of the workload, so a
//! pod has to ask for it, and can name the containers that get it.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::{
    annotation::{Annotations, InvalidAnnotation},
    pod::{Pod, list_at, name},
};

/// `"true"` for all containers, `"false"`, or names separated by commas.
const ANNOTATION: &str = "isthmus.dev/workloadAPI";
pub(crate) const VOLUME: &str = "isthmus-workload-api";
const DIRECTORY: &str = "/var/run/isthmus/workload-api";
const SOCKET: &str = "/var/run/isthmus/workload-api/socket";

/// Returns the names of the containers that get the socket.
pub(crate) fn clients(pod: Pod<'_>, annotations: &mut Annotations<'_>) -> BTreeSet<String> {
    let all: BTreeSet<_> = pod.containers().map(|container| name(container).to_owned()).collect();
    let text = match annotations.text(ANNOTATION) {
        None | Some("false") => return BTreeSet::new(),
        Some("true") => return all,
        Some(text) => text,
    };
    let named: BTreeSet<_> = text.split(',').map(|name| name.trim().to_owned()).collect();
    if let Some(unknown) = named.difference(&all).next() {
        let reason =
            format!("names {unknown:?}, which is no container of the pod; write true, false or names of containers");
        annotations.errors.push(InvalidAnnotation { key: ANNOTATION.into(), value: text.into(), reason });
    }
    named
}

/// Makes the sidecar serve the socket.
pub(crate) fn add_server(containers: &mut [Value], volumes: &mut Vec<Value>) {
    volumes.push(json!({ "name": VOLUME, "emptyDir": { "medium": "Memory" } }));
    // The sidecar is the last of the added containers.
    if let Some(sidecar) = containers.last_mut() {
        add(sidecar, "volumeMounts", json!({ "name": VOLUME, "mountPath": DIRECTORY }));
        add(sidecar, "env", json!({ "name": "ISTHMUS_WORKLOAD_API_SOCKET", "value": SOCKET }));
    }
}

/// Returns what a client gets, by list. The mount is read-only, so that no container can replace the socket.
fn client_items() -> [(&'static str, Value); 2] {
    [
        ("volumeMounts", json!({ "name": VOLUME, "mountPath": DIRECTORY, "readOnly": true })),
        ("env", json!({ "name": "SPIFFE_ENDPOINT_SOCKET", "value": format!("unix://{SOCKET}") })),
    ]
}

pub(crate) fn add_clients(pod: &mut Value, clients: &BTreeSet<String>) {
    for container in containers(pod).filter(|container| clients.contains(name(container))) {
        client_items().into_iter().for_each(|(list, item)| add(container, list, item));
    }
}

pub(crate) fn remove_clients(pod: &mut Value) {
    for container in containers(pod).filter_map(Value::as_object_mut) {
        for (list, ours) in client_items() {
            let Some(items) = container.get_mut(list).and_then(Value::as_array_mut) else { continue };
            if items.extract_if(.., |item| *item == ours).count() > 0 && items.is_empty() {
                container.remove(list);
            }
        }
    }
}

/// Returns true if these containers have the socket, and no others.
pub(crate) fn has_clients(pod: Pod<'_>, clients: &BTreeSet<String>, sidecar: &str) -> bool {
    pod.containers().filter(|container| name(container) != sidecar).all(|container| {
        let mut mounts = container.get("volumeMounts").and_then(Value::as_array).into_iter().flatten();
        mounts.any(|mount| name(mount) == VOLUME) == clients.contains(name(container))
    })
}

/// Adds an item to a list, unless the container has its own of that name.
fn add(container: &mut Value, list: &str, item: Value) {
    if let Some(items) = list_at(container, list).filter(|items| items.iter().all(|own| name(own) != name(&item))) {
        items.push(item);
    }
}

fn containers(pod: &mut Value) -> impl Iterator<Item = &mut Value> {
    let fields = pod.get_mut("spec").and_then(Value::as_object_mut).into_iter().flatten();
    let lists = fields.filter(|(field, _)| ["initContainers", "containers"].contains(&field.as_str()));
    lists.filter_map(|(_, list)| list.as_array_mut()).flatten()
}
