//! Istio's labels and annotations, and the fields of Kubernetes' kinds, have their effect or get a finding.

use isthmus_config::compile::{PodDetails, SidecarState, finding::Kind};

use crate::compile::{
    analysis::{analyzed, heads},
    support::{Cluster, finding_fields, with_details, yaml},
};

fn reasons(kind: &str, place: &str, entry: &str) -> Vec<String> {
    let spec = match kind {
        "Service" => "ports: [{port: 80}]",
        "ServiceEntry" => "hosts: [a.test], ports: [{number: 80, name: http}]",
        "WorkloadEntry" => "address: 192.0.2.1",
        "DestinationRule" => "host: details",
        "ApiGateway" => "gatewayClassName: istio, listeners: [{name: a, port: 80, protocol: HTTP}]",
        _ => "",
    };
    let object = yaml(&format!("{kind} bookinfo/a"), &format!("{place}: {{{entry}}}"), &format!("spec: {{{spec}}}"));
    let findings = with_details(&[object]).findings;
    let field = format!("metadata.{place}[{}]", entry.split_once(':').unwrap().0);
    assert!(findings.iter().all(|finding| finding.kind == Kind::Unsupported && finding.field == field), "{findings:?}");
    findings.into_iter().map(|finding| finding.reason).collect()
}

#[test]
fn a_key_that_changes_traffic_only_in_istio_is_reported() {
    for (kind, place, entry, reason) in [
        ("Service", "labels", "istio.io/dataplane-mode: ambient", "labels of: Namespace"),
        ("Namespace", "labels", "topology.istio.io/network: a", "one network"),
        ("Namespace", "annotations", "networking.istio.io/exportTo: .", "annotations of: Service"),
        ("Service", "labels", "networking.istio.io/exportTo: a", "annotations of: Service"),
        ("Service", "annotations", "istio.io/use-waypoint: a", "labels of: Service"),
        ("Service", "labels", "istio.io/persistent-session: a", "consistentHash"),
        ("Service", "annotations", "alpha.istio.io/kubernetes-serviceaccounts: a", "WorkloadEntry"),
        ("Service", "annotations", "traffic.sidecar.istio.io/excludeInboundPorts: '1'", "annotations of: Pod"),
        ("Service", "annotations", "networking.istio.io/of-a-later-release: a", "not supported"),
        ("ServiceEntry", "annotations", "istio.io/connect-strategy: a", "one address"),
        ("WorkloadEntry", "labels", "istio.io/use-waypoint-namespace: a", "labels of: Service"),
        ("DestinationRule", "labels", "istio.io/rev: canary", "all revisions"),
        ("DestinationRule", "annotations", "istio.io/dry-run: 'true'", "AuthorizationPolicy"),
        ("AuthorizationPolicy", "labels", "istio.io/dry-run: 'true'", "annotations of"),
        ("ApiGateway", "annotations", "gateway.istio.io/name-override: a", "named after"),
    ] {
        let found = reasons(kind, place, entry);
        assert!(matches!(&found[..], [one] if one.contains(reason)), "{entry}: {found:?}");
    }
}

#[test]
fn a_key_that_is_read_or_only_informs_is_not_reported() {
    for (kind, place, entry) in [
        ("Namespace", "labels", "istio.io/rev: canary"),
        ("Namespace", "labels", "istio.io/dataplane-mode: none"),
        ("Service", "labels", "operator.istio.io/component: a"),
        ("Service", "labels", "notistio.io/a: b"),
        ("Service", "annotations", "networking.istio.io/traffic-distribution: PreferClose"),
        ("ServiceEntry", "labels", "networking.istio.io/enable-autoallocate-ip: 'false'"),
        ("DestinationRule", "labels", "istio.io/rev: default"),
        ("AuthorizationPolicy", "annotations", "istio.io/dry-run: 'true'"),
        ("ApiGateway", "annotations", "networking.istio.io/service-type: ClusterIP"),
    ] {
        assert_eq!(reasons(kind, place, entry), [""; 0], "{entry}");
    }
    assert_eq!(with_details(&[yaml("Service a/a", "", "spec: {trafficDistribution: PreferClose}")]).findings, []);
}

#[test]
fn an_ambient_namespace_is_reported_while_none_of_its_pods_is_in_the_mesh() {
    let text =
        "{apiVersion: v1, kind: Namespace, metadata: {name: bookinfo, labels: {istio.io/dataplane-mode: ambient}}}";
    assert_eq!(heads(&analyzed(&[text])), ["a:1: info [Ambient]"]);
    let mut cluster = Cluster::new("east", &[text], &["a"]);
    assert_eq!(cluster.compile().findings, []);
    cluster.workloads[0].sidecar = SidecarState::Absent;
    assert_eq!(finding_fields(&cluster.compile()), [(Kind::Unsupported, "metadata.labels[istio.io/dataplane-mode]")]);
    cluster.workloads[0].pod = Some(PodDetails { is_ambient: true, ..PodDetails::default() });
    assert_eq!(cluster.compile().findings, [], "the pod is being enrolled");
}

#[test]
fn fields_and_objects_without_effect_are_reported() {
    let slice = |service: &str, kind: &str| {
        let labels = format!("labels: {{kubernetes.io/service-name: {service}}}");
        yaml("EndpointSlice bookinfo/a", &labels, &format!("addressType: {kind}, endpoints: [{{addresses: [a]}}]"))
    };
    let gateway =
        yaml("ApiGateway a/a", "", "spec: {gatewayClassName: istio, listeners: [{name: a, port: 80, protocol: HTTP}]}");
    for (objects, field) in [
        (vec![slice("other", "FQDN")], "addressType"),
        (vec![slice("details", "IPv4")], "endpoints"),
        (vec![yaml("ConfigMap istio-system/istio", "", "data: {mesh: 'enableAutoMtls: false'}")], "data.mesh"),
        (vec![yaml("ConfigMap a/a", "labels: {gateway.istio.io/defaults-for-class: istio}", "")], "metadata.namespace"),
        (
            vec![gateway, yaml("GatewayClass a/istio", "", "spec: {controllerName: istio.io/gateway-controller}")],
            "spec.gatewayClassName",
        ),
    ] {
        assert_eq!(finding_fields(&with_details(&objects)), [(Kind::Unsupported, field)]);
    }
}

#[test]
fn the_analysis_reports_the_keys_of_pods_and_nodes() {
    let deployment = "apiVersion: apps/v1
kind: Deployment
metadata: {name: a}
spec:
  template:
    metadata:
      labels: {app: a, istio-locality: eu.west}
      annotations:
        sidecar.istio.io/proxyCPU: 100m
        traffic.sidecar.istio.io/kubevirtInterfaces: net1
    spec: {containers: []}";
    let node = "apiVersion: v1\nkind: Node\nmetadata: {name: a, labels: {topology.istio.io/subzone: rack}}";
    let analysis = analyzed(&[deployment, node]);
    assert_eq!(heads(&analysis), ["a:7", "a:10", "b:3"].map(|place| format!("{place}: warning [Unsupported]")));
    assert_eq!(analysis.messages[0].field, "spec.template.metadata.labels[istio-locality]");
    assert!(!analysis.has_refusals);
    let suppressed =
        deployment.replace("name: a", "name: a, annotations: {galley.istio.io/analyze-suppress: Unsupported}");
    assert_eq!(analyzed(&[&suppressed]).messages, []);
}

#[test]
fn the_annotations_for_topology_aware_routing_are_reported() {
    for key in ["service.kubernetes.io/topology-mode", "service.kubernetes.io/topology-aware-hints"] {
        let service =
            yaml("Service shop/cart", &format!("annotations: {{{key}: Auto}}"), "spec: {ports: [{port: 80}]}");
        let findings = with_details(&[service]).findings;
        let [finding] = &findings[..] else { panic!("{findings:?}") };
        assert!(finding.field.contains(key) && finding.reason.contains("spec.trafficDistribution"), "{finding}");
    }
}

#[test]
fn an_unread_field_of_the_mesh_configuration_names_its_own_alternative_unless_it_is_fulfilled() {
    let findings = |field: &str| {
        with_details(&[yaml("IstioOperator a/a", "", &format!("spec: {{meshConfig: {{{field}}}}}"))]).findings
    };
    for (field, alternative) in [
        ("enablePrometheusMerge: false", "injection.proxy.enablePrometheusMerge"),
        ("meshMTLS: {cipherSuites: [a]}", "TLS 1.3"),
        ("ingress_selector: edge", "ingressNames"),
        ("connectTimeout: 1s", "DestinationRule"),
    ] {
        assert!(findings(field)[0].reason.contains(alternative), "{field}");
    }
    for field in ["defaultConfig: {holdApplicationUntilProxyStarts: true}", "meshMTLS: {minProtocolVersion: TLSV1_3}"] {
        assert_eq!(findings(field), [], "{field}");
    }
}
