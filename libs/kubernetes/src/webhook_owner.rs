//! Lets the webhook configurations end with the mesh's namespace. They are cluster-scoped, and without control they refuse pods.
//!
//! The namespace becomes their owner only once it is being deleted, because Argo CD does not prune an object that has an owner.

use isthmus_runtime::drain::Drain;
use kube::Client;
use serde_json::{Value, json};

use crate::{
    kubectl::{
        dynamic::{DynamicClient, ObjectError},
        reference::{ObjectKind, Reference},
    },
    shared_secret::FIELD_MANAGER,
    webhook_ca_bundle::{INJECTION_CONFIGURATION, VALIDATION_CONFIGURATION},
};

/// Waits for the drain, and sets the owner if the deletion of the namespace has caused the drain.
pub async fn run(client: Client, namespace: String, drain: Drain) {
    drain.draining().await;
    let objects = DynamicClient::new(client, FIELD_MANAGER);
    let selector = format!("kubernetes.io/metadata.name={namespace}");
    // After an uninstall control has no permissions, and no webhooks either.
    let Ok(found) = objects.list(&ObjectKind::new("v1", "Namespace"), None, &selector).await else { return };
    let Some(patch) = found.first().and_then(owner_patch) else { return };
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

fn owner_patch(namespace: &Value) -> Option<Value> {
    let metadata = namespace.get("metadata")?;
    metadata.get("deletionTimestamp")?;
    let owner =
        json!({ "apiVersion": "v1", "kind": "Namespace", "name": metadata.get("name"), "uid": metadata.get("uid") });
    Some(json!({ "metadata": { "ownerReferences": [owner] } }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_namespace_that_is_being_deleted_becomes_the_owner() {
        let mut namespace = json!({ "metadata": { "name": "mesh", "uid": "7" } });
        assert_eq!(owner_patch(&namespace), None);
        namespace["metadata"]["deletionTimestamp"] = "2027-01-01T00:00:00Z".into();
        assert_eq!(owner_patch(&namespace).unwrap()["metadata"]["ownerReferences"][0]["uid"], "7");
    }
}
