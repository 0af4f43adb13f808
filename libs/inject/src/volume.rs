//! The volumes of the sidecar, and their mount paths.

use isthmus_mesh::name::TOKEN_AUDIENCE;
use serde_json::{Value, json};

use crate::{istio, pod::name, settings::Settings};

/// Lifetime of a token in seconds. The kubelet renews it in time.
const TOKEN_SECONDS: u32 = 3600;

/// A volume with its mount.
struct Mount {
    name: &'static str,
    path: &'static str,
    writable: bool,
}

const TOKEN: Mount = Mount { name: "isthmus-token", path: "/var/run/secrets/isthmus", writable: false };
const ISTIO_TOKEN: Mount = Mount { name: istio::TOKEN_VOLUME, path: istio::TOKEN_DIRECTORY, writable: false };
const ROOTS: Mount = Mount { name: "isthmus-roots", path: "/var/run/isthmus/roots", writable: false };
const POD: Mount = Mount { name: "isthmus-pod", path: "/var/run/isthmus/pod", writable: false };
const STATE: Mount = Mount { name: "isthmus-state", path: "/var/lib/isthmus", writable: true };

/// Returns the volumes: the pod's token, the mesh's root certificates, the pod's labels and annotations, the
/// sidecar's state, a token for Istio's certificate authority if there is one, and those that the pod asks for.
///
/// The sidecar can read the token in every pod. The kubelet gives the token to the pod's `fsGroup`, which all containers
/// have; else to the user of the containers, if it is the same for all; else it makes the token readable for everyone.
/// Injection therefore adds no `fsGroup`, which would change group and mode of the files in the application's volumes.
pub(crate) fn volumes(settings: &Settings) -> Vec<Value> {
    let token = |mount: Mount, audience: &str| {
        let token = json!({ "audience": audience, "expirationSeconds": TOKEN_SECONDS, "path": "token" });
        json!({ "name": mount.name, "projected": { "sources": [{ "serviceAccountToken": token }] } })
    };
    let field = |path: &str| json!({ "path": path, "fieldRef": { "fieldPath": format!("metadata.{path}") } });
    let own = [
        token(TOKEN, TOKEN_AUDIENCE),
        json!({ "name": ROOTS.name, "configMap": { "name": "isthmus-roots" } }),
        json!({ "name": POD.name, "downwardAPI": { "items": [field("labels"), field("annotations")] } }),
        json!({ "name": STATE.name, "emptyDir": { "medium": "Memory" } }),
    ];
    let for_istio = settings.has_istio_token.then(|| token(ISTIO_TOKEN, istio::TOKEN_AUDIENCE));
    own.into_iter().chain(for_istio).chain(settings.user_volumes.volumes.iter().cloned()).collect()
}

/// Returns true for the name of a volume that only a proxy mounts.
pub(crate) fn is_reserved(name: &str) -> bool {
    [TOKEN, ISTIO_TOKEN, ROOTS, POD, STATE].iter().any(|mount| mount.name == name)
}

/// Returns true for the volume with a proxy's token.
pub(crate) fn is_token(volume: &Value) -> bool {
    let audience = volume.pointer("/projected/sources/0/serviceAccountToken/audience").and_then(Value::as_str);
    name(volume) == TOKEN.name && audience == Some(TOKEN_AUDIENCE)
}

/// Returns the mounts of the volumes.
pub(crate) fn mounts(settings: &Settings) -> Value {
    let mount = |mount: Mount| {
        let mut value = json!({ "name": mount.name, "mountPath": mount.path });
        if let Some(fields) = value.as_object_mut().filter(|_| !mount.writable) {
            fields.insert("readOnly".into(), true.into());
        }
        value
    };
    let own = [TOKEN, ROOTS, POD, STATE].into_iter().chain(settings.has_istio_token.then_some(ISTIO_TOKEN));
    own.map(mount).chain(settings.user_volumes.mounts.iter().cloned()).collect()
}
