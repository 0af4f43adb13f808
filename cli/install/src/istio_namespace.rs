//! The objects of an installation in `istio-system` and `istio-ingress`, where its gateways may run. These namespaces are
//! shared with Istio and with users, so the mesh takes nothing over there, and never deletes them.

use anyhow::{Result, bail};
use isthmus_kubernetes::kubectl::{
    dynamic::{DynamicClient, ObjectError},
    reference::{ObjectKind, Reference},
};
use isthmus_mesh::model::ingress::{GatewayNames, IngressNamespace};
use serde_json::Value;

use super::{manifests::Manifest, release::FIELD_MANAGER};
use crate::ownership::is_created_by_mesh;

/// The namespace of the gateways under the names of `istioctl install`.
pub const NAMESPACE: &str = GatewayNames::Istio.namespace();
/// The kinds that the gateways have there.
const KINDS: [&str; 5] = ["Deployment", "Pod", "PodDisruptionBudget", "Service", "ServiceAccount"];

/// Returns the objects of a kind that match a selector of the mesh's labels.
///
/// # Errors
/// If the API server does not answer.
pub async fn list(client: &DynamicClient, kind: &ObjectKind, selector: &str) -> Result<Vec<Value>, ObjectError> {
    if !KINDS.contains(&kind.kind.as_str()) {
        return Ok(vec![]);
    }
    let mut found = vec![];
    for namespace in IngressNamespace::NAMES {
        match client.list(kind, Some(namespace), selector).await {
            // Most installations have nothing there, so their users need no permission for the namespace.
            Err(ObjectError { code: Some(403), .. }) => {}
            result => found.extend(result?),
        }
    }
    Ok(found)
}

/// Checks that none of the objects would replace one of Istio's gateways, before anything is changed.
///
/// # Errors
/// If something else has created one of them, or the API server does not answer.
pub async fn check_names_are_free(client: &DynamicClient, objects: &[Manifest]) -> Result<()> {
    for Manifest { reference, .. } in objects {
        if reference.namespace.as_deref().is_some_and(|namespace| IngressNamespace::NAMES.contains(&namespace)) {
            check_is_free(reference, client.find(reference).await?.as_ref())?;
        }
    }
    Ok(())
}

fn check_is_free(reference: &Reference, existing: Option<&Value>) -> Result<()> {
    if existing.is_some_and(|existing| !is_created_by_mesh(existing)) {
        let kind = reference.kind.kind.to_lowercase();
        let namespace = reference.namespace.as_deref().unwrap_or(NAMESPACE);
        bail!(
            "{reference} exists and the mesh did not create it, so these values would replace a gateway of Istio; \
             remove that gateway first, or hand the object over with `kubectl -n {namespace} label --overwrite {kind} {} \
             app.kubernetes.io/managed-by={FIELD_MANAGER}`",
            reference.name
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_service_of_istio_is_not_taken_over_unasked() {
        let reference = Reference::namespaced("v1", "Service", NAMESPACE, "istio-ingressgateway");
        let service = |manager: &str| json!({ "kind": "Service", "metadata": { "labels": { "app.kubernetes.io/managed-by": manager } } });
        assert!(check_is_free(&reference, None).is_ok());
        assert!(check_is_free(&reference, Some(&service(FIELD_MANAGER))).is_ok());
        let error = check_is_free(&reference, Some(&service("Helm"))).unwrap_err().to_string();
        assert!(error.contains("label --overwrite service istio-ingressgateway"), "{error}");
    }
}
