//! ListenerSets: consent, precedence, certificates and routes.

use isthmus_config::compile::{Compilation, Compiled, ingress::gateway_api::status::Status};
use isthmus_mesh::model::{Resource, ingress::ServerRoutes};

use super::gateway_api::{CERTIFICATE, KEY, cluster, document, grant, object, reasons, servers};

const SET: &str = "ListenerSet/shop/a";

fn gateway(allowed: &str) -> String {
    let listeners = "listeners: [{name: www, port: 80, protocol: HTTP, hostname: www.example}]";
    object("Gateway/bookinfo/edge", &format!("gatewayClassName: istio, allowedListeners: {{{allowed}}}, {listeners}"))
}

fn open_gateway() -> String {
    gateway("namespaces: {from: All}")
}

fn set(key: &str, listeners: &[&str]) -> String {
    let listeners = listeners.iter().enumerate().map(|(index, fields)| format!("{{name: n{index}, {fields}}}"));
    let listeners = Vec::from_iter(listeners).join(", ");
    object(key, &format!("parentRef: {{name: edge, namespace: bookinfo}}, listeners: [{listeners}]"))
}

const SHOP: &str = "port: 80, protocol: HTTP, hostname: shop.example";

/// Returns the status and the reason of the condition `Accepted` of a set.
fn accepted(compiled: &Compiled, key: &str) -> (bool, &'static str) {
    let Status::Gateway(status) = &compiled.gateway_statuses[key] else { panic!() };
    (status.conditions[0].holds, status.conditions[0].reason)
}

#[test]
fn a_set_and_its_routes_attach_only_with_the_consent_of_the_gateway() {
    let route = object("HTTPRoute/shop/r", "parentRefs: [{kind: ListenerSet, name: a}]");
    let mut east = cluster(&[set(SET, &[SHOP]), route]);
    let mut last = east.compile_next(Compilation::default());
    assert_eq!(last.compiled.findings.len(), 2, "the Gateway is missing for both");
    let by_name = |name| {
        format!("namespaces: {{from: Selector, selector: {{matchLabels: {{kubernetes.io/metadata.name: {name}}}}}}}")
    };
    for (allowed, attaches) in [
        (String::new(), false),
        (by_name("shop"), true),
        ("namespaces: {from: Same}".into(), false),
        ("namespaces: {from: All}".into(), true),
        (by_name("other"), false),
    ] {
        east.set_file("gateway", &gateway(&allowed));
        last = east.compile_next(last);
        let compiled = &last.compiled;
        assert_eq!(accepted(compiled, SET), (attaches, if attaches { "Accepted" } else { "NotAllowed" }), "{allowed}");
        assert_eq!(reasons(compiled, "HTTPRoute/shop/r", "Accepted") == ["Accepted"], attaches);
        let has_routes = |routes: &&ServerRoutes| matches!(routes, ServerRoutes::Http(hosts) if !hosts.is_empty());
        let routed = Vec::from_iter(servers(compiled).iter().map(has_routes));
        assert_eq!(routed, if attaches { vec![false, true] } else { vec![false] });
    }
}

#[test]
fn a_later_set_takes_nothing_from_the_gateway_or_from_an_earlier_set() {
    let later = "ListenerSet/zoo/a";
    let of_zoo =
        [SHOP, "port: 80, protocol: HTTP, hostname: www.example", "port: 81, protocol: TCP", "port: 82, protocol: TCP"];
    let mut east = cluster(&[open_gateway(), set(later, &of_zoo)]);
    east.set_file("first", &set(SET, &[SHOP, "port: 81, protocol: HTTP"]));
    let both = east.compile_next(Compilation::default());
    assert_eq!(reasons(&both.compiled, "Gateway/bookinfo/edge", "Accepted"), ["Accepted"]);
    assert_eq!(reasons(&both.compiled, SET, "Accepted"), ["Accepted"; 2]);
    let expected = ["HostnameConflict", "HostnameConflict", "ProtocolConflict", "Accepted"];
    assert_eq!(reasons(&both.compiled, later, "Accepted"), expected);
    assert_eq!(accepted(&both.compiled, later), (true, "ListenersNotValid"));
    let in_doubt = both.compiled.findings.iter().filter(|finding| finding.reason.contains("if it is the older set"));
    assert_eq!(in_doubt.count(), 4, "files have no age, so both sets learn of both conflicts");

    east.set_file("first", "");
    let alone = east.compile_next(both).compiled;
    assert_eq!(reasons(&alone, later, "Accepted"), ["Accepted", "HostnameConflict", "Accepted", "Accepted"]);
    assert!(!alone.gateway_statuses.contains_key(SET));
}

/// Gives an object the first day of a year as its `creationTimestamp`.
fn created_in(year: u32, object: &str) -> String {
    assert!(object.contains("metadata: {"));
    object.replacen("metadata: {", &format!("metadata: {{creationTimestamp: '{year}-01-01T00:00:00Z', "), 1)
}

#[test]
fn at_a_shared_ingress_a_set_has_its_own_age_against_other_gateways() {
    let other = |listeners: &str| {
        let spec = format!("gatewayClassName: istio, allowedListeners: {{namespaces: {{from: All}}}}, {listeners}");
        object("Gateway/wiki/other", &spec)
    };
    let listeners = format!("listeners: [{{name: a, {SHOP}}}, {{name: b, port: 81, protocol: TCP}}]");
    let servers_of_istio = "spec: {selector: {istio: ingressgateway}, servers: [\
        {port: {number: 80, name: a, protocol: HTTP}, hosts: [shop.example]}, \
        {port: {number: 81, name: b, protocol: TCP}, hosts: ['*']}]}";
    let of_istio = document("networking.istio.io/v1", "Gateway/wiki/other", servers_of_istio);
    let other_set = object("ListenerSet/wiki/b", &format!("parentRef: {{name: other}}, {listeners}"));
    let own_set = set(SET, &[SHOP, "port: 81, protocol: HTTP", "port: 80, protocol: HTTP, hostname: free.example"]);
    let parent_of_other_set = created_in(2021, &other("listeners: [{name: c, port: 82, protocol: HTTP}]"));
    for (rival, parent) in [(other(&listeners), ""), (of_istio, ""), (other_set, parent_of_other_set.as_str())] {
        let mut east = cluster(&[created_in(2020, &open_gateway())]);
        east.set_file("parent", parent);
        east.set_file("set", &created_in(2023, &own_set));
        let mut last = east.compile_next(Compilation::default());
        for (year_of_rival, gives_way) in [(Some(2022), true), (None, false), (Some(2022), true), (Some(2024), false)] {
            east.set_file("rival", &year_of_rival.map(|year| created_in(year, &rival)).unwrap_or_default());
            last = east.compile_next(last);
            let expected =
                if gives_way { ["HostnameConflict", "ProtocolConflict", "Accepted"] } else { ["Accepted"; 3] };
            assert_eq!(reasons(&last.compiled, SET, "Accepted"), expected, "{year_of_rival:?} {rival}");
            assert_eq!(servers(&last.compiled).len(), if gives_way { 2 } else { 4 });
            let conflicts = last.compiled.findings.iter().filter(|finding| finding.reason.contains("wiki/other"));
            assert_eq!(conflicts.count(), if gives_way { 2 } else { 0 }, "{:?}", last.compiled.findings);
        }
    }
}

#[test]
fn a_listener_that_gives_way_to_the_gateway_does_not_conflict_within_its_set() {
    let listeners = [SHOP, "port: 80, protocol: TCP", "port: 81, protocol: HTTP", "port: 81, protocol: TCP"];
    let compiled = cluster(&[open_gateway(), set(SET, &listeners)]).compile();
    let expected = ["Accepted", "ProtocolConflict", "ProtocolConflict", "ProtocolConflict"];
    assert_eq!(reasons(&compiled, SET, "Accepted"), expected);
}

#[test]
fn a_policy_for_a_set_closes_only_that_set_which_keeps_its_hostname() {
    let mut east = cluster(&[open_gateway(), set(SET, &[SHOP]), set("ListenerSet/zoo/a", &[SHOP])]);
    let before = east.compile_next(Compilation::default());
    assert_eq!(servers(&before.compiled).len(), 2);
    let spec = "spec: {targetRefs: [{group: gateway.networking.k8s.io, kind: ListenerSet, name: a}], action: DENY, rules: [{}]}";
    east.add_file(&document("security.istio.io/v1", "AuthorizationPolicy/shop/close", spec));
    let compiled = east.compile_next(before).compiled;
    assert_eq!(servers(&compiled).len(), 1);
    assert_eq!(reasons(&compiled, SET, "Accepted"), ["UnsupportedValue"]);
    for resource in compiled.resources.values() {
        let Resource::Security(security) = &**resource else { continue };
        assert!(security.authorization.iter().all(|policy| policy.targets.is_empty()), "{security:?}");
    }
}

#[test]
fn a_set_has_its_own_certificates_and_not_the_grants_of_its_gateway() {
    let secret = |namespace: &str| {
        let content = format!("stringData: {{tls.crt: '{CERTIFICATE}', tls.key: '{KEY}'}}");
        document("v1", &format!("Secret/{namespace}/tls"), &content)
    };
    let https = |host: &str, to: &str| {
        format!("port: 443, protocol: HTTPS, hostname: {host}, tls: {{certificateRefs: [{to}]}}")
    };
    let listeners = [https("a.example", "{name: tls}"), https("b.example", "{name: tls, namespace: vault}")];
    let objects = [
        open_gateway(),
        secret("shop"),
        secret("vault"),
        grant("vault", "kind: Gateway, namespace: bookinfo", "kind: Secret"),
        set(SET, &[&listeners[0], &listeners[1]]),
        set("ListenerSet/zoo/a", &[&listeners[1]]),
    ];
    let compiled = cluster(&objects).compile();
    assert_eq!(reasons(&compiled, SET, "ResolvedRefs"), ["ResolvedRefs", "RefNotPermitted"]);
    let of_later = reasons(&compiled, "ListenerSet/zoo/a", "Accepted");
    assert_eq!(of_later, ["HostnameConflict"], "a listener without a certificate keeps its hostname");
}

#[test]
fn a_namespace_with_too_many_listeners_loses_only_its_own() {
    let mut objects = vec![open_gateway(), set("ListenerSet/zoo/a", &[SHOP])];
    for number in 10..27 {
        let listeners =
            Vec::from_iter((0..64).map(|host| format!("port: 80, protocol: HTTP, hostname: h{number}-{host}.example")));
        objects
            .push(set(&format!("ListenerSet/shop/s{number}"), &Vec::from_iter(listeners.iter().map(String::as_str))));
    }
    let compiled = cluster(&objects).compile();
    assert_eq!(reasons(&compiled, "ListenerSet/shop/s26", "Accepted"), ["TooManyListeners"; 64]);
    assert_eq!(servers(&compiled).len(), 1 + 1024 + 1);
}
