//! Pure: the cluster proxy, which is installed on request.

use anyhow::Result;

use super::{Manifest, Setting, permissions, roles};

const ROLE: &str = "cluster-proxy";
/// The default of `clusterProxy.maxServices`.
const MAX_SERVICES: &str = "1000";

/// Changes its pods. As in the chart, a setting has no effect while it is not enabled.
pub(super) fn set(objects: &mut Vec<Manifest>, field: &str, setting: &Setting) -> Result<()> {
    if !objects.iter().any(|object| object.matches("Deployment", "isthmus-cluster-proxy")) {
        return Ok(());
    }
    match field {
        // `configure_control` applies them later.
        "enabled" | "maxServices" => Ok(()),
        "replicas" => roles::set_replicas(objects, ROLE, &setting.value),
        _ => roles::set(objects, ROLE, field, setting),
    }
}

/// Lets control write the Services of imports, if the cluster proxy is enabled.
pub(super) fn configure_control(objects: &mut [Manifest], settings: &[Setting]) -> Result<()> {
    let value = |key: &str| settings.iter().find(|setting| setting.key == key).map(|setting| setting.value.as_str());
    if value("clusterProxy.enabled") != Some("true") {
        return Ok(());
    }
    let max_services: u32 = value("clusterProxy.maxServices").unwrap_or(MAX_SERVICES).parse()?;
    permissions::add_to_section(objects, &format!("cluster_proxy: {{max_services: {max_services}}}"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{release::Release, render};

    fn rendered(settings: &[&str]) -> Vec<Manifest> {
        let settings: Vec<Setting> = settings.iter().map(|text| text.parse().unwrap()).collect();
        render::manifests(&Release::new("us-east", "mesh.example", None, &settings), true).unwrap()
    }

    #[test]
    fn it_stays_in_the_mesh_namespace_under_its_own_identity_and_control_knows_of_it() {
        let mut objects =
            rendered(&["clusterProxy.enabled=true", "clusterProxy.maxServices=7", "meshConfig.istioGatewayNames=true"]);
        let deployment = render::find_mut(&mut objects, "Deployment", "isthmus-cluster-proxy").unwrap();
        assert_eq!(deployment.reference.namespace.as_deref(), Some("isthmus-system"));
        let pod = &deployment.document["spec"]["template"]["spec"];
        assert_eq!(pod["serviceAccountName"], isthmus_core::model::cluster_proxy::SERVICE_ACCOUNT);
        let variables = pod["containers"][0]["env"].as_array().unwrap();
        assert!(variables.contains(&json!({ "name": "ISTHMUS_CLUSTER_PROXY", "value": "true" })));
        assert!(!pod.to_string().contains("ISTHMUS_INGRESS"));
        let file = &render::find_mut(&mut objects, "ConfigMap", "isthmus").unwrap().document["data"]["control.yaml"];
        let section = file.as_str().unwrap().lines().find_map(|line| line.strip_prefix("kubernetes: ")).unwrap();
        let config: isthmus_kubernetes::ApiServerConfig = serde_saphyr::from_str(section).unwrap();
        assert_eq!(config.cluster_proxy.unwrap().max_services, 7);
    }

    #[test]
    fn its_settings_have_no_effect_while_it_is_off() {
        let names = |objects: &[Manifest]| Vec::from_iter(objects.iter().map(|object| object.reference.clone()));
        let objects = rendered(&["clusterProxy.replicas=3", "clusterProxy.maxServices=7"]);
        assert_eq!(names(&objects), names(&rendered(&[])));
        assert!(objects.iter().all(|object| !object.document.to_string().contains("max_services")));
    }
}
