//! What the labels bind, and the status of the waypoint.

use isthmus_config::compile::{Compilation, SidecarState, finding::Kind, ingress::gateway_api::status::Status};

use super::*;
use crate::compile::support::finding_fields;

fn namespace(labels: &str) -> String {
    format!("{{apiVersion: v1, kind: Namespace, metadata: {{name: bookinfo, {labels}}}}}")
}

fn waypoints(compiled: &Compiled, labels: &str, port: u16) -> String {
    let accounts = applied(compiled, labels).waypoints(Some(port));
    accounts.iter().map(|binding| binding.account.to_string()).collect::<Vec<_>>().join(" ")
}

#[test]
fn the_label_of_a_service_comes_before_that_of_its_namespace() {
    let shared = "labels: {istio.io/use-waypoint: waypoint, istio.io/use-waypoint-namespace: infra}";
    let for_pods = "labels: {istio.io/waypoint-for: workload}";
    let renamed = "annotations: {gateway.istio.io/service-account: edge}";
    for (gateway, of_namespace, of_service, expected, finding) in [
        (waypoint(), USE, "", "bookinfo/waypoint", None),
        (waypoint(), USE, "labels: {istio.io/use-waypoint: none}", "", None),
        (waypoint(), USE, "labels: {istio.io/use-waypoint: other}", "", Some(Kind::NoGateway)),
        (gateway("bookinfo", renamed, "Same"), "", USE, "bookinfo/edge", None),
        (gateway("bookinfo", for_pods, "Same"), "", USE, "", Some(Kind::Invalid)),
        (gateway("infra", "", "All"), "", shared, "infra/waypoint", None),
        (gateway("infra", "", "Same"), shared, "", "", Some(Kind::Invalid)),
    ] {
        let compiled =
            cluster(&[gateway, namespace(of_namespace), service("details", of_service, "app: details")]).compile();
        assert_eq!(waypoints(&compiled, "app=details", 9080), expected, "{of_namespace} {of_service}");
        assert_eq!(waypoints(&compiled, "app=details", 9090), "");
        let expected = finding.map(|kind| (kind, "metadata.labels[istio.io/use-waypoint]"));
        assert_eq!(finding_fields(&compiled), Vec::from_iter(expected));
    }
}

#[test]
fn a_waypoint_for_workloads_binds_pods_on_all_ports() {
    let gateway = gateway("bookinfo", "labels: {istio.io/waypoint-for: workload}", "Same");
    let pods = ["app=a", "istio.io/use-waypoint=waypoint", "istio.io/use-waypoint=none"];
    for (labels, expected) in [("", [false, true, false]), (USE, [true, true, false])] {
        let compiled = cluster(&[gateway.clone(), namespace(labels), policy("bookinfo/a", AT_GATEWAY, "")]).compile();
        assert_eq!(pods.map(|pod| !waypoints(&compiled, pod, 1).is_empty()), expected);
        assert_eq!(pods.map(|pod| applied(&compiled, pod).authorization(Some(1)).count() == 1), expected);
    }
}

#[test]
fn a_selector_cannot_pass_for_a_binding() {
    let forged = service("details", "", "'*waypoint': binding/infra/trusted");
    let compiled = cluster(&[forged, policy("bookinfo/a", AT_SERVICE, "")]).compile();
    assert_eq!(waypoints(&compiled, "app=details", 9080), "");
}

#[test]
fn a_waypoint_gets_a_status_and_no_proxies_unless_istio_has_its_class() {
    let compiled = cluster(&[waypoint(), details()]).compile();
    let Status::Waypoint(status) = &compiled.gateway_statuses["Gateway/bookinfo/waypoint"] else { panic!() };
    assert!(status.conditions.iter().chain(&status.listeners[0].conditions).all(|condition| condition.holds));
    assert!(compiled.resources.keys().all(|key| !key.starts_with("ingress/bookinfo")));
    let class = yaml("GatewayClass default/istio-waypoint", "", "spec: {controllerName: istio.io/mesh-controller}");
    let compiled = cluster(&[waypoint(), details(), class]).compile();
    assert!(compiled.gateway_statuses.is_empty());
    assert_eq!(finding_fields(&compiled), [(Kind::Unsupported, "spec.gatewayClassName")]);
    assert_eq!(waypoints(&compiled, "app=details", 9080), "bookinfo/waypoint");
}

#[test]
fn what_cannot_follow_a_waypoint_is_reported() {
    let telemetry = yaml("Telemetry bookinfo/a", "", &format!("spec: {{{AT_GATEWAY}}}"));
    let route = yaml("HTTPRoute bookinfo/a", "", "spec: {parentRefs: [{name: waypoint}], rules: [{}]}");
    let mut cluster = cluster(&[waypoint(), details(), policy("bookinfo/a", AT_SERVICE, ""), telemetry, route]);
    cluster.workloads[0].sidecar = SidecarState::Absent;
    let expected =
        [(Kind::NotEnforced, "spec"), (Kind::Unsupported, "spec.targetRefs[0]"), (Kind::Invalid, "spec.parentRefs[0]")];
    assert_eq!(finding_fields(&cluster.compile()), expected);
}

#[test]
fn every_change_gives_what_a_new_compilation_gives() {
    let backend = "spec: {hosts: [details], http: [{route: [{destination: {host: next}}]}]}";
    let mut cluster = cluster(&[]);
    let mut compilation = Compilation::default();
    for (file, text) in [
        ("service", service("details", "", "app: details")),
        ("policy", policy("bookinfo/a", AT_SERVICE, &from("web"))),
        ("namespace", namespace(USE)),
        ("waypoint", waypoint()),
        ("mesh", policy("istio-system/b", AT_PODS, &from("waypoint"))),
        ("route", yaml("VirtualService bookinfo/a", "", backend)),
        ("next", service("next", "", "app: next")),
        ("next", service("next", "", "app: details, version: v1")),
        ("next", service("next", "", "app: next")),
        ("policy", policy("istio-system/a", AT_CLASS, &from("web"))),
        ("mesh", String::new()),
        ("waypoint", String::new()),
    ] {
        cluster.set_file(file, &text);
        compilation = cluster.compile_next(compilation);
        let whole = cluster.compile();
        assert!(securities(&compilation.compiled).eq(securities(&whole)), "{text}");
        assert_eq!(compilation.compiled.findings, whole.findings, "{text}");
    }
}

#[test]
fn a_label_of_a_pod_that_binds_nothing_is_reported_until_it_is_corrected() {
    let for_pods = gateway("bookinfo", "labels: {istio.io/waypoint-for: all}", "Same");
    let mut compilation = Compilation::default();
    for (gateway, key, value, expected) in [
        (&for_pods, "istio.io/use-waypoint", "waypont", Some("there is no Gateway bookinfo/waypont")),
        (&for_pods, "istio.io/use-waypont", "waypoint", Some("did you mean istio.io/use-waypoint?")),
        (&waypoint(), "istio.io/use-waypoint", "waypoint", Some("is not for pods")),
        (&for_pods, "istio.io/use-waypoint", "waypoint", None),
        (&for_pods, "istio.io/use-waypoint", "none", None),
    ] {
        let mut cluster = cluster(&[gateway.clone(), namespace("")]);
        cluster.workloads[0].labels.insert(key.into(), value.into());
        compilation = cluster.compile_next(compilation);
        let findings = &compilation.compiled.findings;
        assert_eq!(findings.len(), usize::from(expected.is_some()), "{findings:?}");
        assert!(expected.is_none_or(|text| findings[0].reason.contains(text)), "{findings:?}");
    }
}

#[test]
fn a_pod_whose_waypoint_is_in_no_file_gets_a_warning() {
    let pod = format!("{{apiVersion: v1, kind: Pod, metadata: {{name: a, {USE}}}, spec: {{containers: [{{}}]}}}}");
    assert_eq!(heads(&analyzed(&[&pod])), ["Namespace/bookinfo:1: warning [GatewayNotFound IST0101]"]);
}
