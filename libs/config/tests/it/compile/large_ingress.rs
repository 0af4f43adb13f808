//! Gateways with many routes: a change touches only its own objects, and the result is that of a new compilation.

use std::{collections::BTreeMap, sync::Arc};

use isthmus_config::compile::{Compilation, Resources};
use isthmus_mesh::{
    model::{
        Resource,
        ingress::{Ingress, IngressRoutes},
    },
    request::{
        ingress::{Address, Listener, ListenersBuilder, listeners},
        route::{Connection, Source, find_stream},
    },
};
use proptest::{collection::vec, prelude::*, sample::select};

use crate::compile::support::{Cluster, DETAILS, yaml};

const HOSTS: [&str; 3] = ["a.test", "b.test", "*.test"];
const PLAIN: &str = "port: {number: 80, protocol: HTTP}";
const BACKEND: &str = "{service: {name: details, port: {number: 9080}}}";

fn gateway(name: &str, port: u16, host: &str, secret: Option<&str>) -> String {
    let protocol = if secret.is_some() { "HTTPS" } else { "HTTP" };
    let tls = secret.map_or("null".into(), |name| format!("{{mode: SIMPLE, credentialName: {name}}}"));
    let server = format!("{{port: {{number: {port}, protocol: {protocol}}}, hosts: ['{host}'], tls: {tls}}}");
    let spec = format!("{{selector: {{istio: ingressgateway}}, servers: [{server}]}}");
    let metadata = format!("{{name: {name}, namespace: bookinfo}}");
    format!("{{apiVersion: networking.istio.io/v1, kind: Gateway, metadata: {metadata}, spec: {spec}}}")
}

fn api_gateway(port: u16) -> String {
    let spec =
        format!("spec: {{gatewayClassName: isthmus, listeners: [{{name: http, port: {port}, protocol: HTTP}}]}}");
    yaml("ApiGateway bookinfo/api", "", &spec)
}

fn secret(name: &str) -> String {
    let pem = |label| format!(r#""-----BEGIN {label}-----\nMAA=\n-----END {label}-----""#);
    let data = format!("stringData: {{tls.crt: {}, tls.key: {}}}", pem("CERTIFICATE"), pem("PRIVATE KEY"));
    yaml(&format!("Secret bookinfo/{name}"), "", &data)
}

fn virtual_service(name: &str, gateway: &str, host: &str, path: &str) -> String {
    let rule = format!("{{match: [{{uri: {{prefix: {path}}}}}], route: [{{destination: {{host: details}}}}]}}");
    let spec = format!("spec: {{hosts: ['{host}'], gateways: [{gateway}], http: [{rule}]}}");
    yaml(&format!("VirtualService bookinfo/{name}"), "", &spec)
}

fn http_route(name: &str, host: &str, path: &str) -> String {
    let rule = format!("{{matches: [{{path: {{value: {path}}}}}], backendRefs: [{{name: details, port: 9080}}]}}");
    let spec = format!("spec: {{parentRefs: [{{name: api}}], hostnames: ['{host}'], rules: [{rule}]}}");
    yaml(&format!("HTTPRoute bookinfo/{name}"), "", &spec)
}

/// Returns the Gateways `sni` on port 9443 and `api-sni` on port 9444, which pass TLS through for a host.
fn passthrough_gateways(host: &str) -> String {
    let istio = gateway("sni", 9443, host, None).replace("HTTP", "TLS").replace("null", "{mode: PASSTHROUGH}");
    let listener = format!("{{name: tls, port: 9444, protocol: TLS, hostname: '{host}', tls: {{mode: Passthrough}}}}");
    let spec = format!("spec: {{gatewayClassName: isthmus, listeners: [{listener}]}}");
    [istio, yaml("ApiGateway bookinfo/api-sni", "", &spec)].join("\n---\n")
}

fn tls_virtual_service(name: &str, host: &str) -> String {
    let rule = format!("{{match: [{{sniHosts: ['{host}']}}], route: [{{destination: {{host: details}}}}]}}");
    let spec = format!("spec: {{hosts: ['{host}'], gateways: [sni], tls: [{rule}]}}");
    yaml(&format!("VirtualService bookinfo/{name}-tls"), "", &spec)
}

fn tls_route(name: &str, host: &str) -> String {
    let rule = "{backendRefs: [{name: details, port: 9080}]}";
    let spec = format!("spec: {{parentRefs: [{{name: api-sni}}], hostnames: ['{host}'], rules: [{rule}]}}");
    yaml(&format!("TLSRoute bookinfo/{name}"), "", &spec)
}

/// Returns an Ingress of the class `isthmus`. `fields` are further fields of its `spec`.
fn ingress(name: &str, host: &str, path: &str, fields: &str) -> String {
    let rule = format!("{{host: '{host}', http: {{paths: [{{path: {path}, pathType: Prefix, backend: {BACKEND}}}]}}}}");
    let spec = format!("spec: {{ingressClassName: isthmus, rules: [{rule}], {fields}}}");
    yaml(&format!("Ingress bookinfo/{name}"), "", &spec)
}

/// Returns a cluster with the Gateways `edge`, `api`, `sni` and `api-sni`, and with the objects of some sites.
fn cluster(sites: usize, site: impl Fn(&str) -> Vec<String>) -> Cluster {
    let mut cluster = Cluster::new("east", &[DETAILS], &["a"]);
    cluster.set_file("edge", &gateway("edge", 80, "*", None));
    cluster.set_file("api", &api_gateway(81));
    cluster.set_file("sni", &passthrough_gateways("*.test"));
    let objects: Vec<_> = (0..sites).flat_map(|number| site(&format!("site-{number}"))).collect();
    cluster.set_file("sites", &objects.join("\n---\n"));
    cluster
}

/// Adds a site in front of 40 others, and returns how many objects are compiled and how many resources change.
fn cost_of_one_more(site: impl Fn(&str) -> Vec<String>) -> (usize, usize) {
    let mut cluster = cluster(40, &site);
    let first = cluster.compile_next(Compilation::default());
    let before = first.compiled.resources.clone();
    cluster.prepend("sites", &site("new").join("\n---\n"));
    let next = cluster.compile_next(first);
    assert_eq!(next.compiled, cluster.compile());
    (next.compiled_objects, next.compiled.resources.changes_since(&before, Arc::ptr_eq).count())
}

#[test]
fn one_more_host_compiles_and_changes_only_what_is_its_own() {
    assert_eq!(cost_of_one_more(|name| vec![virtual_service(name, "edge", &format!("{name}.test"), "/")]), (1, 1));
    let with_status_of_gateway = cost_of_one_more(|name| vec![http_route(name, &format!("{name}.test"), "/")]);
    assert_eq!(with_status_of_gateway, (2, 1));
    let with_own_gateway = cost_of_one_more(|name| {
        let host = format!("{name}.test");
        vec![secret(name), gateway(name, 443, &host, Some(name)), virtual_service(name, name, &host, "/")]
    });
    assert_eq!(with_own_gateway, (2, 2));
    let (with_own_service, _) = cost_of_one_more(|name| {
        let spec = format!("spec: {{selector: {{app: {name}}}, ports: [{{name: http, port: 80, targetPort: 3000}}]}}");
        let route = virtual_service(name, "edge", &format!("{name}.test"), "/");
        vec![yaml(&format!("Service bookinfo/{name}"), "", &spec), route]
    });
    assert_eq!(with_own_service, 1, "the Service does not concern the Gateway of its namespace");
}

#[test]
fn one_more_server_name_leaves_its_gateway_alone() {
    assert_eq!(cost_of_one_more(|name| vec![tls_virtual_service(name, &format!("{name}.test"))]), (1, 1));
    let with_status_of_gateway = cost_of_one_more(|name| vec![tls_route(name, &format!("{name}.test"))]);
    assert_eq!(with_status_of_gateway, (2, 1));
}

#[test]
fn one_more_ingress_changes_only_its_own_resource_and_its_certificate() {
    let cost = cost_of_one_more(|name| {
        let host = format!("{name}.test");
        vec![secret(name), ingress(name, &host, "/", &format!("tls: [{{hosts: [{host}], secretName: {name}}}]"))]
    });
    assert_eq!(cost, (1, 2));
}

#[test]
fn a_virtual_service_gets_its_hosts_from_a_gateway_that_lists_many() {
    let listed = ["A.test", "./b.test", "shop/c.test", "*.d.test", "*-e.test", "a.other"].join("', '");
    for (host, expected) in [
        ("a.test", vec!["a.test"]),
        ("c.test", vec![]),
        ("d.test", vec![]),
        ("x.y.d.test", vec!["x.y.d.test"]),
        ("*.y.d.test", vec!["*.y.d.test"]),
        ("x-e.test", vec!["x-e.test"]),
        ("*.test", vec!["*-e.test", "*.d.test", "a.test", "b.test"]),
    ] {
        let mut cluster = cluster(17, |name| vec![virtual_service(name, "edge", "a.other", "/")]);
        cluster.set_file("own", &virtual_service("own", "edge", host, "/"));
        let first = cluster.compile_next(Compilation::default());
        cluster.set_file("edge", &gateway("edge", 80, &listed, None));
        let next = cluster.compile_next(first);
        let own = next.compiled.resources.get("ingress/bookinfo/istio/edge/@VirtualService/bookinfo/own");
        let hosts = own.map(|own| IngressRoutes::of(own).unwrap().virtual_hosts[0].hosts.clone());
        assert_eq!(hosts.unwrap_or_default(), expected, "{host}");
    }
}

/// Returns the Gateway `edge` with servers, each given by its other fields and its hosts.
fn listing_gateway(servers: &[(&str, Vec<&str>)]) -> String {
    let servers: Vec<_> = servers.iter().map(|(fields, hosts)| format!("{{{fields}, hosts: {hosts:?}}}")).collect();
    let spec = format!("{{selector: {{istio: ingressgateway}}, servers: [{}]}}", servers.join(", "));
    format!(
        "{{apiVersion: networking.istio.io/v1, kind: Gateway, metadata: {{name: edge, namespace: bookinfo}}, spec: {spec}}}"
    )
}

#[test]
fn one_more_listed_host_or_server_leaves_the_routes_of_other_hosts_alone() {
    let listed = (PLAIN, vec!["a.test"]);
    for servers in [vec![(PLAIN, vec!["a.test", "b.test"])], vec![listed.clone(), (PLAIN, vec!["b.test"])]] {
        let mut cluster = cluster(40, |name| vec![virtual_service(name, "edge", "a.test", "/")]);
        cluster.set_file("own", &virtual_service("own", "edge", "b.test", "/"));
        cluster.set_file("edge", &listing_gateway(std::slice::from_ref(&listed)));
        let first = cluster.compile_next(Compilation::default());
        let old = first.compiled.resources.clone();
        let mut builder = ListenersBuilder::default();
        follow(&mut builder, &Resources::default(), &old);
        let table = builder.build()[&(None, 80)].routes(None, "a.test").unwrap().remove(0);

        cluster.set_file("edge", &listing_gateway(&servers));
        let next = cluster.compile_next(first);
        assert_eq!(next.compiled_objects, 2);
        follow(&mut builder, &old, &next.compiled.resources);
        let listener = &builder.build()[&(None, 80)];
        assert!(Arc::ptr_eq(&table, &listener.routes(None, "a.test").unwrap()[0]));
        assert_eq!(listener.routes(None, "b.test").unwrap().len(), 1);
    }
}

/// Returns versions of the Gateway `edge`, many of which differ only in their hosts.
fn listing_edit() -> impl Strategy<Value = String> {
    let redirecting = "port: {number: 80, protocol: HTTP}, tls: {httpsRedirect: true}";
    let secure = "port: {number: 443, protocol: HTTPS}, tls: {mode: SIMPLE, credentialName: key}";
    let first_host = prop_oneof![4 => Just("a.other"), 1 => Just("a.test")];
    let hosts = vec(select(vec!["a.test", "A.test", "./a.test", "b.test", "shop/b.test", "c.test", "*.test"]), 0..3);
    let server = (select(vec![PLAIN, redirecting, secure]), first_host, hosts)
        .prop_map(|(fields, first, others)| (fields, [vec![first], others].concat()));
    vec(server, 1..3).prop_map(|servers| listing_gateway(&servers))
}

/// Returns the name of a file and its new text.
fn edit() -> impl Strategy<Value = (String, String)> {
    let choices = (0..11, 0..3, select(HOSTS.to_vec()), select(vec!["/", "/a", "/a/b"]), 80..82_u16, 0..4);
    choices.prop_map(|(kind, number, host, path, port, keeps)| {
        let name = format!("object-{kind}-{number}");
        let (file, text) = match kind {
            0 => ("edge", gateway("edge", port, host, None)),
            1 => ("api", api_gateway(port)),
            2 => ("key", secret("key")),
            3 => (name.as_str(), gateway(&name, port, host, (path != "/").then_some("key"))),
            4 => (name.as_str(), virtual_service(&name, &format!("object-3-{number}"), host, path)),
            5 => (name.as_str(), virtual_service(&name, "edge", host, path)),
            6 => (name.as_str(), http_route(&name, host, path)),
            7 => ("sni", passthrough_gateways(host)),
            8 => (name.as_str(), tls_virtual_service(&name, host)),
            9 => (name.as_str(), tls_route(&name, host)),
            _ => ("00.yaml", DETAILS.to_owned()),
        };
        (file.to_owned(), if keeps == 0 { String::new() } else { text })
    })
}

/// Returns the name of a file and its new text, for Ingresses that share hosts and certificates.
fn ingress_edit() -> impl Strategy<Value = (String, String)> {
    let choices = (0..8, 0..4, select(HOSTS.to_vec()), select(HOSTS.to_vec()), select(vec!["/", "/a"]), 0..4);
    choices.prop_map(|(kind, number, host, tls_host, path, keeps)| {
        let name = format!("object-{number}");
        let fields = match kind {
            2 => String::new(),
            3 => format!("defaultBackend: {BACKEND}"),
            4 => "tls: [{secretName: key}]".to_owned(),
            _ => format!("tls: [{{hosts: ['{tls_host}'], secretName: key-{kind}}}]"),
        };
        let controller = if number == 0 { "other" } else { "isthmus.dev/ingress-controller" };
        let (file, text) = match kind {
            0 => ("class", yaml("IngressClass default/isthmus", "", &format!("spec: {{controller: {controller}}}"))),
            1 => ("key", secret("key")),
            _ => (name.as_str(), ingress(&name, host, path, &fields)),
        };
        (file.to_owned(), if keeps == 0 { String::new() } else { text })
    })
}

/// Applies the changed resources, as a proxy does.
fn follow(builder: &mut ListenersBuilder, old: &Resources, new: &Resources) {
    for (key, resource) in new.changes_since(old, Arc::ptr_eq) {
        match resource.map(|resource| &**resource) {
            Some(Resource::Ingress(gateway)) => builder.set_gateway(gateway, |port| port),
            Some(Resource::IngressRoutes(routes)) => {
                let kept = IngressRoutes::clone(routes);
                builder.set_routes(routes, move || Some(kept.clone()));
            }
            Some(_) => {}
            None => {
                builder.remove_gateway(key);
                builder.remove_routes(key);
            }
        }
    }
}

/// Returns the Gateways as an older proxy gets them.
fn joined(resources: &Resources) -> Vec<Ingress> {
    let mut gateways = vec![];
    for resource in resources.values() {
        let Resource::Ingress(gateway) = &**resource else { continue };
        let all = resources.values().filter_map(|resource| IngressRoutes::of(resource));
        gateways.push(Ingress::clone(gateway).with_routes(all.filter(|one| one.gateway == gateway.key()).collect()));
    }
    gateways
}

fn describe(listener: &Listener) -> Vec<String> {
    let mut lines = vec![format!("{:?} {}", listener.protocol, listener.port)];
    for host in ["a.test", "b.test", "c.test"] {
        lines.push(format!("{host} {:?}", listener.server(host).map(|(_, server)| &server.tls)));
        if let Some((_, server)) = listener.server(host)
            && let Some(routes) = server.streams_for(host)
        {
            let labels = BTreeMap::new();
            let source = Source { namespace: "isthmus-system", labels: &labels };
            let connection = Connection { port: server.port, address: None, server_name: Some(host), source };
            lines.extend(find_stream(&routes, &connection).map(|route| format!("{host} {}", route.origin)));
        }
        for found in listener.routes(None, host).unwrap() {
            lines.push(format!("{host} is redirected: {}", found.https_redirect));
            lines.extend(found.table.routes().iter().map(|route| format!("{host} {}", route.origin)));
        }
    }
    lines
}

fn describe_joined(resources: &Resources) -> BTreeMap<Address, Vec<String>> {
    let whole = listeners(joined(resources).iter().collect(), |_, port| port);
    whole.iter().map(|(at, one)| (*at, describe(one))).collect()
}

/// Asserts after each edit that the compiler and a proxy that follow the changes agree with those that start anew.
fn assert_follows(mut cluster: Cluster, edits: impl IntoIterator<Item = (String, String)>) {
    let mut compilation = Compilation::default();
    let mut builder = ListenersBuilder::default();
    for (file, text) in edits {
        cluster.set_file(&file, &text);
        let old = compilation.compiled.resources.clone();
        compilation = cluster.compile_next(compilation);
        assert_eq!(compilation.compiled, cluster.compile());
        follow(&mut builder, &old, &compilation.compiled.resources);
        let followed: BTreeMap<_, _> = builder.build().iter().map(|(at, one)| (*at, describe(one))).collect();
        assert_eq!(followed, describe_joined(&compilation.compiled.resources));
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn a_proxy_that_follows_changes_routes_as_one_that_gets_whole_gateways(edits in vec(edit(), 1..24)) {
        // One more object gives the routes of a Gateway resources of their own.
        let cluster = cluster(16, |name| {
            let http = [virtual_service(name, "edge", "a.test", "/a"), http_route(name, "a.test", "/a")];
            [http, [tls_virtual_service(name, "a.test"), tls_route(name, "a.test")]].concat()
        });
        assert_follows(cluster, edits);
    }

    #[test]
    fn edits_of_listed_hosts_reach_all_that_they_concern(edits in vec(listing_edit(), 1..24)) {
        let mut cluster = cluster(17, |name| vec![virtual_service(name, "edge", "a.other", "/")]);
        cluster.set_file("key", &secret("key"));
        for (name, host) in [("a", "a.test"), ("b", "b.test"), ("wildcard", "*.test")] {
            cluster.set_file(name, &virtual_service(name, "edge", host, "/a"));
        }
        assert_follows(cluster, edits.into_iter().map(|text| ("edge".to_owned(), text)));
    }

    #[test]
    fn ingresses_among_many_are_served_and_reported_as_among_few(edits in vec(ingress_edit(), 1..24)) {
        let site = |name: &str| vec![ingress(name, &format!("{name}.other"), "/", "")];
        let mut few = cluster(1, site);
        // Two more Ingresses give each Ingress a resource of its own.
        let mut many = cluster(15, site);
        let mut compilation = Compilation::default();
        for (file, text) in edits {
            few.set_file(&file, &text);
            many.set_file(&file, &text);
            compilation = many.compile_next(compilation);
            prop_assert_eq!(&compilation.compiled, &many.compile());
            let expected = few.compile();
            prop_assert_eq!(describe_joined(&compilation.compiled.resources), describe_joined(&expected.resources));
            prop_assert_eq!(&compilation.compiled.findings, &expected.findings);
        }
    }
}
