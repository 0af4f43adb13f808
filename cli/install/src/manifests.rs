//! The objects of the Helm chart with their namespace, in the order in which they are applied.

#[cfg(test)]
mod pod_security;
#[cfg(test)]
mod ports_reference;
#[cfg(test)]
mod webhook_selectors;

use anyhow::{Context, Result};
use isthmus_chart::values;
use isthmus_kubernetes::kubectl::reference::Reference;
use serde_json::{Value, json};

/// The chart lacks the namespace, because Helm needs it before it installs anything.
const NAMESPACE: &str = include_str!("../../../deploy/kustomize/base/namespace.yaml");
/// The kind of CRDs.
pub const CRD_KIND: &str = "CustomResourceDefinition";

/// An object to apply.
#[derive(Clone, Debug, PartialEq)]
pub struct Manifest {
    /// Its kind, namespace and name.
    pub reference: Reference,
    /// The object itself.
    pub document: Value,
}

impl Manifest {
    /// Returns true if the object has this kind and name.
    pub fn matches(&self, kind: &str, name: &str) -> bool {
        self.reference.kind.kind == kind && self.reference.name == name
    }
}

/// Returns the objects that the chart has by default.
///
/// # Errors
/// If the chart is invalid, which the tests rule out.
pub fn all() -> Result<Vec<Manifest>> {
    with_values(&json!({}))
}

/// Returns the objects that a section of the values adds when it is enabled, such as `networkPolicy`.
///
/// # Errors
/// If the section needs other values.
pub fn added_by(section: &str) -> Result<Vec<Manifest>> {
    let by_default = all()?;
    let mut objects = with_values(&json!({ section: { "enabled": true } }))?;
    objects.retain(|object| by_default.iter().all(|other| other.reference != object.reference));
    Ok(objects)
}

/// Returns the objects for values, which need not name the cluster.
pub(crate) fn with_values(given: &Value) -> Result<Vec<Manifest>> {
    // `crds.keep` adds an annotation that only Helm reads.
    let mut all = json!({ "cluster": { "name": "unnamed" }, "crds": { "keep": false } });
    values::merge(&mut all, given);
    let mut documents = isthmus_chart::render(&all)?;
    documents.push(serde_saphyr::from_str(NAMESPACE)?);
    let mut objects = vec![];
    for document in documents {
        let reference = Reference::from_document(&document).context("an object of the chart has no name")?;
        objects.push(Manifest { reference, document });
    }
    objects.sort_by_key(|object| apply_order(&object.reference.kind.kind));
    Ok(objects)
}

/// Returns true for a Deployment, StatefulSet or DaemonSet.
#[cfg(test)]
pub fn is_workload(object: &Manifest) -> bool {
    ["Deployment", "StatefulSet", "DaemonSet"].contains(&object.reference.kind.kind.as_str())
}

/// Returns the position of a kind: dependencies come first. Webhooks come last, because until control serves them, no
/// pod that they match can start.
fn apply_order(kind: &str) -> u8 {
    match kind {
        "Namespace" => 0,
        CRD_KIND => 1,
        "Deployment" | "StatefulSet" | "DaemonSet" => 3,
        "ValidatingAdmissionPolicy" | "ValidatingAdmissionPolicyBinding" => 4,
        "MutatingWebhookConfiguration" | "ValidatingWebhookConfiguration" => 5,
        _ => 2,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::release::VERSION;

    #[test]
    fn all_manifests_are_parsed_and_webhooks_come_last() {
        let objects = all().unwrap();
        let text = [
            NAMESPACE,
            include_str!("../../../deploy/kustomize/base/crds.yaml"),
            include_str!("../../../deploy/kustomize/base/isthmus.yaml"),
        ]
        .concat();
        let kinds = text.lines().filter(|line| line.starts_with("kind: ")).count();
        assert_eq!(objects.len(), kinds);
        assert!(objects[0].matches("Namespace", "isthmus-system"));
        assert!(objects.last().unwrap().reference.kind.kind.ends_with("WebhookConfiguration"));
        let order: Vec<_> = objects.iter().map(|object| apply_order(&object.reference.kind.kind)).collect();
        assert!(order.is_sorted());
    }

    #[test]
    fn manifests_are_of_this_version() {
        for object in all().unwrap() {
            let version = object.document.pointer("/metadata/labels/app.kubernetes.io~1version");
            if let Some(version) = version {
                assert_eq!(version, VERSION, "{}: change Chart.yaml", object.reference);
            }
        }
    }
}
