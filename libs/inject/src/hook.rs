//! Redirects the HTTP lifecycle hooks of containers through the sidecar, for the same reason as [probes](crate::probe).

use isthmus_mesh::ports;
use serde_json::{Map, Value, json};

use crate::{
    pod::name,
    probe::{
        containers,
        handler::{MAX_TIMEOUT, ProbeTarget, probe_target},
        sidecar_path,
    },
    status::Hooks,
};

/// The hooks of a container, with the last part of their path on the sidecar.
pub(crate) const KINDS: [(&str, &str); 2] = [("postStart", "poststartz"), ("preStop", "prestopz")];
/// The only kind of hook that the kubelet sends over the network.
pub(crate) const HTTP: &str = "httpGet";

/// Rewrites the hooks of all containers. Adds what the sidecar has to send to `handlers`, by path.
pub(crate) fn rewrite(pod: &mut Value, handlers: &mut Map<String, Value>, warnings: &mut Vec<String>) -> Hooks {
    let mut originals = Hooks::new();
    for container in containers(pod) {
        let container_name = name(container).to_owned();
        for (kind, endpoint) in KINDS {
            let Some(hook) = container.pointer(&format!("/lifecycle/{kind}")).and_then(Value::as_object) else {
                continue;
            };
            let mut handler = match probe_target(hook, container) {
                ProbeTarget::Application(HTTP, Value::Object(handler)) => handler,
                ProbeTarget::Invalid(reason) => {
                    warnings.push(format!("{kind} of container {container_name} {reason}; the hook stays as it is"));
                    continue;
                }
                _ => continue,
            };
            let Some(request) = request_of(container, kind) else { continue };
            // A hook has no timeout. The kubelet ends it together with the container.
            handler.insert("timeoutSeconds".into(), MAX_TIMEOUT.into());
            handler.insert("hook".into(), kind.into());
            let path = sidecar_path(&container_name, endpoint);
            let original = std::mem::replace(request, json!({ "path": path, "port": ports::HEALTH }));
            originals.entry(container_name.clone()).or_default().insert(kind.to_owned(), original);
            handlers.insert(path, handler.into());
        }
    }
    originals
}

/// Restores the original hooks, except those that someone has changed since.
pub(crate) fn restore(pod: &mut Value, originals: &Hooks) {
    for container in containers(pod) {
        let container_name = name(container).to_owned();
        for (kind, endpoint) in KINDS {
            let Some(original) = originals.get(&container_name).and_then(|hooks| hooks.get(kind)) else { continue };
            let Some(request) = request_of(container, kind) else { continue };
            if request.get("path").and_then(Value::as_str) == Some(&sidecar_path(&container_name, endpoint)) {
                request.clone_from(original);
            }
        }
    }
}

fn request_of<'a>(container: &'a mut Value, kind: &str) -> Option<&'a mut Value> {
    container.get_mut("lifecycle")?.get_mut(kind)?.get_mut(HTTP)
}
