//! Routes keep their effect, unless they would take a call past the policies of a waypoint.

use isthmus_config::compile::finding::Kind;

use super::*;
use crate::compile::support::finding_fields;

fn route(rule: &str) -> String {
    let spec = format!("spec: {{parentRefs: [{{group: '', kind: Service, name: details}}], rules: [{{{rule}}}]}}");
    yaml("HTTPRoute bookinfo/a", "", &spec)
}

fn is_refused(compiled: &Compiled, call: &Call) -> bool {
    explain(&view(compiled, "web"), call).error.is_some_and(|error| error.starts_with("403"))
}

#[test]
fn a_route_may_lead_only_to_workloads_that_have_the_policies() {
    let at_both = "targetRefs: [{kind: Service, name: details}, {kind: Service, name: next}]";
    for (target, label, selector, expected) in [
        (AT_SERVICE, "", "app: details, version: v1", false),
        (AT_SERVICE, USE, "app: next", true),
        (at_both, USE, "app: next", false),
        (AT_GATEWAY, USE, "app: next", false),
        (AT_GATEWAY, "", "app: next", true),
    ] {
        let policy = policy("bookinfo/a", target, &from("web"));
        let route = route("backendRefs: [{name: next, port: 80}]");
        let compiled = cluster(&[waypoint(), details(), service("next", label, selector), policy, route]).compile();
        assert_eq!(is_refused(&compiled, &call()), expected, "{target} {label} {selector}");
        assert_eq!(compiled.findings.iter().any(|finding| finding.kind == Kind::Invalid), expected);
    }
}

#[test]
fn a_route_must_not_change_what_a_policy_tests() {
    let rewrite = "backendRefs: [{name: details, port: 80}], \
        filters: [{type: URLRewrite, urlRewrite: {path: {type: ReplaceFullPath, replaceFullPath: /new}}}]";
    for (operation, expected) in [("paths: [/admin]", true), ("methods: [PUT]", false)] {
        let rules = format!("action: DENY, rules: [{{to: [{{operation: {{{operation}}}}}]}}]");
        let compiled =
            cluster(&[waypoint(), details(), policy("bookinfo/a", AT_SERVICE, &rules), route(rewrite)]).compile();
        assert_eq!(is_refused(&compiled, &call()), expected, "{operation}");
    }
}

#[test]
fn a_host_outside_the_mesh_is_judged_by_its_clients_and_hidden_from_older_ones() {
    let spec = "spec: {hosts: [api.example.com], resolution: DNS, ports: [{name: http, number: 80, protocol: HTTP}]}";
    let entry = yaml("ServiceEntry bookinfo/api", USE, spec);
    let call = get("api.example.com", 80, "/");
    let compiled = cluster(&[waypoint(), entry.clone()]).compile();
    assert!(!is_refused(&compiled, &call));
    assert_eq!(finding_fields(&compiled), [(Kind::Unsupported, "spec.hosts")]);
    for target in [AT_GATEWAY, "targetRefs: [{group: networking.istio.io, kind: ServiceEntry, name: api}]"] {
        let compiled = cluster(&[waypoint(), entry.clone(), policy("bookinfo/a", target, &from("web"))]).compile();
        assert_eq!(["web", "other"].map(|caller| checked(&compiled, caller, &call).error.is_none()), [true, false]);
        assert_eq!(finding_fields(&compiled), [(Kind::Unsupported, "spec.hosts")]);
        let has_endpoints = |resource: &Resource| matches!(resource, Resource::ExternalService(host) if !host.definitions[0].endpoints.is_empty());
        assert!(!compiled.resources.values().any(|resource| has_endpoints(resource)));
    }
    let keys = r#"{"keys": [{"kty": "oct", "k": "c2VjcmV0c2VjcmV0c2VjcmV0c2VjcmV0c2VjcmV0c2VjcmV0"}]}"#;
    let spec = format!("spec: {{{AT_GATEWAY}, jwtRules: [{{issuer: i, jwks: '{keys}'}}]}}");
    let compiled = cluster(&[waypoint(), entry, yaml("RequestAuthentication bookinfo/a", "", &spec)]).compile();
    assert!(is_refused(&compiled, &call));
    assert!(compiled.findings[0].reason.contains("secret"), "{:?}", compiled.findings);
}
