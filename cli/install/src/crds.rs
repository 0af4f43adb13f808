//! Pure: whether `isthmus install` may write a CRD that exists. ServiceExport and ServiceImport are a standard of
//! Kubernetes, VirtualService and DestinationRule are Istio's, and others may have installed them, in newer versions.

use std::collections::BTreeSet;

use isthmus_access::json::{list_at, text_at};
use serde_json::Value;

use crate::ownership::{is_created_by_mesh, other_definers};

/// The API group whose kinds only the mesh defines.
const OWN_GROUP: &str = "isthmus.dev";

/// Returns why an existing CRD stays as it is, or `None` if `new` may replace it.
pub fn reason_to_keep(existing: &Value, new: &Value) -> Option<String> {
    let new_versions = served_versions(new);
    let lost: Vec<_> = served_versions(existing).difference(&new_versions).copied().collect();
    if !lost.is_empty() {
        return Some(format!("it also serves {}, which this release does not have", lost.join(", ")));
    }
    if text_at(new, "/spec/group") == OWN_GROUP || is_created_by_mesh(existing) {
        return None;
    }
    let owner = match other_definers(existing).as_slice() {
        [] => "others have installed it".to_owned(),
        definers => format!("{} has installed it", definers.join(", ")),
    };
    let missing = missing_fields(existing, new);
    let consequence = match missing.as_slice() {
        [] => String::new(),
        fields => format!("; without {} in its schema, the mesh cannot read these fields", fields.join(", ")),
    };
    Some(format!("{owner}{consequence}"))
}

fn served_versions(crd: &Value) -> BTreeSet<&str> {
    let served =
        list_at(crd, "/spec/versions").iter().filter(|version| version.get("served") == Some(&Value::Bool(true)));
    served.map(|version| text_at(version, "/name")).collect()
}

/// Returns the fields of `spec` that the new schema has and the existing one would drop.
fn missing_fields(existing: &Value, new: &Value) -> Vec<String> {
    let spec = |version: &Value| version.pointer("/schema/openAPIV3Schema/properties/spec").cloned();
    let fields = |crd: &Value| -> BTreeSet<String> {
        let specs = list_at(crd, "/spec/versions").iter().filter_map(spec);
        specs
            .filter_map(|spec| Some(spec.get("properties")?.as_object()?.keys().cloned().collect::<Vec<_>>()))
            .flatten()
            .collect()
    };
    let keeps_all = |version: &Value| {
        spec(version).is_some_and(|spec| spec.get("x-kubernetes-preserve-unknown-fields") == Some(&Value::Bool(true)))
    };
    if list_at(existing, "/spec/versions").iter().any(keeps_all) {
        return vec![];
    }
    fields(new).difference(&fields(existing)).map(|field| format!("spec.{field}")).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::manifests::{self, CRD_KIND};

    fn installed(name: &str, managed_by: &str, change: impl FnOnce(&mut Value)) -> (Value, Value) {
        let all = manifests::all().unwrap().into_iter().chain(manifests::added_by("istioCRDs").unwrap());
        let new = all.into_iter().find(|object| object.matches(CRD_KIND, name)).unwrap().document;
        let mut existing = new.clone();
        existing["metadata"]["labels"]["app.kubernetes.io/managed-by"] = json!(managed_by);
        change(&mut existing);
        (existing, new)
    }

    const EXPORTS: &str = "serviceexports.multicluster.x-k8s.io";

    #[test]
    fn own_crds_are_upgraded_and_those_of_others_stay() {
        for name in ["failoverpolicies.isthmus.dev", EXPORTS, "virtualservices.networking.istio.io"] {
            let (existing, new) = installed(name, "isthmus-install", |_| {});
            assert_eq!(reason_to_keep(&existing, &new), None, "{name}");
        }
        let (existing, new) = installed(EXPORTS, "submariner", |_| {});
        assert_eq!(reason_to_keep(&existing, &new).unwrap(), "others have installed it");
        let (existing, new) = installed("meshclusters.isthmus.dev", "", |_| {});
        assert_eq!(reason_to_keep(&existing, &new), None, "nobody else defines this kind");
    }

    #[test]
    fn a_crd_with_further_versions_is_never_replaced() {
        let add_version = |crd: &mut Value| {
            let versions = crd["spec"]["versions"].as_array_mut().unwrap();
            let mut newer = versions[0].clone();
            newer["name"] = json!("v1");
            versions.push(newer);
        };
        for name in [EXPORTS, "failoverpolicies.isthmus.dev"] {
            let (existing, new) = installed(name, "isthmus-install", add_version);
            assert_eq!(reason_to_keep(&existing, &new).unwrap(), "it also serves v1, which this release does not have");
        }
    }

    #[test]
    fn fields_that_the_schema_of_others_lacks_are_named() {
        let (existing, new) = installed(EXPORTS, "", |crd| {
            for version in crd["spec"]["versions"].as_array_mut().unwrap() {
                let schema = &mut version["schema"]["openAPIV3Schema"];
                schema["properties"]["spec"]["properties"].as_object_mut().unwrap().remove("consumers");
            }
        });
        assert!(reason_to_keep(&existing, &new).unwrap().contains("without spec.consumers in its schema"));
    }
}
