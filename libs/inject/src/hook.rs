//! Redirects the HTTP lifecycle hooks of containers through the sidecar, for the same reason as [probes](crate::probe).
//!
//! Every pod reaches that port of the sidecar, and a hook may stop the application. So the kubelet's request and the sidecar's
//! handler share a secret. It is in a header and not in the path, because Events quote the path, and because the injectors of all
//! releases know a rewritten hook by its path.

use isthmus_mesh::{interception::HOOK_SECRET_HEADER, ports};
use serde_json::{Map, Value, json};

use crate::{
    pod::{Pod, list_at, name},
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
const HEADERS: &str = "httpHeaders";
/// The hexadecimal digits of a secret.
const SECRET_LENGTH: usize = 32;

/// Returns the secret that the hooks of a pod have, so that a second injection changes nothing, or else a new secret.
pub(crate) fn secret_for(pod: Pod<'_>) -> String {
    let hooks = pod.containers().filter_map(|container| container.get("lifecycle")?.as_object()).flat_map(Map::values);
    let headers = hooks.filter_map(|hook| hook.get(HTTP)?.get(HEADERS)?.as_array()).flatten();
    headers
        .filter(|header| name(header) == HOOK_SECRET_HEADER)
        .filter_map(|header| header.get("value")?.as_str())
        .find(|secret| secret.len() == SECRET_LENGTH && secret.bytes().all(|byte| byte.is_ascii_hexdigit()))
        .map_or_else(|| format!("{:0SECRET_LENGTH$x}", rand::random::<u128>()), str::to_owned)
}

/// Returns the request of a handler as the application gets it.
pub(crate) fn without_secret(mut request: Value) -> Value {
    let Some(fields) = request.as_object_mut() else { return request };
    if let Some(Value::Array(headers)) = fields.get_mut(HEADERS) {
        headers.retain(|header| name(header) != HOOK_SECRET_HEADER);
        if headers.is_empty() {
            fields.remove(HEADERS);
        }
    }
    request
}

/// Rewrites the hooks of all containers. Adds what the sidecar has to send to `handlers`, by path.
pub(crate) fn rewrite(
    pod: &mut Value,
    secret: &str,
    handlers: &mut Map<String, Value>,
    warnings: &mut Vec<String>,
) -> Hooks {
    let header = json!({ "name": HOOK_SECRET_HEADER, "value": secret });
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
            if let Some(headers) = handler.get_mut(HTTP).and_then(|request| list_at(request, HEADERS)) {
                headers.push(header.clone());
            }
            let path = sidecar_path(&container_name, endpoint);
            let redirected = json!({ "path": path, "port": ports::HEALTH, HEADERS: [header] });
            let original = std::mem::replace(request, redirected);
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
