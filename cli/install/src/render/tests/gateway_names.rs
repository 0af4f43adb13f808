//! Tests of the ingress and the egress gateway under Istio's names.

use super::*;

const NAMESPACE: &str = isthmus_mesh::model::ingress::GatewayNames::Istio.namespace();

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

#[test]
fn only_the_ingress_takes_the_names_and_ports_of_istios_chart() {
    let objects = render(&["meshConfig.ingressNames.name=istio-edge", "ingress.enabled=true", "egress.enabled=true"]);
    let find = |name: &str| objects.iter().find(|one| one.reference.to_string() == name).expect(name).document.clone();
    find("Namespace istio-ingress");
    find("ServiceAccount istio-ingress/istio-edge");
    find("Service isthmus-system/istio-egressgateway");
    let service = find("Service istio-ingress/istio-edge");
    assert_eq!(service["spec"]["selector"]["istio"], "edge");
    assert_eq!(service["spec"]["selector"]["app"], "istio-edge", "ExternalDNS compares it with that of a Gateway");
    assert_eq!(service["spec"]["ports"][2]["targetPort"], 443);
    let pod = &find("Deployment istio-ingress/isthmus-ingress")["spec"]["template"];
    assert_eq!(pod["metadata"]["labels"]["app"], "istio-edge");
    assert_eq!(pod["metadata"]["labels"]["istio"], "edge");
    assert_eq!(pod["spec"]["securityContext"]["sysctls"][0]["value"], "0");
    assert!(!pod.to_string().contains("configMapKeyRef"), "{pod}");
}
