//! Recognises the additions in a copy of an injected pod. `kubectl debug --copy-to` and similar tools keep the
//! specification, and drop the annotation that lists the additions.

use std::collections::BTreeSet;

use isthmus_mesh::model::node_pod::GATE_COMMAND;
use serde_json::{Map, Value};

use crate::{
    container::PROBES_VARIABLE,
    hook,
    names::{CAPTURE_CONTAINER, ISTIO_PROXY_CONTAINER, PROXY_CONTAINER, WAIT_CONTAINER},
    pod::{Pod, name},
    probe,
    status::Status,
    volume, workload_api,
};

/// Returns the status that a pod has lost. `None`: it is no copy of a pod with a sidecar.
pub(crate) fn lost_status(pod: Pod<'_>) -> Option<Status> {
    // The volumes tell, because a copy may lack all init containers. In a gateway, an ordinary container uses them.
    let mut mounts = items(pod.0, "/spec/containers").iter().flat_map(|container| items(container, "/volumeMounts"));
    if !pod.volumes().any(volume::is_token) || mounts.any(|mount| volume::is_reserved(name(mount))) {
        return None;
    }
    let added = Vec::from_iter(items(pod.0, "/spec/initContainers").iter().filter(|container| is_added(container)));
    let volumes = pod.volumes().map(name).filter(|name| volume::is_reserved(name) || *name == workload_api::VOLUME);
    let mut status = Status {
        containers: BTreeSet::from_iter(added.iter().map(|container| name(container).to_owned())),
        volumes: volumes.map(str::to_owned).collect(),
        ..Status::default()
    };
    if let Some(handlers) = added.into_iter().find_map(handlers_of) {
        pod.containers().for_each(|container| recover_originals(&mut status, name(container), &handlers));
    }
    Some(status)
}

fn items<'a>(object: &'a Value, pointer: &str) -> &'a [Value] {
    object.pointer(pointer).and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default()
}

/// Returns true for a container of the mesh. The name alone may be that of a user's container, or of Istio's.
fn is_added(container: &Value) -> bool {
    let arguments = Vec::from_iter(items(container, "/args").iter().filter_map(Value::as_str));
    matches!(
        (name(container), arguments.as_slice()),
        (CAPTURE_CONTAINER, ["capture", ..])
            | (WAIT_CONTAINER, [GATE_COMMAND, ..])
            | (PROXY_CONTAINER | ISTIO_PROXY_CONTAINER, ["proxy", "--pod"])
    )
}

/// Returns the probes and hooks that a sidecar runs for the kubelet, by path.
fn handlers_of(sidecar: &Value) -> Option<Map<String, Value>> {
    let variable = items(sidecar, "/env").iter().find(|variable| name(variable) == PROBES_VARIABLE)?;
    serde_json::from_str(&variable.get("value")?.as_str()?.replace("$$", "$")).ok()
}

fn recover_originals(status: &mut Status, container: &str, handlers: &Map<String, Value>) {
    let handler = |endpoint: &str| handlers.get(&probe::sidecar_path(container, endpoint))?.as_object().cloned();
    for (kind, endpoint) in probe::KINDS {
        let Some(mut original) = handler(endpoint) else { continue };
        original.remove("timeoutSeconds");
        status.probes.entry(container.to_owned()).or_default().insert(kind.to_owned(), original);
    }
    for (kind, endpoint) in hook::KINDS {
        let Some(original) = handler(endpoint).and_then(|mut handler| handler.remove(hook::HTTP)) else { continue };
        status.hooks.entry(container.to_owned()).or_default().insert(kind.to_owned(), hook::without_secret(original));
    }
}
