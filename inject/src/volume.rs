//! The volumes of the sidecar, and their mount paths.

use isthmus_core::name::TOKEN_AUDIENCE;
use serde_json::{Value, json};

use crate::user_volume::UserVolumes;

/// Lifetime of a token in seconds. The kubelet renews it in time.
const TOKEN_SECONDS: u32 = 3600;

/// A volume with its mount.
struct Mount {
    name: &'static str,
    path: &'static str,
    writable: bool,
}

const TOKEN: Mount = Mount { name: "isthmus-token", path: "/var/run/secrets/isthmus", writable: false };
const ROOTS: Mount = Mount { name: "isthmus-roots", path: "/var/run/isthmus/roots", writable: false };
const POD: Mount = Mount { name: "isthmus-pod", path: "/var/run/isthmus/pod", writable: false };
const STATE: Mount = Mount { name: "isthmus-state", path: "/var/lib/isthmus", writable: true };

/// Returns the volumes: the pod's token, the mesh's root certificates, the pod's labels and annotations, the
/// sidecar's state, and those that the pod asks for.
///
/// The sidecar can read the token in every pod. The kubelet gives the token to the pod's `fsGroup`, which all containers
/// have; else to the user of the containers, if it is the same for all; else it makes the token readable for everyone.
/// Injection therefore adds no `fsGroup`, which would change group and mode of the files in the application's volumes.
pub(crate) fn volumes(user: &UserVolumes) -> Vec<Value> {
    let token = json!({ "audience": TOKEN_AUDIENCE, "expirationSeconds": TOKEN_SECONDS, "path": "token" });
    let field = |path: &str| json!({ "path": path, "fieldRef": { "fieldPath": format!("metadata.{path}") } });
    let own = [
        json!({ "name": TOKEN.name, "projected": { "sources": [{ "serviceAccountToken": token }] } }),
        json!({ "name": ROOTS.name, "configMap": { "name": "isthmus-roots" } }),
        json!({ "name": POD.name, "downwardAPI": { "items": [field("labels"), field("annotations")] } }),
        json!({ "name": STATE.name, "emptyDir": { "medium": "Memory" } }),
    ];
    own.into_iter().chain(user.volumes.iter().cloned()).collect()
}

/// Returns the mounts of the volumes.
pub(crate) fn mounts(user: &UserVolumes) -> Value {
    let mount = |mount: &Mount| {
        let mut value = json!({ "name": mount.name, "mountPath": mount.path });
        if let Some(fields) = value.as_object_mut().filter(|_| !mount.writable) {
            fields.insert("readOnly".into(), true.into());
        }
        value
    };
    [TOKEN, ROOTS, POD, STATE].iter().map(mount).chain(user.mounts.iter().cloned()).collect()
}
