//! Which AuthorizationPolicies are refused, and which policy is named for a call.

use std::sync::Arc;

use isthmus_config::{
    compile::Compiled,
    explain::{Call, Explanation, ProxyView, check_destinations, explain, policies},
    resource::istio::authorization_policy::AuthorizationPolicySpec,
};
use isthmus_mesh::{
    model::{Mesh, Resource, proxy::Proxy},
    request::claims::Claims,
};

use crate::compile::{
    analysis::{APPLICATION, analyzed, istio},
    explain::{GATEWAY, get, ingress, steps},
};

const VIEWER: &str = "{selector: {matchLabels: {app: ratings}}, rules: [{to: [{operation: {methods: [PUT]}}]},
    {from: [{source: {principals: [cluster.local/ns/bookinfo/sa/web]}}]}]}";

fn security(kind: &str, name: &str, spec: &str) -> String {
    istio(kind, name, spec).replace("networking", "security")
}

fn policy(name: &str, spec: &str) -> String {
    security("AuthorizationPolicy", name, spec)
}

fn compiled(objects: &[String]) -> Compiled {
    let analysis = analyzed(&[APPLICATION, &objects.join("---\n")]);
    assert!(!analysis.has_refusals, "{:?}", analysis.messages);
    analysis.compiled
}

fn workload(compiled: &Compiled, name: &str) -> ProxyView {
    let (labels, address) = ([("app".into(), name.into())].into(), "10.0.0.1".parse().ok());
    let proxy =
        Proxy { namespace: "bookinfo".into(), service_account: name.into(), labels, address, ..Proxy::default() };
    ProxyView::new(proxy, compiled.resources.values().cloned())
}

fn checked(view: &ProxyView, call: &Call) -> Explanation {
    check_destinations(explain(view, call), view, |_| Ok(view))
}

#[test]
fn what_istio_refuses_is_refused_with_its_field() {
    let source = |fields| format!("rules: [{{from: [{{source: {{{fields}}}}}]}}]");
    let path = |path| (format!("rules: [{{to: [{{operation: {{notPaths: ['{path}']}}}}]}}]"), "notPaths[0]");
    let when = |key, values| format!("rules: [{{when: [{{key: '{key}', values: [{values}]}}]}}]");
    let cases = [
        ("action: DENY".into(), "spec.rules"),
        ("action: CUSTOM, rules: [{}]".into(), "spec.provider.name"),
        ("provider: {name: a}".into(), "spec.provider"),
        (format!("action: CUSTOM, provider: {{name: a}}, {}", source("notNamespaces: [a]")), "notNamespaces"),
        (format!("rules: [{}]", "{},".repeat(513)), "spec.rules"),
        ("rules: [{from: []}]".into(), "from"),
        ("rules: [{to: [{}]}]".into(), "to[0].operation"),
        (source("principals: []"), "from[0].source"),
        (source("principals: [a, '']"), "principals[1]"),
        (source("namespaces: [a], serviceAccounts: [b]"), "source"),
        (source("serviceAccounts: ['a/*']"), "serviceAccounts[0]"),
        (source("trustDomains: ['a*b']"), "trustDomains[0]"),
        (source("ipBlocks: [10.0.0.0/33]"), "ipBlocks[0]"),
        (when("destination.port", "'65536'"), "values[0]"),
        (when("source.ip", ""), "when[0]"),
        (when("request.headers[]", "a"), "key"),
        (when("request.path", "a"), "key"),
    ];
    for (spec, field) in cases.into_iter().chain(["/{**}/{*}", "/{*}.txt", "/{id}", "/*/{*}", "{*}"].map(path)) {
        let parsed: AuthorizationPolicySpec = serde_saphyr::from_str(&format!("{{{spec}}}")).unwrap();
        let errors = parsed.validation_errors();
        assert!(errors.len() == 1 && errors[0].0.ends_with(field), "{spec}: {errors:?}");
    }
}

#[test]
fn a_value_that_cannot_match_and_a_denial_of_all_tcp_get_warnings() {
    let spec =
        "{action: DENY, rules: [{from: [{source: {principals: ['*/ns/a/*']}}]}, {to: [{operation: {hosts: [a]}}]}]}";
    let warnings = serde_saphyr::from_str::<AuthorizationPolicySpec>(spec).unwrap().warnings();
    let fields: Vec<_> = warnings.iter().map(|(field, _)| field).collect();
    assert_eq!(fields, ["spec.rules[0].from[0].source.principals[0]", "spec.rules[1]"]);
}

#[test]
fn the_rule_that_allows_is_named_and_a_denial_lists_those_that_would() {
    let (compiled, call) = (compiled(&[policy("viewer", VIEWER)]), get("ratings", 9080, "/"));
    let allowed = checked(&workload(&compiled, "web"), &call);
    assert_eq!(allowed.authorization[0].rule.as_deref(), Some("AuthorizationPolicy bookinfo/viewer spec.rules[1]"));
    assert_eq!(allowed.error, None);
    let denied = checked(&workload(&compiled, "other"), &call);
    let skipped = "skipped (AuthorizationPolicy bookinfo/viewer spec.rules[0]) needs request.method in [PUT]";
    assert!(steps(&denied).contains(&skipped.into()));
    assert_eq!(denied.error.unwrap(), "it is denied at ratings-v1.bookinfo@local: no ALLOW rule matches");
}

#[test]
fn another_cluster_knows_the_identity_of_a_caller_in_every_mode_but_not_its_address() {
    let disabled = vec![policy("viewer", VIEWER), security("PeerAuthentication", "off", "mtls: {mode: DISABLE}")];
    let by_address = vec![policy("near", "rules: [{from: [{source: {ipBlocks: [10.0.0.0/8]}}]}]")];
    let blocked = vec![policy("far", "{action: DENY, rules: [{from: [{source: {ipBlocks: [192.0.2.1]}}]}]}")];
    for (objects, expected) in [(disabled, [false, true]), (by_address, [true, false]), (blocked, [true, false])] {
        let compiled = compiled(&objects);
        let in_west = compiled.resources.values().map(|resource| match &**resource {
            Resource::Mesh(mesh) => Arc::new(Resource::Mesh(Mesh { cluster: "west".parse().unwrap(), ..mesh.clone() })),
            _ => Arc::clone(resource),
        });
        let (caller, west) = (workload(&compiled, "web"), ProxyView::new(Proxy::default(), in_west));
        let routed = || explain(&caller, &get("ratings", 9080, "/"));
        let is_allowed = |view| check_destinations(routed(), &caller, |_| Ok(view)).authorization[0].allowed;
        assert_eq!([&caller, &west].map(is_allowed), expected);
        let unknown = check_destinations(routed(), &caller, |_| Err("no context".into()));
        assert_eq!(steps(&unknown).last().unwrap(), "unchecked () policies in local: no context");
    }
}

#[test]
fn an_ingress_checks_first_and_the_destination_sees_what_it_forwards() {
    let route = "{hosts: ['*'], gateways: [shop], http: [{match: [{uri: {prefix: /old}}], rewrite: {uri: /new},
        route: [{destination: {host: ratings}}]}]}";
    let staff = "rules: [{when: [{key: 'request.auth.claims[groups]', values: [staff]}]}]";
    let error = |forwards: bool, claims: &str, path| {
        let jwt =
            format!("jwtRules: [{{issuer: i, jwksUri: 'https://i.test/keys', forwardOriginalToken: {forwards}}}]");
        let view = ingress(&compiled(&[
            istio("Gateway", "shop", GATEWAY),
            istio("VirtualService", "shop", route),
            security("RequestAuthentication", "jwt, namespace: istio-system", &jwt),
            policy("staff, namespace: istio-system", staff),
            policy("admin", "{action: DENY, rules: [{to: [{operation: {paths: [/new/admin]}}]}]}"),
        ]));
        let claims = Some(Claims::new(serde_saphyr::from_str(claims).unwrap(), &[]));
        checked(&view, &Call { claims, ..get("a.test", 80, path) }).error.unwrap_or_default()
    };
    let valid = "{iss: i, groups: [staff]}";
    assert_eq!(error(true, valid, "/old"), "");
    assert_eq!(error(true, "iss: i", "/old"), "it is denied at the ingress: no ALLOW rule matches");
    assert!(error(true, "iss: j", "/old").contains("the ingress: 401"));
    assert!(error(false, valid, "/old").ends_with("@local: no ALLOW rule matches"));
    assert!(error(true, valid, "/old/admin").ends_with("by AuthorizationPolicy bookinfo/admin spec.rules[0]"));
}

#[test]
fn a_call_without_a_required_token_is_refused() {
    let rules = "jwtRules: [{issuer: i, jwksUri: 'https://i.test/keys', presence: REQUIRED}]";
    let view = workload(&compiled(&[security("RequestAuthentication", "jwt", rules)]), "web");
    let call = get("ratings", 9080, "/");
    assert!(checked(&view, &call).error.unwrap().contains("401: a RequestAuthentication requires a token"));
    let claims = Some(Claims::new(serde_saphyr::from_str("iss: i").unwrap(), &[]));
    assert_eq!(checked(&view, &Call { claims, ..call }).error, None);
}

#[test]
fn the_policies_of_a_proxy_are_listed_in_their_order_with_the_default() {
    let compiled = compiled(&[policy("a", VIEWER), policy("b", "{action: AUDIT, rules: [{}]}")]);
    let actions = |name| policies(&workload(&compiled, name)).iter().map(|row| row.action).collect::<Vec<_>>();
    assert_eq!(actions("ratings"), ["MTLS", "AUDIT", "ALLOW", "ALLOW", "DENY"]);
    assert_eq!(actions("echo"), ["MTLS", "AUDIT", "ALLOW"]);
}
