//! Without Kubernetes, a guard for the Gateway of one team applies to the visitors of no other team.

use std::sync::Arc;

use isthmus_config::resource::recover_policies;
use isthmus_mesh::{
    model::{
        filter::{Direction, Filters},
        ingress::own_labels,
    },
    request::{
        authorization::{self, Engine, TrustDomains},
        filter::{self, Arrival, RouteId},
        route::{RequestHead, Source},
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

/// Returns true if the policies and filters of the ingress let a visitor pass, who is written as `http HOST/PATH`,
/// `tls NAME` or `tcp PORT`.
fn passes(compiled: &Compiled, visitor: &str) -> bool {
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
    let resources = compiled.resources.values().filter_map(|resource| match &**resource {
        Resource::Security(security) => Some(&**security),
        _ => None,
    });
    let applied = Applied::new(resources, source.namespace, labels);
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
        gateway: None,
    };
    let request = filter::Call { head, arrival, route: RouteId::default() };
    let is_filtered = match compiled.resources.get(&*Filters::key(None)).map(AsRef::as_ref) {
        Some(Resource::Filters(all)) => kind == "http" && all.current().any(|one| request.meets(&one.conditions)),
        _ => false,
    };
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
fn a_listener_without_a_host_has_the_hosts_of_its_routes() {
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
            assert_eq!(passing(compiled, visitors), expected, "{hostnames} with {guard}");
            let is_told = compiled.findings.iter().any(|finding| finding.reason.contains("all hosts on port 80"));
            assert_eq!(is_told, hostnames.is_empty());
        }
    }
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
    assert!(!denies_all(&compiled(&[&with_policies("blogs", 25)])));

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
