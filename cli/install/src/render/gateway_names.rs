//! Pure: moves the ingress and the egress gateway to `istio-system`, under Istio's names.

use anyhow::Result;
use isthmus_access::json::text_at;
use isthmus_core::model::ingress::GatewayNames;
use isthmus_kubernetes::kubectl::reference::Reference;
use serde_json::json;

use super::{Manifest, Release, is_workload, roles, set_at};

const NAMESPACE: &str = GatewayNames::Istio.namespace();

/// Moves the objects of the gateways that are enabled, and adds their namespace. The namespace has no label, so that
/// nothing takes it for the mesh's own and deletes it.
pub(super) fn use_istio_names(objects: &mut Vec<Manifest>, release: &Release) -> Result<()> {
    for object in objects.iter_mut() {
        let component = text_at(&object.document, "/metadata/labels/app.kubernetes.io~1component");
        if ["ingress", "egress"].contains(&component) {
            let account = GatewayNames::Istio.service_account(&format!("{component}gateway"));
            move_object(object, account, release)?;
        }
    }
    if objects.iter().any(|object| object.reference.namespace.as_deref() == Some(NAMESPACE)) {
        let reference = Reference::cluster_scoped("v1", "Namespace", NAMESPACE);
        let document = json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": NAMESPACE } });
        objects.insert(0, Manifest { reference, document });
    }
    Ok(())
}

fn move_object(object: &mut Manifest, account: &str, release: &Release) -> Result<()> {
    object.reference.namespace = Some(NAMESPACE.into());
    set_at(&mut object.document, &["metadata", "namespace"], json!(NAMESPACE))?;
    if object.reference.kind.kind == "ServiceAccount" {
        account.clone_into(&mut object.reference.name);
        set_at(&mut object.document, &["metadata", "name"], json!(account))?;
    }
    if is_workload(object) {
        set_at(&mut object.document, &["spec", "template", "spec", "serviceAccountName"], json!(account))?;
        // A pod cannot read a ConfigMap of another namespace.
        roles::set_variable(std::slice::from_mut(object), "ISTHMUS_MESH", &release.mesh)?;
        roles::set_variable(std::slice::from_mut(object), "ISTHMUS_CLUSTER", &release.cluster)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render::manifests;
    use isthmus_args::settings::Setting;

    fn render(settings: &[&str]) -> Vec<Manifest> {
        let settings: Vec<Setting> = settings.iter().map(|text| text.parse().unwrap()).collect();
        manifests(&Release::new("us-east", "mesh.example", None, &settings), true).unwrap()
    }

    #[test]
    fn the_gateways_move_with_all_that_they_need() {
        let objects = render(&["meshConfig.istioGatewayNames=true", "ingress.enabled=true"]);
        let moved: Vec<_> = objects.iter().filter(|one| one.reference.to_string().contains(NAMESPACE)).collect();
        let names: Vec<_> = moved.iter().map(|object| object.reference.to_string()).collect();
        let expected = [
            "Namespace istio-system",
            "PodDisruptionBudget istio-system/isthmus-ingress",
            "ServiceAccount istio-system/istio-ingressgateway-service-account",
            "Service istio-system/istio-ingressgateway",
            "Deployment istio-system/isthmus-ingress",
        ];
        assert_eq!(names, expected);
        assert!(moved[0].document["metadata"].get("labels").is_none());
        let pod = &moved[4].document["spec"]["template"]["spec"];
        assert_eq!(pod["serviceAccountName"], "istio-ingressgateway-service-account");
        assert!(!pod.to_string().contains("configMapKeyRef"), "{pod}");
    }

    #[test]
    fn nothing_is_in_istio_system_without_the_value_or_without_a_gateway() {
        for settings in [
            ["meshConfig.istioGatewayNames=false", "egress.enabled=true"],
            ["meshConfig.istioGatewayNames=true", "egress.enabled=false"],
        ] {
            assert!(render(&settings).iter().all(|object| !object.reference.to_string().contains(NAMESPACE)));
        }
    }
}
