//! Empties the webhook configurations when the mesh's namespace is deleted. They are cluster-scoped, and without control they
//! would refuse pods.

use kube::Client;
use serde_json::json;

use crate::{
    kubectl::{
        dynamic::{DynamicClient, ObjectError},
        reference::Reference,
    },
    namespaces::Namespaces,
    shared_secret::FIELD_MANAGER,
    webhook_ca_bundle::{INJECTION_CONFIGURATION, VALIDATION_CONFIGURATION},
};

/// Empties them as soon as the namespace is terminating. Kubernetes ends control's pods five seconds later.
pub async fn run(client: Client, namespace: String, namespaces: Namespaces) {
    if namespaces.changed().wait_for(|()| namespaces.is_terminating(&namespace)).await.is_err() {
        return;
    }
    let objects = DynamicClient::new(client, FIELD_MANAGER);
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
