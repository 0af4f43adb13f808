//! Empties the webhook configurations when the mesh's namespace is deleted. They are cluster-scoped, and without control they
//! would refuse pods.

use isthmus_runtime::drain::Drain;
use kube::Client;
use serde_json::json;

use crate::{
    kubectl::{
        dynamic::{DynamicClient, ObjectError},
        reference::{ObjectKind, Reference},
    },
    shared_secret::FIELD_MANAGER,
    webhook_ca_bundle::{INJECTION_CONFIGURATION, VALIDATION_CONFIGURATION},
};

/// Waits for the drain, and empties them if the deletion of the namespace has caused the drain.
pub async fn run(client: Client, namespace: String, drain: Drain) {
    drain.draining().await;
    let objects = DynamicClient::new(client, FIELD_MANAGER);
    let selector = format!("kubernetes.io/metadata.name={namespace}");
    // After an uninstall control has no permissions, and no webhooks either.
    let Ok(found) = objects.list(&ObjectKind::new("v1", "Namespace"), None, &selector).await else { return };
    if !found.iter().any(|namespace| namespace.pointer("/metadata/deletionTimestamp").is_some()) {
        return;
    }
    let patch = json!({ "webhooks": null });
    for (kind, name) in [
        ("MutatingWebhookConfiguration", INJECTION_CONFIGURATION),
        ("ValidatingWebhookConfiguration", VALIDATION_CONFIGURATION),
    ] {
        match objects.patch(&Reference::cluster_scoped("admissionregistration.k8s.io/v1", kind, name), &patch).await {
            Ok(()) | Err(ObjectError { code: Some(404), .. }) => {}
            Err(error) => tracing::warn!(%error, "a webhook outlasts the namespace; run `isthmus uninstall`"),
        }
    }
}
