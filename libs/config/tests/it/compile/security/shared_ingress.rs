//! Without Kubernetes, a guard for the Gateway of one team applies to the visitors of no other team.

use std::sync::Arc;

use isthmus_config::{
    explain::{self, ProxyView},
    resource::recover_policies,
};
use isthmus_mesh::{
    model::{
        filter::{Direction, Filters},
        ingress::{TARGET_PORTS, own_labels},
        proxy::Proxy,
        security::internal::IngressPolicies,
    },
    request::{
        authorization::{self, Engine, TrustDomains},
        filter::{self, Arrival, RouteId},
        ingress::{internal::gateway_of, listeners},
        route::{RequestHead, Source, split_authority},
    },
};

use super::*;

const AT_EDGE: &str = "targetRefs: [{group: gateway.networking.k8s.io, kind: Gateway, name: edge}]";

fn gateway(namespace: &str, listeners: &str) -> String {
    GATEWAY.replace("shop", namespace).replace("{name: http, port: 80, protocol: HTTP}", listeners)
}

/// Returns a Gateway with HTTP on port 80, and TLS passthrough on port 443, for the names below `NAMESPACE.test`.
fn team(namespace: &str, tcp_port: u16) -> String {
    let listeners = format!(
        "{{name: a, port: 80, protocol: HTTP, hostname: www.{namespace}.test}}, {{name: c, port: {tcp_port}, protocol: TCP}}, \
         {{name: b, port: 443, protocol: TLS, hostname: db.{namespace}.test, tls: {{mode: Passthrough}}}}"
    );
    gateway(namespace, &listeners)
}

fn route(hostnames: &str) -> String {
    let head = "apiVersion: gateway.networking.k8s.io/v1\nkind: HTTPRoute\nmetadata: {name: a, namespace: blogs}";
    format!("{head}\nspec: {{parentRefs: [{{name: edge}}], hostnames: [{hostnames}]}}")
}

fn with_guard(blogs: &str, guard: &str) -> Cluster {
    let mut cluster = Cluster::new("east", &[blogs, &team("shop", 5432)], &[]);
    cluster.files.insert("guard".into(), Arc::new(recover_policies(guard).into_iter().map(Arc::new).collect()));
    cluster
}

#[derive(Clone, Copy, PartialEq)]
enum Release {
    Current,
    /// One before 0.6.0, whose ingress does not know the Gateway of a call.
    Older,
}

/// Returns the Gateway that the ingress finds for a host or a server name.
fn gateway_at(compiled: &Compiled, port: u16, name: &str) -> Option<Arc<str>> {
    let gateways = compiled.resources.values().filter_map(|resource| match &**resource {
        Resource::Ingress(gateway) => Some(&**gateway),
        _ => None,
    });
    let target_port = |port| TARGET_PORTS.iter().find(|(written, _)| *written == port).map_or(port, |(_, own)| *own);
    let all = listeners(gateways.collect(), |_, port| target_port(port));
    gateway_of(all.get(&(None, port))?, name, name)
}

fn selected<'a>(compiled: &'a Compiled, release: Release, gateway: Option<&str>) -> Applied<'a> {
    let labels = &own_labels("ingressgateway");
    let resources = compiled.resources.values().filter_map(|resource| match &**resource {
        Resource::Security(security) => Some(&**security),
        _ => None,
    });
    match release {
        Release::Current => IngressPolicies::new(resources, "isthmus-system", labels).at(gateway),
        Release::Older => Applied::new(resources, "isthmus-system", labels),
    }
}

/// Returns the verdict on a visitor, which must be the same in all releases.
fn passes(compiled: &Compiled, visitor: &str) -> bool {
    let verdict = passes_at(compiled, Release::Current, visitor);
    assert_eq!(passes_at(compiled, Release::Older, visitor), verdict, "{visitor} at an older ingress");
    verdict
}

/// Returns true if the policies and filters of the ingress let a visitor pass, who is written as `http HOST/PATH`,
/// `tls NAME` or `tcp PORT`.
fn passes_at(compiled: &Compiled, release: Release, visitor: &str) -> bool {
    let labels = &own_labels("ingressgateway");
    let (kind, name) = visitor.split_once(' ').unwrap();
    let (authority, target) = name.find('/').map_or((name, "/"), |slash| name.split_at(slash));
    let headers: &Vec<(String, String)> = &vec![];
    let source = Source { namespace: "isthmus-system", labels };
    let head = RequestHead { scheme: "http", method: "GET", authority, target, port: 80, headers, source };
    let call = match kind {
        "http" => authorization::Call { port: 8080, http: Some(&head), ..Default::default() },
        "tls" => authorization::Call { port: 8443, sni: Some(name), ..Default::default() },
        _ => authorization::Call { port: name.parse().unwrap(), ..Default::default() },
    };
    let gateway = gateway_at(compiled, call.port, split_authority(authority).0).filter(|_| release == Release::Current);
    let applied = selected(compiled, release, gateway.as_deref());
    let domains =
        TrustDomains { mesh: "mesh.local".parse().unwrap(), cluster: "east".parse().unwrap(), aliases: vec![] };
    let is_allowed = Engine::new(applied.authorization(Some(call.port)), domains).decide(&call).verdict.is_allowed();
    let arrival = Arrival {
        direction: Direction::Ingress,
        service: None,
        scheme: "http",
        port: 80,
        target_port: 8080,
        caller: None,
        client: None,
        gateway: gateway.as_deref(),
    };
    let request = filter::Call { head, arrival, route: RouteId::default() };
    let filters: Vec<_> = match compiled.resources.get(&*Filters::key(None)).map(AsRef::as_ref) {
        Some(Resource::Filters(all)) if release == Release::Current => all.current().collect(),
        Some(Resource::Filters(all)) => all.filters.iter().filter(|filter| !filter.is_fallback).collect(),
        _ => vec![],
    };
    let is_filtered = kind == "http" && filters.iter().any(|filter| request.meets(&filter.conditions));
    is_allowed && !is_filtered
}

const OF_BLOGS: [&str; 4] = ["http www.blogs.test", "http WWW.blogs.test.:8000", "tls db.blogs.test", "tcp 3306"];
const OF_SHOP: [&str; 4] = ["http www.shop.test", "http www.shop.test:8000", "tls db.shop.test", "tcp 5432"];

fn passing(compiled: &Compiled, visitors: [&str; 4]) -> [bool; 4] {
    visitors.map(|visitor| passes(compiled, visitor))
}

fn extension(kind: &str, name: &str, spec: &str) -> String {
    object(kind, name, &format!("{AT_EDGE}, {spec}"))
        .replace("security.istio.io/v1beta1", "extensions.istio.io/v1alpha1")
}

#[test]
fn a_policy_closes_only_the_gateway_of_its_team() {
    let unreadable = policy("blogs/a", "targetRefs: 7");
    let specs = ["action: ALOW", "action: DENY, rules: [{}]", "action: ALLOW"];
    let policies = specs.map(|spec| policy("blogs/a", &format!("{AT_EDGE}, {spec}")));
    let tokens = object("RequestAuthentication", "blogs/a", &format!("{AT_EDGE}, jwtRules: 7"));
    for guard in policies.iter().chain([&unreadable, &tokens]) {
        let compiled = with_guard(&team("blogs", 3306), guard).compile();
        assert_eq!(passing(&compiled, OF_BLOGS), [false; 4], "{guard}");
        assert_eq!(passing(&compiled, OF_SHOP), [true; 4], "{guard}");
    }
}

#[test]
fn a_filter_sees_only_the_requests_of_its_team() {
    let script = "lua: {inlineCode: 'function envoy_on_request(r) r:respond({}) end'}";
    let patch = "{applyTo: HTTP_FILTER, patch: {operation: INSERT_FIRST, value: {name: envoy.filters.http.ext_authz}}}";
    let envoy_filter = extension("EnvoyFilter", "blogs/a", &format!("configPatches: [{patch}]"))
        .replace("extensions.istio.io/v1alpha1", "networking.istio.io/v1alpha3");
    let module = extension("WasmPlugin", "blogs/a", "url: a.wasm");
    for guard in [module, extension("TrafficExtension", "blogs/a", script), envoy_filter] {
        let compiled = with_guard(&team("blogs", 3306), &guard).compile();
        assert_eq!(passing(&compiled, OF_BLOGS)[..2], [false; 2], "{guard}");
        assert_eq!(passing(&compiled, OF_SHOP), [true; 4], "{guard}");
    }
}

#[test]
fn an_allow_policy_grants_nothing_at_other_gateways_and_opens_nothing_that_the_mesh_has_closed() {
    let allow = |name, path| policy(name, &format!("{AT_EDGE}, rules: [{{to: [{{operation: {{paths: [{path}]}}}}]}}]"));
    let visitors =
        ["http www.blogs.test:8000/a", "http www.blogs.test/b", "http www.shop.test/a", "http www.shop.test/b"];
    for (other, expected) in [
        (allow("shop/a", "/b"), [true, false, false, true]),
        (policy("istio-system/nothing", ""), [true, false, false, false]),
        (policy("istio-system/details", OF_DETAILS), [true, false, true, true]),
    ] {
        let guards = format!("{}---\n{other}", allow("blogs/a", "/a"));
        assert_eq!(passing(&with_guard(&team("blogs", 3306), &guards).compile(), visitors), expected, "{other}");
    }
}

#[test]
fn a_listener_without_a_host_guards_what_it_takes_and_at_an_older_ingress_the_hosts_of_its_routes() {
    let visitors = ["http www.blogs.test", "http a.b.blogs.test", "http www.shop.test", "tcp 5432"];
    for guard in [policy("blogs/a", AT_EDGE), extension("WasmPlugin", "blogs/a", "url: a.wasm")] {
        let mut compilation = Compilation::default();
        let mut cluster = with_guard(&GATEWAY.replace("shop", "blogs"), &guard);
        for (hostnames, expected) in [
            ("www.blogs.test", [false, true, true, true]),
            ("'*.blogs.test'", [false, false, true, true]),
            ("", [false, false, false, true]),
        ] {
            let file = Cluster::new("east", &[&route(hostnames)], &[]).files["00.yaml"].clone();
            cluster.files.insert("route".into(), file);
            compilation = cluster.compile_next(compilation);
            let compiled = &compilation.compiled;
            let passing_at = |release| visitors.map(|visitor| passes_at(compiled, release, visitor));
            assert_eq!(passing_at(Release::Older), expected, "{hostnames} with {guard}");
            assert_eq!(passing_at(Release::Current), [false, false, true, true], "{hostnames} with {guard}");
        }
    }
}

#[test]
fn the_rules_for_tokens_are_only_for_their_gateway_and_at_an_older_ingress_for_all() {
    let tokens = object("RequestAuthentication", "blogs/a", &format!("{AT_EDGE}, jwtRules: [{{issuer: 'https://a'}}]"));
    let compiled = Cluster::new("east", &[&team("blogs", 3306), &team("shop", 5432), &tokens], &[]).compile();
    let rules = |release, host| {
        selected(&compiled, release, gateway_at(&compiled, 8080, host).as_deref()).jwt_rules(Some(8080)).count()
    };
    let hosts = ["www.blogs.test", "www.shop.test"];
    assert_eq!(hosts.map(|host| rules(Release::Current, host)), [1, 0]);
    assert_eq!(hosts.map(|host| rules(Release::Older, host)), [1, 1]);
}

#[test]
fn a_guard_of_a_root_namespace_is_for_all_gateways() {
    for guard in [policy("istio-system/a", AT_EDGE), extension("WasmPlugin", "istio-system/a", "url: a.wasm")] {
        let compiled = with_guard(&team("istio-system", 3306), &guard).compile();
        assert!(!passes(&compiled, "http www.shop.test"), "{guard}");
    }
}

#[test]
fn the_table_of_policies_lists_each_gateway_that_has_any() {
    let compiled = with_guard(&team("blogs", 3306), &policy("blogs/a", AT_EDGE)).compile();
    let labels = own_labels("ingressgateway");
    let proxy =
        Proxy { namespace: "isthmus-system".into(), labels, ingress_ports: Some([].into()), ..Proxy::default() };
    let rows = explain::policies(&ProxyView::new(proxy, compiled.resources.values().cloned()));
    assert_eq!(Vec::from_iter(rows.iter().map(|row| row.action)), ["STAGE", "ALLOW", "DENY", "STAGE", "ALLOW"]);
    assert!(rows[0].detail.ends_with("blogs/edge"));
}

#[test]
fn too_many_policies_close_only_the_gateway_of_the_namespace_with_the_most() {
    let paths = format!("/{},", "a".repeat(1000)).repeat(100);
    let spec = format!("{AT_EDGE}, action: DENY, rules: [{{to: [{{operation: {{paths: [{paths}]}}}}]}}]");
    let with_policies = |namespace: &str, count| {
        let listener = format!("{{name: a, port: 80, protocol: HTTP, hostname: www.{namespace}.test}}");
        let policies = (0..count).map(|index| policy(&format!("{namespace}/p{index}"), &spec));
        Vec::from_iter(policies.chain([gateway(namespace, &listener)])).join("---\n")
    };
    let denies_all = |compiled: &Compiled| compiled.findings.iter().any(|finding| finding.kind == Kind::DeniesAll);
    let fitting = compiled(&[&with_policies("blogs", 25), &team("shop", 5432)]);
    assert!(!denies_all(&fitting) && passes_at(&fitting, Release::Current, "http www.blogs.test"));
    // The second form does not fit beside the first.
    assert!(!passes_at(&fitting, Release::Older, "http www.blogs.test") && passes(&fitting, "http www.shop.test"));

    let compiled = compiled(&[&with_policies("blogs", 25), &with_policies("shop", 10)]);
    assert!(denies_all(&compiled));
    assert!(!passes(&compiled, "http www.blogs.test") && passes(&compiled, "http www.shop.test"));
}

#[test]
fn too_many_filters_close_only_the_gateways_of_their_namespace() {
    let guards = (0..2500).map(|number| extension("WasmPlugin", &format!("blogs/a{number}"), "url: a.wasm"));
    let compiled = with_guard(&team("blogs", 3306), &Vec::from_iter(guards).join("---\n")).compile();
    let Resource::Filters(all) = &*compiled.resources[&*Filters::key(None)] else { panic!() };
    assert!(all.filters.len() < 2500 && all.filters.iter().all(|filter| !filter.labels.is_empty()));
    assert!(!passes(&compiled, "http www.blogs.test") && passes(&compiled, "http www.shop.test"));
}
