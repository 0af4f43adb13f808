//! `isthmus-system` and `istio-system` are root namespaces for every kind, until `rootNamespace` names one.

use isthmus_config::{
    compile::{Compiled, finding::Kind, root_changes},
    resource::parse_documents,
};
use isthmus_mesh::{
    model::{Resource, Sidecars},
    telemetry::MeshConfig,
};

use crate::compile::support::{finding_fields, with_details, yaml};

const PATCHES: &str =
    "configPatches: [{applyTo: VIRTUAL_HOST, patch: {operation: MERGE, value: {responseHeadersToRemove: [a]}}}]";
const TO_DETAILS: &str = "http: [{route: [{destination: {host: details.bookinfo}}]}]";
const ENTRY: &str = "hosts: [api.partner.test], ports: [{number: 80, name: http, protocol: HTTP}], resolution: DNS";

fn object(key: &str, spec: &str) -> String {
    yaml(key, "", &format!("spec: {{{spec}}}"))
}

/// Returns a mesh-wide object of each kind.
fn mesh_wide(namespace: &str) -> Vec<String> {
    let specs = [
        ("VirtualService", format!("hosts: [details.bookinfo], {TO_DETAILS}")),
        ("DestinationRule", format!("host: '*.local', subsets: [{{name: a, labels: {{of: {namespace}}}}}]")),
        ("Sidecar", "outboundTrafficPolicy: {mode: REGISTRY_ONLY}".into()),
        ("EnvoyFilter", PATCHES.into()),
        ("Telemetry", format!("tracing: [{{disableSpanReporting: {}}}]", namespace == "isthmus-system")),
    ];
    specs.iter().map(|(kind, spec)| object(&format!("{kind} {namespace}/a"), spec)).collect()
}

fn root(namespace: &str) -> String {
    object("IstioOperator a/a", &format!("meshConfig: {{rootNamespace: '{namespace}'}}"))
}

/// Returns for each kind of [`mesh_wide`] the namespace whose object a workload in `shop` follows first.
fn followed(compiled: &Compiled) -> [Option<String>; 5] {
    let namespace_in = |origin: &str| origin.split([' ', '/']).nth(1).map(String::from);
    let service = compiled.service_for("shop", &"bookinfo/details".parse().unwrap()).unwrap();
    let resource = |key: &str| compiled.resources.get(key).map(AsRef::as_ref);
    let scope = Sidecars::scope_of("shop", &Default::default(), |key| match resource(key)? {
        Resource::Sidecars(sidecars) => Some(sidecars.clone()),
        _ => None,
    });
    let filter = match resource("filters/*") {
        Some(Resource::Filters(all)) => namespace_in(&all.filters[0].origin),
        _ => None,
    };
    let telemetry = match resource("telemetry/*") {
        Some(Resource::Telemetry(mesh)) => mesh.general.as_ref().map(|spec| {
            if spec.tracing[0].disable_span_reporting == Some(true) { "isthmus-system" } else { "istio-system" }.into()
        }),
        _ => None,
    };
    [
        service.routes.first().and_then(|route| namespace_in(&route.origin)),
        service.subsets.get("a").and_then(|subset| namespace_in(&subset.origin)),
        namespace_in(&scope.origin),
        filter,
        telemetry,
    ]
}

#[test]
fn every_kind_has_the_same_root_namespaces() {
    for namespace in ["isthmus-system", "istio-system"] {
        for configured in ["", "isthmus-system", "istio-system", "top"] {
            let compiled = with_details(&[mesh_wide(namespace), vec![root(configured)]].concat());
            let is_root = ["", namespace].contains(&configured);
            assert_eq!(followed(&compiled).to_vec(), vec![is_root.then(|| namespace.to_owned()); 5], "{configured}");
            let expected = vec![(Kind::Unsupported, "metadata.namespace"); if is_root { 0 } else { 5 }];
            assert_eq!(finding_fields(&compiled), expected, "{namespace} {configured}");
        }
    }
}

#[test]
fn only_an_object_that_could_be_mesh_wide_is_told_of_the_configured_root_namespace() {
    let parent = "parentRefs: [{group: '', kind: Service, name: details, namespace: bookinfo}]";
    let rules = "rules: [{backendRefs: [{name: details, namespace: bookinfo, port: 9080}]}]";
    let route = object("HTTPRoute istio-system/a", &format!("{parent}, {rules}"));
    assert_eq!(finding_fields(&with_details(&[route, root("top")])), [(Kind::Unsupported, "metadata.namespace")]);
    let selective = "host: details.bookinfo, workloadSelector: {matchLabels: {app: a}}";
    assert_eq!(with_details(&[object("DestinationRule istio-system/a", selective), root("top")]).findings, []);
}

#[test]
fn isthmus_system_comes_first_and_the_other_object_is_told() {
    let compiled = with_details(&[mesh_wide("istio-system"), mesh_wide("isthmus-system")].concat());
    assert_eq!(followed(&compiled).to_vec(), vec![Some("isthmus-system".to_owned()); 5]);
    // Both EnvoyFilters apply.
    for file in ["00.yaml", "01.yaml", "02.yaml", "04.yaml"] {
        let finding = compiled.findings.iter().find(|finding| finding.file == file).unwrap();
        assert!(finding.reason.contains("isthmus-system/a") && !finding.kind.affects_whole_object(), "{finding}");
    }
}

#[test]
fn a_rule_for_a_host_comes_before_a_wildcard_of_the_other_root_namespace() {
    let compiled = with_details(&[
        object("ServiceEntry bookinfo/api", ENTRY),
        object("DestinationRule isthmus-system/a", "host: '*', trafficPolicy: {loadBalancer: {simple: RANDOM}}"),
        object("DestinationRule istio-system/a", "host: api.partner.test, trafficPolicy: {tls: {mode: SIMPLE}}"),
    ]);
    let api = isthmus_mesh::name::ServiceName::of_host("api.partner.test").unwrap();
    assert!(compiled.service_for("shop", &api).unwrap().policy.tls.is_some());
    assert_eq!(finding_fields(&compiled), []);
}

#[test]
fn an_object_for_the_ingress_in_a_namespace_of_istios_gateways_names_the_right_one() {
    let labels = "{istio: ingressgateway}";
    for (kind, spec) in [
        ("EnvoyFilter", format!("workloadSelector: {{labels: {labels}}}, {PATCHES}")),
        ("Telemetry", format!("selector: {{matchLabels: {labels}}}")),
        ("RateLimit", format!("selector: {{matchLabels: {labels}}}, rules: [{{name: a, requests: 1}}]")),
    ] {
        for (has_istio_names, home) in [(false, "isthmus-system"), (true, "istio-system")] {
            let config = object("IstioOperator a/a", &format!("meshConfig: {{istioGatewayNames: {has_istio_names}}}"));
            for namespace in ["istio-ingress", "istio-system", "isthmus-system"] {
                let findings =
                    with_details(&[object(&format!("{kind} {namespace}/a"), &spec), config.clone()]).findings;
                let reaches_ingress = namespace == home || namespace != "istio-ingress" && kind == "EnvoyFilter";
                assert_eq!(findings.len(), usize::from(!reaches_ingress), "{kind} {namespace}: {findings:?}");
                assert!(findings.iter().all(|finding| finding.reason.contains(home)), "{findings:?}");
            }
        }
    }
}

fn changes(objects: &[String], root_namespace: Option<&str>) -> Vec<String> {
    let objects: Vec<_> = parse_documents("a", &objects.join("\n---\n")).into_iter().map(Result::unwrap).collect();
    let config = MeshConfig { root_namespace: root_namespace.map(String::from), ..MeshConfig::default() };
    let describe =
        |change: root_changes::RootChange| format!("{}{}", if change.is_gain { '+' } else { '-' }, change.object);
    root_changes::find(&objects, &config).into_iter().map(describe).collect()
}

#[test]
fn the_objects_that_gain_or_lose_effect_are_listed() {
    let kinds = ["VirtualService", "DestinationRule", "Sidecar", "EnvoyFilter", "Telemetry"];
    let gains = kinds.map(|kind| format!("+{kind} istio-system/a"));
    let both = [mesh_wide("istio-system"), mesh_wide("isthmus-system")].concat();
    assert_eq!(changes(&mesh_wide("istio-system"), None), gains);
    assert_eq!(changes(&both, None), [&*gains[0], &gains[1], &gains[3]], "the defaults of isthmus-system stay");
    assert_eq!(changes(&both, Some("isthmus-system")), [""; 0]);
    let losses = ["-VirtualService isthmus-system/a", "-DestinationRule isthmus-system/a"];
    assert_eq!(changes(&both, Some("istio-system")), [&*gains[0], &gains[1], losses[0], losses[1]]);
}

#[test]
fn a_refused_envoy_filter_with_an_authorizer_is_listed_because_it_denies_requests() {
    let patch = "{applyTo: HTTP_FILTER, patch: {operation: INSERT_FIRST, value: {name: envoy.filters.http.ext_authz}}}";
    let filter = object("EnvoyFilter istio-system/a", &format!("configPatches: [{patch}]"));
    assert_eq!(changes(&[filter], None), ["+EnvoyFilter istio-system/a"]);
}

#[test]
fn objects_that_keep_their_reach_are_not_listed() {
    let rule = object("DestinationRule istio-system/a", "host: api.partner.test");
    assert_eq!(changes(&[rule.clone(), object("ServiceEntry shop/a", ENTRY)], None).len(), 1);
    let unchanged = [
        rule,
        object("ServiceEntry istio-system/a", ENTRY),
        object("DestinationRule istio-system/b", "host: grafana"),
        object("DestinationRule istio-system/c", "host: '*.local', exportTo: [.]"),
        object("VirtualService istio-system/a", &format!("hosts: [shop.test], gateways: [edge], {TO_DETAILS}")),
        object("Sidecar istio-system/a", "workloadSelector: {labels: {app: a}}"),
        object("EnvoyFilter istio-system/a", "configPatches: [{applyTo: BOOTSTRAP, patch: {operation: MERGE}}]"),
        object("PeerAuthentication istio-system/a", "mtls: {mode: STRICT}"),
    ];
    assert_eq!(changes(&unchanged, None), [""; 0]);
}
