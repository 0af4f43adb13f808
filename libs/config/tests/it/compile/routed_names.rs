//! Routes for ExternalName Services, and for hosts that have neither a Service nor a ServiceEntry.

use isthmus_config::{
    compile::{Compilation, Compiled, finding::Kind},
    explain::explain,
};
use isthmus_mesh::model::Resource;

use crate::compile::{
    explain::{get, sidecar},
    gateway_names::object,
    support::{Cluster, DETAILS, finding_fields},
};

const TO_DETAILS: &str = "http: [{route: [{destination: {host: details}}]}]";
const DETAILS_HOST: &str = "details.bookinfo.svc.cluster.local";
const GATEWAY_HOST: &str = "gateway.bookinfo.svc.cluster.local";

fn compile(files: &[&str]) -> Compiled {
    Cluster::new("east", &[files, &[DETAILS]].concat(), &["a"]).compile()
}

fn routes(spec: &str) -> String {
    object("VirtualService", "bookinfo/routes", spec)
}

/// Returns where a sidecar sends a request. `None`: the mesh has no destination for it.
fn destination(compiled: &Compiled, host: &str, port: u16) -> Option<String> {
    explain(&sidecar(compiled), &get(host, port, "/")).destinations.pop().map(|share| share.host)
}

fn alias(ports: &str) -> String {
    let gateway = object("Service", "bookinfo/gateway", "selector: {app: gateway}, ports: [{name: http, port: 80}]");
    let spec = format!("type: ExternalName, externalName: {GATEWAY_HOST}, ports: [{ports}]");
    format!("{gateway}\n---\n{}", object("Service", "bookinfo/hello", &spec))
}

#[test]
fn the_routes_of_an_alias_come_before_the_service_that_it_names() {
    let other_caller = "http: [{match: [{sourceLabels: {app: other}}], route: [{destination: {host: details}}]}]";
    let to_itself = "http: [{timeout: 1s, route: [{destination: {host: hello}}]}]";
    for ports in ["{name: http2, port: 80}", ""] {
        for (rules, expected) in [(TO_DETAILS, DETAILS_HOST), (other_caller, GATEWAY_HOST), (to_itself, GATEWAY_HOST)] {
            let compiled = compile(&[&alias(ports), &routes(&format!("hosts: [hello], {rules}"))]);
            assert_eq!(compiled.findings, []);
            assert_eq!(destination(&compiled, "hello.bookinfo", 80).as_deref(), Some(expected), "{ports} {rules}");
        }
    }
}

#[test]
fn a_rule_for_an_alias_is_reported_once_the_mesh_knows_the_service_that_it_names() {
    let rule = object("DestinationRule", "bookinfo/a", "host: hello, trafficPolicy: {tls: {mode: SIMPLE}}");
    let hello = object("Service", "bookinfo/hello", "type: ExternalName, externalName: a.b.test, ports: [{port: 80}]");
    let mut cluster = Cluster::new("east", &[&rule, &hello], &[]);
    let before = cluster.compile_next(Compilation::default());
    assert_eq!(before.compiled.findings, []);
    let entry = "hosts: [a.b.test], resolution: DNS, ports: [{number: 80, name: http, protocol: HTTP}]";
    cluster.add_file(&object("ServiceEntry", "bookinfo/a", entry));
    assert_eq!(finding_fields(&cluster.compile_next(before).compiled), [(Kind::Unsupported, "spec.host")]);
}

#[test]
fn a_wildcard_rule_is_not_a_rule_of_an_alias() {
    let hello = object("Service", "bookinfo/hello", "type: ExternalName, externalName: a.b.test, ports: [{port: 80}]");
    for (host, expected) in [("hello", true), ("'*.local'", false)] {
        let rule =
            object("DestinationRule", "bookinfo/a", &format!("host: {host}, trafficPolicy: {{tls: {{mode: SIMPLE}}}}"));
        let compiled = compile(&[&hello, &rule]);
        let Resource::ExternalService(external) = &*compiled.resources["external/bookinfo/hello"] else { panic!() };
        assert_eq!(external.definitions[0].has_own_rule, expected, "{host}");
    }
}

#[test]
fn a_host_without_a_service_is_routed_on_port_80_and_on_the_ports_of_the_other_hosts() {
    let compiled =
        compile(&[&routes(&format!("hosts: [shop.example.test, example.com, '*.a.test', details], {TO_DETAILS}"))]);
    assert_eq!(compiled.findings, []);
    for host in ["shop.example.test", "example.com", "x.y.a.test"] {
        let found = [80, 9080, 443].map(|port| destination(&compiled, host, port));
        assert_eq!(found.each_ref().map(Option::as_deref), [Some(DETAILS_HOST), Some(DETAILS_HOST), None], "{host}");
    }
    let Resource::ExternalService(external) = &*compiled.resources["external/example.test/shop"] else { panic!() };
    assert_eq!(external.definitions, [], "an older sidecar would take a definition for a ServiceEntry");
}

#[test]
fn such_a_host_follows_the_ports_of_the_other_hosts() {
    let mut cluster = Cluster::new("east", &[DETAILS], &[]);
    cluster.add_file(&routes(&format!("hosts: [shop.example.test, late], {TO_DETAILS}")));
    let before = cluster.compile_next(Compilation::default());
    cluster.add_file(&object("Service", "bookinfo/late", "ports: [{name: http, port: 81}, {name: tcp, port: 82}]"));
    let compiled = cluster.compile_next(before).compiled;
    assert_eq!([81, 82].map(|port| destination(&compiled, "shop.example.test", port).is_some()), [true, false]);
}

#[test]
fn such_a_host_exists_only_for_the_callers_of_its_routes() {
    let rules = "http: [{match: [{sourceLabels: {app: other}}], route: [{destination: {host: details}}]}]";
    let private = format!("hosts: [shop.example.test], exportTo: [other], {TO_DETAILS}");
    for spec in [format!("hosts: [shop.example.test], {rules}"), private] {
        let explanation = explain(&sidecar(&compile(&[&routes(&spec)])), &get("shop.example.test", 80, "/"));
        assert_eq!(explanation.steps.last().unwrap().step, "passthrough", "{spec}");
    }
}

#[test]
fn what_needs_a_service_or_a_service_entry_is_still_reported() {
    let tcp = "tcp: [{route: [{destination: {host: details}}]}]";
    for (spec, kind) in [
        (format!("hosts: [missing], {TO_DETAILS}"), Kind::NoService),
        (format!("hosts: [missing.bookinfo], {TO_DETAILS}"), Kind::NoService),
        (format!("hosts: [missing.shop.svc.cluster.local], {TO_DETAILS}"), Kind::NoService),
        (format!("hosts: [shop.example.test], {tcp}"), Kind::NoService),
        (format!("hosts: [shop.example.test], {tcp}, {TO_DETAILS}"), Kind::Unsupported),
        ("hosts: [a.b.test], http: [{route: [{destination: {host: a.b.test}}]}]".into(), Kind::NoService),
    ] {
        assert_eq!(finding_fields(&compile(&[&routes(&spec)])).first(), Some(&(kind, "spec.hosts")), "{spec}");
    }
}
