//! The annotation `networking.istio.io/exportTo` hides a Service from the proxies of other namespaces.

use isthmus_config::compile::{Compilation, Compiled, finding::Kind};
use isthmus_mesh::model::Resource;

use crate::compile::support::{Cluster, finding_fields, with_details, yaml};

const FIELD: &str = "metadata.annotations[networking.istio.io/exportTo]";

fn service(export_to: &str) -> String {
    let annotations = format!("annotations: {{networking.istio.io/exportTo: '{export_to}'}}");
    yaml("Service bank/ledger", &annotations, "spec: {ports: [{name: http, port: 80}]}")
}

fn knowing(compiled: &Compiled) -> String {
    let is_hidden = |namespace: &str| match compiled.resources.get("caller-routing/*/bank/ledger").map(AsRef::as_ref) {
        Some(Resource::CallerRouting(routing)) => routing.hides_from(namespace),
        _ => false,
    };
    Vec::from_iter(["bank", "shop", "isthmus-system"].into_iter().filter(|namespace| !is_hidden(namespace))).join(" ")
}

#[test]
fn only_the_listed_namespaces_know_the_service() {
    let mut cluster = Cluster::new("east", &[], &[]);
    let mut compilation = Compilation::default();
    for (export_to, expected) in [
        (".", "bank"),
        ("shop", "shop"),
        ("., shop", "bank shop"),
        ("~,shop", ""),
        (".,*", "bank shop isthmus-system"),
        (".,istio-ingress", "bank isthmus-system"),
        ("", "bank shop isthmus-system"),
    ] {
        cluster.set_file("a", &service(export_to));
        compilation = cluster.compile_next(compilation);
        assert_eq!(knowing(&compilation.compiled), expected, "{export_to}");
        assert_eq!(finding_fields(&compilation.compiled), []);
    }
    let alias = service(".").replace("ports:", "type: ExternalName, externalName: a.test, ports:");
    assert_eq!(knowing(&with_details(&[alias])), "bank");
}

#[test]
fn a_namespace_for_gateways_stands_for_the_own_gateways_under_istios_names_too() {
    let istio_names = yaml("IstioOperator a/a", "", "spec: {meshConfig: {istioGatewayNames: true}}");
    let backend = "defaultBackend: {service: {name: ledger, port: {number: 80}}}";
    let ingress = yaml("Ingress bank/a", "", &format!("spec: {{ingressClassName: istio, {backend}}}"));
    let compiled = with_details(&[service("istio-ingress"), istio_names, ingress]);
    let Resource::CallerRouting(routing) = &*compiled.resources["caller-routing/*/bank/ledger"] else { panic!() };
    assert!(!routing.hides_from("istio-system") && routing.hides_from("shop"));
    assert_eq!(compiled.findings, []);
}

#[test]
fn an_entry_that_is_no_namespace_and_an_export_to_other_clusters_are_reported() {
    let compiled = with_details(&[service(".,shop;web")]);
    assert_eq!(knowing(&compiled), "bank");
    assert_eq!(finding_fields(&compiled), [(Kind::Invalid, FIELD)]);
    let exported = with_details(&[service("."), yaml("ServiceExport bank/ledger", "", "")]);
    assert_eq!(finding_fields(&exported), [(Kind::Unsupported, FIELD)]);
}

#[test]
fn a_route_that_leads_callers_to_a_service_hidden_from_them_is_reported() {
    let object = |key: &str, spec: &str| yaml(key, "", &format!("spec: {{{spec}}}"));
    let route = |key: &str, hosts: &str| {
        object(key, &format!("{hosts}, http: [{{route: [{{destination: {{host: ledger.bank}}}}]}}]"))
    };
    let servers =
        "selector: {istio: ingressgateway}, servers: [{port: {number: 80, name: a, protocol: HTTP}, hosts: ['*']}]";
    for objects in [
        vec![route("VirtualService bookinfo/a", "hosts: [details]")],
        vec![route("VirtualService shop/a", "hosts: [details.bookinfo], exportTo: [.]")],
        vec![route("VirtualService bank/a", "hosts: [a.test], gateways: [a]"), object("Gateway bank/a", servers)],
        vec![object(
            "Ingress bank/a",
            "ingressClassName: istio, defaultBackend: {service: {name: ledger, port: {number: 80}}}",
        )],
        vec![
            object("ApiGateway bank/a", "gatewayClassName: istio, listeners: [{name: a, port: 80, protocol: HTTP}]"),
            object("HTTPRoute bank/a", "parentRefs: [{name: a}], rules: [{backendRefs: [{name: ledger, port: 80}]}]"),
        ],
    ] {
        let findings = |export_to| with_details(&[objects.clone(), vec![service(export_to)]].concat()).findings;
        assert!(
            matches!(&findings(".")[..], [one] if one.reason.contains("is hidden from")),
            "{objects:?}: {:?}",
            findings(".")
        );
        assert_eq!(findings("*"), []);
    }
    assert_eq!(with_details(&[service("."), route("VirtualService bank/a", "hosts: [ledger]")]).findings, []);
}

#[test]
fn an_alias_of_a_hidden_service_is_reported() {
    let alias = yaml("Service shop/a", "", "spec: {type: ExternalName, externalName: ledger.bank.svc.cluster.local}");
    assert_eq!(with_details(&[service("*"), alias.clone()]).findings, []);
    assert_eq!(finding_fields(&with_details(&[service("."), alias])), [(Kind::Unsupported, "spec.externalName")]);
}

fn mesh_config(field: &str, entries: &str) -> String {
    yaml("IstioOperator a/a", "", &format!("spec: {{meshConfig: {{{field}: [{entries}]}}}}"))
}

#[test]
fn a_service_without_the_annotation_follows_the_default_of_the_mesh() {
    let mut cluster = Cluster::new("east", &[], &[]);
    let mut compilation = Compilation::default();
    for (default, annotation, expected) in [
        ("'.'", "", "bank"),
        ("'.', istio-system", "", "bank isthmus-system"),
        ("'*'", "", "bank shop isthmus-system"),
        ("'~'", "", ""),
        ("'~'", "shop", "shop"),
        ("'~'", "*", "bank shop isthmus-system"),
    ] {
        cluster.set_file("a", &service(annotation));
        cluster.set_file("b", &mesh_config("defaultServiceExportTo", default));
        compilation = cluster.compile_next(compilation);
        assert_eq!(knowing(&compilation.compiled), expected, "{default} {annotation}");
        assert_eq!(finding_fields(&compilation.compiled), []);
    }
}

#[test]
fn an_imported_service_follows_the_default_too() {
    let west = Cluster::new("west", &[&service(""), &yaml("ServiceExport bank/ledger", "", "")], &[]);
    let mut east = Cluster::new("east", &[], &[]);
    east.local_cluster.mesh_config.default_service_export_to = vec![".".into()];
    east.import_from(&west);
    assert_eq!(knowing(&east.compile()), "bank");
}

#[test]
fn a_default_acts_as_if_each_object_without_export_to_had_it() {
    let entry = "hosts: [api.example.test], resolution: DNS, ports: [{name: http, number: 80, protocol: HTTP}]";
    let route = "hosts: [ledger], http: [{timeout: 1s, route: [{destination: {host: ledger}}]}]";
    let rule = "host: ledger, trafficPolicy: {loadBalancer: {simple: RANDOM}}";
    for (kind, field, spec) in [
        ("ServiceEntry", "defaultServiceExportTo", entry),
        ("VirtualService", "defaultVirtualServiceExportTo", route),
        ("DestinationRule", "defaultDestinationRuleExportTo", rule),
    ] {
        let mut cluster = Cluster::new("east", &[&service("*")], &[]);
        let mut compilation = Compilation::default();
        let mut resources = |default: &str, own: &str| {
            cluster
                .set_file("a", &yaml(&format!("{kind} bank/a"), "", &format!("spec: {{{spec}, exportTo: [{own}]}}")));
            cluster.set_file("b", &mesh_config(field, default));
            compilation = cluster.compile_next(std::mem::take(&mut compilation));
            let all = compilation.compiled.resources.values();
            serde_json::json!(Vec::from_iter(all.filter(|resource| resource.key() != "telemetry/*")))
        };
        let private = resources("", "'.'");
        let public = resources("", "");
        assert_ne!(private, public, "{kind}");
        assert_eq!(resources("'.'", ""), private, "{kind}");
        assert_eq!(resources("'.'", "'*'"), public, "{kind}");
        assert_eq!(resources("'~'", "") == public, kind == "DestinationRule", "{kind}");
        assert_eq!(resources("'*'", ""), public, "{kind}");
    }
}
