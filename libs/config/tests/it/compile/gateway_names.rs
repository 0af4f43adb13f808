//! The mesh's own gateways under their own names and under Istio's, and the ports that their Services give them.

use isthmus_config::compile::{Compilation, Compiled, finding::Kind};
use isthmus_mesh::model::{
    Resource,
    ingress::{INGRESS_ACCOUNT, ISTIO_NAMES_VALUE, own_labels},
};

use crate::compile::support::{Cluster, DETAILS, finding_fields, workload};

const ISTIO_NAMES: &str =
    "{apiVersion: install.istio.io/v1alpha1, kind: IstioOperator, spec: {meshConfig: {istioGatewayNames: true}}}";
const HELM_NAMES: &str = "{apiVersion: install.istio.io/v1alpha1, kind: IstioOperator, \
    spec: {meshConfig: {ingressNames: {name: istio-ingress}}}}";
const SELECTOR: &str = "{istio: ingressgateway}";

pub fn object(kind: &str, name: &str, spec: &str) -> String {
    let (namespace, name) = name.split_once('/').unwrap();
    let version = match kind {
        "Service" => "v1",
        "AuthorizationPolicy" => "security.istio.io/v1",
        "Telemetry" => "telemetry.istio.io/v1",
        _ => "networking.istio.io/v1",
    };
    format!(
        "{{apiVersion: {version}, kind: {kind}, metadata: {{name: {name}, namespace: {namespace}}}, spec: {{{spec}}}}}"
    )
}

fn compile(files: &[&str]) -> Compiled {
    Cluster::new("east", &[files, &[DETAILS]].concat(), &["a"]).compile()
}

fn names_the_value(compiled: &Compiled) -> bool {
    compiled.findings.iter().any(|finding| finding.reason.contains(ISTIO_NAMES_VALUE))
}

fn policy(rule: &str) -> String {
    object("AuthorizationPolicy", "bookinfo/a", &format!("rules: [{rule}]"))
}

#[test]
fn a_policy_is_reported_if_it_names_a_gateway_only_by_the_names_that_are_not_in_use() {
    for (source, expected) in [
        ("namespaces: [istio-system]", [true, false]),
        ("notNamespaces: ['istio-*']", [true, false]),
        ("principals: [cluster.local/ns/istio-system/sa/istio-ingressgateway-service-account]", [true, false]),
        ("principals: ['*/sa/istio-egressgateway-service-account']", [true, false]),
        ("principals: ['cluster.local/ns/istio-system/*']", [true, false]),
        ("serviceAccounts: [istio-system/istio-ingressgateway-service-account]", [true, false]),
        ("principals: [cluster.local/ns/isthmus-system/sa/ingressgateway]", [false, true]),
        ("namespaces: [istio-ingress]", [true, true]),
        ("principals: [cluster.local/ns/istio-system/sa/istio-ingressgateway]", [true, true]),
        ("principals: [cluster.local/ns/istio-egress/sa/istio-egressgateway-service-account]", [true, true]),
        ("namespaces: [istio-system, isthmus-system]", [false, false]),
        ("principals: [cluster.local/ns/istio-system/sa/prometheus, '*']", [false, false]),
    ] {
        let policy = policy(&format!("{{from: [{{source: {{{source}}}}}]}}"));
        let found = [compile(&[&policy]), compile(&[&policy, ISTIO_NAMES])].map(|compiled| names_the_value(&compiled));
        assert_eq!(found, expected, "{source}");
    }
    let condition = policy("{when: [{key: source.namespace, values: [shop, istio-system]}]}");
    assert_eq!(finding_fields(&compile(&[&condition])), [(Kind::Unsupported, "spec.rules[0].when[0].values[1]")]);
}

#[test]
fn the_findings_of_policies_follow_a_change_of_the_names() {
    let mut cluster = Cluster::new("east", &[&policy("{from: [{source: {namespaces: [istio-system]}}]}")], &[]);
    let before = cluster.compile_next(Compilation::default());
    assert!(names_the_value(&before.compiled));
    cluster.add_file(ISTIO_NAMES);
    assert_eq!(cluster.compile_next(before).compiled.findings, []);
}

#[test]
fn a_policy_may_name_a_gateway_of_the_users_own_once_that_runs() {
    let mut cluster = Cluster::new("east", &[&policy("{from: [{source: {namespaces: [istio-ingress]}}]}")], &[]);
    let before = cluster.compile_next(Compilation::default());
    assert!(names_the_value(&before.compiled));
    let mut gateway = workload("east", 1, "a");
    gateway.identity = "spiffe://east.mesh.local/ns/istio-ingress/sa/edge".parse().unwrap();
    cluster.workloads.push(gateway);
    assert_eq!(cluster.compile_next(before).compiled.findings, []);
}

#[test]
fn routes_targets_and_selectors_for_istios_gateways_name_the_value() {
    let to_egress = "hosts: [details], http: [{route: [{destination: {host: istio-egressgateway.istio-system.svc}}]}]";
    let target = "targetRefs: [{kind: Service, name: istio-ingressgateway}]";
    assert!(names_the_value(&compile(&[&object("VirtualService", "bookinfo/a", to_egress)])));
    assert!(names_the_value(&compile(&[&object("AuthorizationPolicy", "istio-system/a", target)])));
    let rule = format!("host: details.bookinfo, workloadSelector: {{matchLabels: {SELECTOR}}}");
    for selecting in [
        object(
            "Service",
            "istio-system/knative-local-gateway",
            &format!("selector: {SELECTOR}, ports: [{{port: 80}}]"),
        ),
        object("Telemetry", "istio-system/a", &format!("selector: {{matchLabels: {SELECTOR}}}")),
        object("DestinationRule", "istio-system/a", &rule),
    ] {
        assert!(names_the_value(&compile(&[&selecting])), "{selecting}");
        assert!(!names_the_value(&compile(&[&selecting, ISTIO_NAMES])), "{selecting}");
    }
    let policy = object("AuthorizationPolicy", "istio-system/a", &format!("selector: {{matchLabels: {SELECTOR}}}"));
    let other_root = ISTIO_NAMES.replace("istioGatewayNames: true", "rootNamespace: isthmus-system");
    assert!(names_the_value(&compile(&[&policy, &other_root])));
    assert_eq!(compile(&[&policy, &other_root.replace("{root", "{istioGatewayNames: true, root")]).findings, []);
}

#[test]
fn istios_service_account_gets_keys_only_under_istios_names() {
    let pem = |label| format!(r#""-----BEGIN {label}-----\nMAA=\n-----END {label}-----""#);
    let secret = format!(
        "{{apiVersion: v1, kind: Secret, metadata: {{name: site, namespace: bookinfo}}, stringData: {{tls.crt: {}, tls.key: {}}}}}",
        pem("CERTIFICATE"),
        pem("PRIVATE KEY")
    );
    let server = "{port: {number: 443, protocol: HTTPS}, hosts: ['*'], tls: {mode: SIMPLE, credentialName: site}}";
    let gateway = object("Gateway", "bookinfo/edge", &format!("selector: {SELECTOR}, servers: [{server}]"));
    let readers = |compiled: Compiled| -> Vec<_> {
        let of_istio = compiled.resources.keys().filter_map(|key| key.strip_prefix("credential/istio-system/"));
        of_istio.filter_map(|rest| rest.split('/').next()).map(String::from).collect()
    };
    assert_eq!(readers(compile(&[&secret, &gateway])), [""; 0]);
    assert_eq!(readers(compile(&[&secret, &gateway, ISTIO_NAMES])), ["istio-ingressgateway-service-account"]);
    for (selector, expected) in [("{istio: ingress}", true), (SELECTOR, false)] {
        let compiled = compile(&[&secret, &gateway.replace(SELECTOR, selector), HELM_NAMES]);
        let has_key = compiled.resources.keys().any(|key| key.starts_with("credential/istio-ingress/istio-ingress/"));
        assert_eq!(has_key, expected, "{selector}");
    }
}

#[test]
fn the_objects_for_a_gateway_of_istios_chart_stay_where_they_are() {
    let server = "{port: {number: 80, protocol: HTTP}, hosts: ['*']}";
    for text in [
        policy("{from: [{source: {principals: [cluster.local/ns/istio-ingress/sa/istio-ingress]}}]}"),
        object("Telemetry", "istio-ingress/a", "selector: {matchLabels: {app: istio-ingress}}"),
        object("Gateway", "bookinfo/a", &format!("selector: {{istio: ingress}}, servers: [{server}]")),
    ] {
        assert_eq!(compile(&[&text]).findings.len(), 1, "{text}");
        assert_eq!(compile(&[&text, HELM_NAMES]).findings, [], "{text}");
    }
}

#[test]
fn a_second_service_does_not_move_the_public_port() {
    let service = |name: &str, kind: &str, target: u16| {
        let spec = format!("type: {kind}, selector: {SELECTOR}, ports: [{{port: 80, targetPort: {target}}}]");
        object("Service", &format!("isthmus-system/{name}"), &spec)
    };
    let server = "{port: {number: 80, protocol: HTTP}, hosts: ['*']}";
    let gateway = object("Gateway", "bookinfo/edge", &format!("selector: {SELECTOR}, servers: [{server}]"));
    let local = service("a-local", "ClusterIP", 8081);
    let label = "metadata: {labels: {experimental.istio.io/disable-gateway-port-translation: 'true'}, ";
    let labelled = local.replace("metadata: {", label);
    for (second, public, target, is_reported) in [
        (&labelled, service("public", "ClusterIP", 8080), 8080, false),
        (&labelled, service("public", "ClusterIP", 80), 80, false),
        (&local, service("public", "LoadBalancer", 8080), 8080, true),
        (&local, service("public", "NodePort", 80), 80, true),
        (&local, service("istio-ingressgateway", "ClusterIP", 8080), 8080, true),
    ] {
        let compiled = compile(&[second, &public, &gateway]);
        let Resource::Ingress(ingress) = &*compiled.resources["ingress/bookinfo/istio/edge"] else { panic!() };
        let found = ingress.target_port(80, "isthmus-system", &own_labels(INGRESS_ACCOUNT));
        assert_eq!(found.unwrap_or(80), target, "{public}");
        let expected = Vec::from_iter(is_reported.then_some((Kind::TakesPrecedence, "spec.selector")));
        assert_eq!(finding_fields(&compiled), expected, "{public}");
    }
}
