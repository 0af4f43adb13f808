//! Pure: whether the mesh created an object. `isthmus uninstall` deletes nothing else, and `isthmus install` changes no
//! CRD of others.
//!
//! The proof is what the creator wrote on the object: the label `app.kubernetes.io/managed-by`, and for Helm the
//! annotation with the release's namespace. Older releases of `isthmus install` also labelled CRDs that existed before.
//! For those, the API server's list of field managers shows who else defines the kind.

use isthmus_access::json::{list_at, text_at};
use isthmus_mesh::name::SYSTEM_NAMESPACE;
use serde_json::Value;

use crate::{manifests::CRD_KIND, release::FIELD_MANAGER};

/// The label value of objects that control creates.
const CONTROL: &str = "isthmus-control";
/// The label value of objects that Helm creates, and the prefix of its field managers.
const HELM: (&str, &str) = ("Helm", "helm");
/// The start of the names of the federation member's volume claims.
const MEMBER_CLAIM_PREFIX: &str = "state-isthmus-federation-";

/// Returns the label `app.kubernetes.io/managed-by` of an object.
pub fn managed_by(object: &Value) -> &str {
    text_at(object, "/metadata/labels/app.kubernetes.io~1managed-by")
}

/// Returns true if `isthmus install`, the Helm chart or control created the object.
pub fn is_created_by_mesh(object: &Value) -> bool {
    let name = text_at(object, "/metadata/name");
    match text_at(object, "/kind") {
        CRD_KIND => is_installed(object) && other_definers(object).is_empty(),
        "Namespace" => managed_by(object) == FIELD_MANAGER,
        // The StatefulSet controller creates the claims, with the labels of the template.
        "PersistentVolumeClaim" => {
            name.starts_with(MEMBER_CLAIM_PREFIX)
                && text_at(object, "/metadata/labels/app.kubernetes.io~1name") == "isthmus"
        }
        // Control creates its Lease without labels.
        "Lease" => name == CONTROL && text_at(object, "/metadata/namespace") == SYSTEM_NAMESPACE,
        _ => is_installed(object) || managed_by(object) == CONTROL,
    }
}

fn is_installed(object: &Value) -> bool {
    managed_by(object) == FIELD_MANAGER || managed_by(object) == HELM.0 && is_in_helm_release(object)
}

/// Returns true if the object belongs to a Helm release in `isthmus-system`, or did before `isthmus install` took it
/// over.
fn is_in_helm_release(object: &Value) -> bool {
    text_at(object, "/metadata/annotations/meta.helm.sh~1release-namespace") == SYSTEM_NAMESPACE
}

/// Returns the programs other than the mesh's installers that define the kind of a CRD. Whoever creates or replaces a CRD
/// sets `spec.group`; whoever only labels it does not.
pub fn other_definers(crd: &Value) -> Vec<&str> {
    let is_installer = |manager: &str| {
        manager == FIELD_MANAGER || manager.to_lowercase().starts_with(HELM.1) && is_in_helm_release(crd)
    };
    let entries = list_at(crd, "/metadata/managedFields").iter();
    let definers = entries.filter(|entry| entry.pointer("/fieldsV1/f:spec/f:group").is_some());
    definers.map(|entry| text_at(entry, "/manager")).filter(|manager| !is_installer(manager)).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn object(kind: &str, name: &str, managed_by: &str) -> Value {
        json!({ "kind": kind, "metadata": {
            "name": name, "namespace": SYSTEM_NAMESPACE, "labels": { "app.kubernetes.io/managed-by": managed_by }
        } })
    }

    fn crd(managed_by: &str, release_namespace: &str, definers: &[&str]) -> Value {
        let mut crd = object(CRD_KIND, "serviceexports.multicluster.x-k8s.io", managed_by);
        let entry = |manager: &&str| json!({ "manager": manager, "fieldsV1": { "f:spec": { "f:group": {} } } });
        let mut entries: Vec<_> = definers.iter().map(entry).collect();
        entries.push(json!({ "manager": "kubectl-label", "fieldsV1": { "f:metadata": { "f:labels": {} } } }));
        crd["metadata"]["managedFields"] = json!(entries);
        crd["metadata"]["annotations"] = json!({ "meta.helm.sh/release-namespace": release_namespace });
        crd
    }

    #[test]
    fn only_labels_of_the_meshs_own_programs_prove_that_it_created_an_object() {
        for (managed_by, expected) in
            [(FIELD_MANAGER, true), (CONTROL, true), ("", false), ("Helm", false), ("argocd", false)]
        {
            assert_eq!(is_created_by_mesh(&object("ConfigMap", "a", managed_by)), expected, "{managed_by}");
        }
        assert!(!is_created_by_mesh(&object("Namespace", "isthmus-system", "Helm")));
        assert!(is_created_by_mesh(&object("Lease", "isthmus-control", "")));
        assert!(!is_created_by_mesh(&object("Lease", "somebody", "")));
    }

    #[test]
    fn a_crd_that_others_define_too_is_not_the_meshs() {
        assert!(is_created_by_mesh(&crd(FIELD_MANAGER, "", &[FIELD_MANAGER])));
        assert!(is_created_by_mesh(&crd("Helm", SYSTEM_NAMESPACE, &["helm"])));
        assert!(is_created_by_mesh(&crd(FIELD_MANAGER, SYSTEM_NAMESPACE, &["helm", FIELD_MANAGER])));
        // Release 0.1.0 labelled and replaced what others had installed.
        let taken_over = crd(FIELD_MANAGER, "", &["kubectl-client-side-apply", FIELD_MANAGER]);
        assert_eq!(other_definers(&taken_over), ["kubectl-client-side-apply"]);
        assert!(!is_created_by_mesh(&taken_over));
        assert!(!is_created_by_mesh(&crd("Helm", "submariner", &["helm"])));
        assert!(!is_created_by_mesh(&crd("", "", &["kubectl"])));
    }
}
