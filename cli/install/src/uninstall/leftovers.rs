//! Pure: explains which objects are left after an uninstall.

use std::collections::BTreeMap;

use isthmus_access::json::{list_at, text_at};
use isthmus_args::UninstallArgs;
use isthmus_inject::status::proxy_container;
use isthmus_mesh::name::SYSTEM_NAMESPACE;
use serde_json::Value;

use crate::{gated_pods, ownership::managed_by, release::FIELD_MANAGER, rollout::kind_and_name};

/// Returns each object that is left, with the reason.
pub fn describe_leftovers(objects: &[Value], uninstall: &UninstallArgs) -> Vec<(String, String)> {
    let mut leftovers: Vec<_> = objects.iter().filter_map(|object| reason_kept(object, uninstall)).collect();
    let mut pods = BTreeMap::<&str, usize>::new();
    for pod in objects.iter().filter(|object| has_sidecar(object)) {
        *pods.entry(text_at(pod, "/metadata/namespace")).or_default() += 1;
    }
    leftovers.extend(pods.iter().map(|(namespace, count)| {
        let reason = format!(
            "their sidecars run with their last configuration; remove them with `kubectl -n {namespace} rollout \
             restart deployment`"
        );
        (format!("{count} pods in {namespace}"), reason)
    }));
    leftovers.extend(gated_pods::describe(objects));
    leftovers
}

fn reason_kept(object: &Value, uninstall: &UninstallArgs) -> Option<(String, String)> {
    let name = text_at(object, "/metadata/name");
    // After a dry run all objects still exist, so only those are listed that an uninstall keeps.
    let reason = match text_at(object, "/kind") {
        "CustomResourceDefinition" if uninstall.keep_crds => "--keep-crds".to_owned(),
        "Secret" if name == "cacerts" => "your own certificate authority".to_owned(),
        "Secret" | "PersistentVolumeClaim" if uninstall.keep_state => "--keep-state".to_owned(),
        "Namespace" if uninstall.keep_state => "--keep-state".to_owned(),
        "Namespace" if managed_by(object) != FIELD_MANAGER => {
            format!("`isthmus install` did not create it; delete it with `kubectl delete namespace {name}`")
        }
        "PersistentVolume" if text_at(object, "/spec/claimRef/namespace") == SYSTEM_NAMESPACE => {
            if text_at(object, "/spec/persistentVolumeReclaimPolicy") != "Retain" {
                return None;
            }
            format!(
                "its reclaim policy retains the data of the federation member; delete it with `kubectl delete pv \
                 {name}`"
            )
        }
        _ => return None,
    };
    Some((kind_and_name(object), reason))
}

fn has_sidecar(object: &Value) -> bool {
    let is_sidecar = |container: &Value| text_at(container, "/name") == proxy_container(object);
    text_at(object, "/kind") == "Pod" && list_at(object, "/spec/initContainers").iter().any(is_sidecar)
}

#[cfg(test)]
mod tests {
    use isthmus_inject::names::{PROXY_CONTAINER, WAIT_CONTAINER};
    use serde_json::json;

    use super::*;
    use isthmus_output::{OutputArgs, OutputFormat};

    fn uninstall(keep_crds: bool, keep_state: bool) -> UninstallArgs {
        UninstallArgs {
            keep_crds,
            keep_state,
            force: false,
            yes: true,
            dry_run: false,
            output: OutputArgs { output: OutputFormat::Table },
        }
    }

    fn object(kind: &str, name: &str) -> Value {
        json!({ "apiVersion": "v1", "kind": kind, "metadata": { "name": name } })
    }

    #[test]
    fn kept_and_foreign_objects_are_reported() {
        let objects = [
            object("CustomResourceDefinition", "c"),
            object("Secret", "isthmus-ca"),
            object("Secret", "cacerts"),
            object("Namespace", "isthmus-system"),
        ];
        let leftovers = |uninstall: &UninstallArgs| {
            describe_leftovers(&objects, uninstall).into_iter().map(|(object, _)| object).collect::<Vec<_>>()
        };
        assert_eq!(leftovers(&uninstall(false, false)), ["Secret cacerts", "Namespace isthmus-system"]);
        assert_eq!(
            leftovers(&uninstall(true, false)),
            ["CustomResourceDefinition c", "Secret cacerts", "Namespace isthmus-system"]
        );
        let with_state = describe_leftovers(&objects, &uninstall(false, true));
        assert_eq!(with_state[0], ("Secret isthmus-ca".into(), "--keep-state".into()));
    }

    #[test]
    fn remaining_sidecars_and_retained_volumes_are_reported() {
        let pod = |name: &str| json!({ "kind": "Pod", "metadata": { "name": "a", "namespace": "n" }, "spec": { "initContainers": [{ "name": name }] } });
        let volume = |policy: &str| {
            json!({
                "kind": "PersistentVolume", "metadata": { "name": "v" },
                "spec": { "claimRef": { "namespace": "isthmus-system" }, "persistentVolumeReclaimPolicy": policy },
            })
        };
        let objects = [pod(PROXY_CONTAINER), pod(PROXY_CONTAINER), pod("other"), volume("Delete"), volume("Retain")];
        let leftovers = describe_leftovers(&objects, &uninstall(false, false));
        let names: Vec<_> = leftovers.into_iter().map(|(object, _)| object).collect();
        assert_eq!(names, ["PersistentVolume v", "2 pods in n"]);
        assert_eq!(describe_leftovers(&[pod(WAIT_CONTAINER)], &uninstall(false, false))[0].0, "pods a in n");
    }
}
