//! A value that Istio or the Gateway API accepts does not void its object. It has its effect, or a finding of its own.

use isthmus_config::{compile::Compiled, resource::parse_documents};
use isthmus_mesh::model::{HttpRoute, PathRewrite, RedirectPort, Resource};

use crate::compile::support::{with_details, yaml};

const TO: &str = "route: [{destination: {host: details}}]";

/// Compiles an object, which must be valid, and checks the fields of its findings.
fn compile(kind: &str, spec: &str, reported: &[&str]) -> Compiled {
    let compiled = with_details(&[yaml(&format!("{kind} bookinfo/a"), "", &format!("spec: {{{spec}}}"))]);
    assert_eq!(Vec::from_iter(compiled.findings.iter().map(|finding| finding.field.as_str())), reported, "{spec}");
    assert!(compiled.findings.iter().all(|finding| !finding.kind.affects_whole_object()));
    compiled
}

fn route(rule: &str, reported: &[&str]) -> HttpRoute {
    let compiled = compile("VirtualService", &format!("hosts: [details], http: [{{{rule}}}]"), reported);
    compiled.service_for("shop", &"bookinfo/details".parse().unwrap()).unwrap().routes.remove(0)
}

#[test]
fn a_route_stays_in_force_without_the_parts_that_have_no_effect() {
    for (rule, field) in [
        ("headers: {response: {remove: [transfer-encoding]}}", "spec.http[0].headers"),
        ("headers: {request: {set: {Content-Length: '0'}}}", "spec.http[0].headers"),
        ("headers: {request: {add: {'my header': a}}}", "spec.http[0].headers"),
        ("fault: {abort: {percentage: {value: 1}}}", "spec.http[0].fault.abort"),
        ("fault: {delay: {percentage: {value: 1}}}", "spec.http[0].fault.delay"),
    ] {
        assert_eq!(route(&format!("{rule}, {TO}"), &[field]).destinations.len(), 1);
    }
    let spec = format!("hosts: [details], tcp: [{{match: [{{sourceSubnet: 10.0.0.0/8}}], {TO}}}]");
    compile("VirtualService", &spec, &["spec.tcp[0].match[0].sourceSubnet"]);
}

#[test]
fn paths_are_encoded_and_empty_values_count_as_unset() {
    let actions = |rule: &str| route(rule, &[]).actions.unwrap();
    let rewritten = actions(&format!("rewrite: {{uri: '/caf\u{e9} a%20'}}, {TO}")).rewrite_path;
    assert_eq!(rewritten, Some(PathRewrite::Matched("/caf%C3%A9%20a%20".into())));
    let redirect = actions("redirect: {uri: '', prefixRewrite: '/a b', redirectCode: 0, port: 0}").redirect.unwrap();
    assert_eq!(redirect.path, Some(PathRewrite::Matched("/a%20b".into())));
    assert_eq!((redirect.status, redirect.port), (301, RedirectPort::Authority));
    let page = actions(&format!("directResponse: {{status: 503, body: {{string: {}}}}}", "a".repeat(200_000)));
    assert_eq!(page.direct_response.unwrap().body.len(), 200_000);
}

#[test]
fn a_destination_rule_takes_attributes_in_the_path_of_a_cookie_and_any_wildcard_at_the_end_of_a_locality() {
    let rule = |balancer: &str| format!("host: details, trafficPolicy: {{loadBalancer: {{{balancer}}}}}");
    let cookie = "consistentHash: {httpCookie: {name: 'app:id', ttl: 0s, path: '/; SameSite=None'}}";
    let compiled = compile("DestinationRule", &rule(cookie), &[]);
    let policy = compiled.service_for("shop", &"bookinfo/details".parse().unwrap()).unwrap().policy;
    assert!(format!("{policy:?}").contains("; Path=/; SameSite=None; HttpOnly"), "{policy:?}");
    let field = "spec.trafficPolicy.loadBalancer.localityLbSetting.distribute[0]";
    compile("DestinationRule", &rule("localityLbSetting: {distribute: [{from: 'us-*', to: {'*': 100}}]}"), &[field]);
}

#[test]
fn a_gateway_serves_its_other_servers() {
    let old_tls = "tls: {mode: SIMPLE, credentialName: a, maxProtocolVersion: TLSV1_1}";
    for (server, field) in [
        ("port: {number: 15021, name: a, protocol: HTTP}".to_owned(), "port.number"),
        ("port: {number: 0, name: a, protocol: HTTP}, bind: 'unix:///run/a'".into(), "bind"),
        ("port: {number: 80, name: a, protocol: UDP}".into(), "port.protocol"),
        (format!("port: {{number: 443, name: a, protocol: HTTPS}}, {old_tls}"), "tls.maxProtocolVersion"),
    ] {
        let other = "{port: {number: 80, name: b, protocol: HTTP}, hosts: ['*-dev.example.com', '2001:db8::1']}";
        let spec = format!("selector: {{istio: ingressgateway}}, servers: [{{hosts: ['*'], {server}}}, {other}]");
        let compiled = compile("Gateway", &spec, &[&format!("spec.servers[0].{field}")]);
        let ports = compiled.resources.values().flat_map(|resource| match &**resource {
            Resource::Ingress(gateway) => gateway.servers.iter().map(|server| server.port).collect(),
            _ => vec![],
        });
        assert_eq!(Vec::from_iter(ports), [80]);
    }
}

#[test]
fn a_wildcard_within_a_label_voids_no_object() {
    compile("Sidecar", "egress: [{hosts: ['*/*-dev.example.com']}]", &[]);
    let spec = "hosts: ['*-dev.example.com', api.example.com], ports: [{number: 80, name: http}]";
    assert!(compile("ServiceEntry", spec, &["spec.hosts"]).resources.get("external/example.com/api").is_some());
}

#[test]
fn lists_of_the_gateway_api_have_the_limits_of_its_crds() {
    let is_valid =
        |kind: &str, spec: String| parse_documents("a", &yaml(&format!("{kind} a/a"), "", &spec)).remove(0).is_ok();
    let hostnames = |count| format!("spec: {{hostnames: [{}]}}", vec!["a.test"; count].join(", "));
    let roots = |count| {
        let validation = format!("validation: {{caCertificateRefs: [{}]}}", vec!["{name: a}"; count].join(", "));
        let listeners = "listeners: [{name: a, port: 80, protocol: HTTP}]";
        format!("spec: {{gatewayClassName: istio, {listeners}, tls: {{frontend: {{default: {{{validation}}}}}}}}}")
    };
    for (kind, limit) in [("TLSRoute", 1024), ("HTTPRoute", 16), ("GRPCRoute", 16)] {
        assert_eq!([limit, limit + 1].map(|count| is_valid(kind, hostnames(count))), [true, false], "{kind}");
    }
    assert_eq!([16, 17].map(|count| is_valid("ApiGateway", roots(count))), [true, false]);
}
