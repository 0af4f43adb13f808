//! Tests of the proxy for pods without a sidecar.

use super::*;

#[test]
fn it_stays_in_the_mesh_namespace_under_its_own_identity_and_control_knows_of_it() {
    let objects =
        render(&["clusterProxy.enabled=true", "clusterProxy.maxServices=7", "meshConfig.istioGatewayNames=true"]);
    let deployment = find(&objects, "Deployment", "isthmus-cluster-proxy");
    assert_eq!(deployment.reference.namespace.as_deref(), Some("isthmus-system"));
    let pod = &deployment.document["spec"]["template"]["spec"];
    assert_eq!(pod["serviceAccountName"], isthmus_mesh::model::cluster_proxy::SERVICE_ACCOUNT);
    let variables = pod["containers"][0]["env"].as_array().unwrap();
    assert!(variables.contains(&json!({ "name": "ISTHMUS_CLUSTER_PROXY", "value": "true" })));
    assert!(!pod.to_string().contains("ISTHMUS_INGRESS"));
    let file = &find(&objects, "ConfigMap", "isthmus").document["data"]["control.yaml"];
    let section = file.as_str().unwrap().lines().find_map(|line| line.strip_prefix("kubernetes: ")).unwrap();
    let config: isthmus_kubernetes::ApiServerConfig = serde_saphyr::from_str(section).unwrap();
    assert_eq!(config.cluster_proxy.unwrap().max_services, 7);
}

#[test]
fn its_settings_have_no_effect_while_it_is_off() {
    let names = |objects: &[Manifest]| Vec::from_iter(objects.iter().map(|object| object.reference.clone()));
    let objects = render(&["clusterProxy.replicas=3", "clusterProxy.maxServices=7"]);
    assert_eq!(names(&objects), names(&render(&[])));
    assert!(objects.iter().all(|object| !object.document.to_string().contains("max_services")));
}
