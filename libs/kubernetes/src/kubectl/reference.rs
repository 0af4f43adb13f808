//! References to objects of any kind, parsed from documents and printed for people.

use std::fmt;

use kube::{api::ApiResource, core::GroupVersionKind};
use serde_json::Value;

/// API version and kind.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ObjectKind {
    /// `apps/v1`, `v1`.
    pub api_version: String,
    /// `Deployment`.
    pub kind: String,
}

impl ObjectKind {
    /// Creates a kind from both names.
    #[must_use]
    pub fn new(api_version: &str, kind: &str) -> Self {
        Self { api_version: api_version.to_owned(), kind: kind.to_owned() }
    }

    /// Its API group; empty for the core group.
    #[must_use]
    pub fn group(&self) -> &str {
        self.api_version.split_once('/').map_or("", |(group, _)| group)
    }

    /// Its plural, as in API paths. It is derived from the name, which is correct for all kinds that the mesh applies.
    #[must_use]
    pub fn plural(&self) -> String {
        self.api_resource().plural
    }

    pub(crate) fn api_resource(&self) -> ApiResource {
        let version = self.api_version.rsplit('/').next().unwrap_or_default();
        ApiResource::from_gvk(&GroupVersionKind::gvk(self.group(), version, &self.kind))
    }
}

/// Kind, namespace and name of an object.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Reference {
    /// Its kind.
    pub kind: ObjectKind,
    /// Its namespace; `None` for cluster-scoped objects.
    pub namespace: Option<String>,
    /// Its name.
    pub name: String,
}

impl Reference {
    /// Refers to a cluster-scoped object.
    #[must_use]
    pub fn cluster_scoped(api_version: &str, kind: &str, name: &str) -> Self {
        Self { kind: ObjectKind::new(api_version, kind), namespace: None, name: name.to_owned() }
    }

    /// Refers to an object in a namespace.
    #[must_use]
    pub fn namespaced(api_version: &str, kind: &str, namespace: &str, name: &str) -> Self {
        Self { namespace: Some(namespace.to_owned()), ..Self::cluster_scoped(api_version, kind, name) }
    }

    /// Refers to the object of a document; `None` if the document has no kind or no name.
    #[must_use]
    pub fn from_document(document: &Value) -> Option<Self> {
        let text = |pointer: &str| document.pointer(pointer).and_then(Value::as_str);
        let kind = ObjectKind::new(text("/apiVersion")?, text("/kind")?);
        let namespace = text("/metadata/namespace").map(ToOwned::to_owned);
        Some(Self { kind, namespace, name: text("/metadata/name")?.to_owned() })
    }
}

impl fmt::Display for Reference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.namespace {
            Some(namespace) => write!(f, "{} {namespace}/{}", self.kind.kind, self.name),
            None => write!(f, "{} {}", self.kind.kind, self.name),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_document_names_its_object_and_kinds_have_the_right_plural() {
        let document =
            json!({ "apiVersion": "apps/v1", "kind": "Deployment", "metadata": { "name": "a", "namespace": "b" } });
        let object = Reference::from_document(&document).unwrap();
        assert_eq!(object, Reference::namespaced("apps/v1", "Deployment", "b", "a"));
        assert_eq!((object.to_string(), object.kind.group()), ("Deployment b/a".into(), "apps"));
        assert_eq!(Reference::from_document(&json!({ "kind": "Pod" })), None);
        for (kind, plural) in [
            ("NetworkPolicy", "networkpolicies"),
            ("ValidatingAdmissionPolicy", "validatingadmissionpolicies"),
            ("StorageClass", "storageclasses"),
            ("MutatingWebhookConfiguration", "mutatingwebhookconfigurations"),
        ] {
            assert_eq!(ObjectKind::new("a/v1", kind).plural(), plural);
        }
        assert_eq!(ObjectKind::new("v1", "Pod").group(), "");
    }
}
