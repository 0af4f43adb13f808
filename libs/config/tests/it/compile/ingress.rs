//! Istio's Gateways, from YAML to the routes that a request gets.

use isthmus_config::{
    compile::{Compiled, finding::Kind},
    resource::parse_documents,
};
use isthmus_mesh::{
    model::{
        Resource,
        ingress::{Api, INGRESS_ACCOUNT, Ingress, own_labels},
        without_secrets,
    },
    request::ingress::{Listener, Misdirected, listeners},
};

use crate::compile::support::{Cluster, DETAILS, finding_fields};

const SIMPLE: &str = "{mode: SIMPLE, credentialName: site}";

fn object(kind: &str, name: &str, spec: &str) -> String {
    let (namespace, name) = name.split_once('/').unwrap();
    let version = if kind == "Service" { "v1" } else { "networking.istio.io/v1" };
    format!("{{apiVersion: {version}, kind: {kind}, metadata: {{name: {name}, namespace: {namespace}}}, spec: {spec}}}")
}

fn server(port: u16, protocol: &str, host: &str, tls: &str) -> String {
    format!("{{port: {{number: {port}, protocol: {protocol}}}, hosts: ['{host}'], tls: {tls}}}")
}

fn gateway(name: &str, servers: &[String]) -> String {
    object("Gateway", name, &format!("{{selector: {{istio: ingressgateway}}, servers: [{}]}}", servers.join(", ")))
}

/// Returns a VirtualService whose route has the same name.
fn routes(name: &str, gateway: &str, host: &str, prefix: &str) -> String {
    let to = "route: [{destination: {host: details.bookinfo.svc.cluster.local}}]";
    let rule = format!("{{name: {name}, match: [{{uri: {{prefix: {prefix}}}}}], {to}}}");
    object("VirtualService", name, &format!("{{hosts: ['{host}'], gateways: [{gateway}], http: [{rule}]}}"))
}

fn secret(namespace: &str, name: &str, readers: &str) -> String {
    let pem = |label| format!(r#""{namespace}\n-----BEGIN {label}-----\nMAA=\n-----END {label}-----""#);
    let (certificate, key) = (pem("CERTIFICATE"), pem("PRIVATE KEY"));
    format!(
        "{{apiVersion: v1, kind: Secret, stringData: {{tls.crt: {certificate}, tls.key: {key}, ca.crt: {certificate}}}, \
         metadata: {{name: {name}, namespace: {namespace}, annotations: {{isthmus.dev/service-accounts: '{readers}'}}}}}}"
    )
}

fn compile(files: &[String]) -> Compiled {
    Cluster::new("east", &Vec::from_iter(files.iter().map(String::as_str).chain([DETAILS])), &["a"]).compile()
}

/// Returns a listener of the mesh's ingress.
fn listener(compiled: &Compiled, port: u16, api: Api) -> Listener {
    let gateways = compiled.resources.values().filter_map(|resource| match &**resource {
        Resource::Ingress(gateway) => Some(Ingress { api, ..Ingress::clone(gateway) }),
        _ => None,
    });
    let (gateways, labels) = (Vec::from_iter(gateways), own_labels(INGRESS_ACCOUNT));
    assert!(gateways.iter().all(|it| it.selects("isthmus-system", &labels) && !it.selects("foreign", &labels)));
    let target = |gateway: &Ingress, port| gateway.target_port(port, "isthmus-system", &labels).unwrap_or(port);
    listeners(gateways.iter().collect(), target).remove(&(None, port)).unwrap()
}

fn route_names(listener: &Listener, server_name: Option<&str>, host: &str) -> Result<String, Misdirected> {
    let hosts = listener.routes(server_name.map(|name| listener.server(name).unwrap().0), host)?;
    Ok(Vec::from_iter(hosts.iter().flat_map(|host| host.table.routes()).map(|route| route.name.as_str())).join(" "))
}

#[test]
fn gateways_share_a_port_and_expose_their_hosts_to_the_namespaces_that_they_name() {
    let compiled = compile(&[
        object(
            "Service",
            "isthmus-system/in",
            "{selector: {istio: ingressgateway}, ports: [{port: 80, targetPort: 8080}]}",
        ),
        object("Service", "shop/in", "{selector: {istio: ingressgateway}, ports: [{port: 8080, targetPort: 9}]}"),
        gateway("bank/g", &[server(80, "HTTP", "./bank.test", "null")]),
        gateway("shop/g", &[server(8080, "http2", "*.shop.test", "null")]),
        routes("bank/all", "g", "*", "/"),
        routes("shop/foreign", "bank/g", "bank.test", "/login"),
        routes("shop/a-default", "g", "www.shop.test", "/"),
        routes("cart/cart", "shop/g", "www.shop.test", "/cart"),
        routes("shop/rest", "g", "*.test", "/"),
        routes("shop/typo", "gg", "*", "/"),
    ]);
    assert_eq!(finding_fields(&compiled), [(Kind::Invalid, "spec.gateways[0]"), (Kind::NoGateway, "spec.gateways[0]")]);
    for (api, host, expected) in [
        (Api::Istio, "BANK.test", "bank/all"),
        (Api::Istio, "www.shop.test", "cart/cart shop/a-default"),
        (Api::Istio, "a.b.shop.test", "shop/rest"),
        (Api::Istio, "shop.test", ""),
        (Api::GatewayApi, "www.shop.test", "shop/a-default cart/cart shop/rest"),
    ] {
        assert_eq!(route_names(&listener(&compiled, 8080, api), None, host).unwrap(), expected, "{host}");
    }
}

#[test]
fn the_first_gateway_keeps_its_hosts_and_no_other_server_bypasses_client_certificates() {
    let compiled = compile(&[
        gateway("a/g", &[server(443, "HTTPS", "admin.test", &SIMPLE.replace("SIMPLE", "MUTUAL"))]),
        gateway("b/g", &["admin.test", "*.test"].map(|host| server(443, "HTTPS", host, SIMPLE))),
        gateway("c/g", &[server(443, "TCP", "*", "null")]),
        routes("a/r", "g", "*", "/"),
        routes("b/r", "g", "*", "/"),
        secret("istio-system", "site", ""),
    ]);
    // These files have no ages, so the first Gateway is told of each conflict too.
    let conflicts = ["spec.servers[0].hosts[0]", "spec.servers[0].port"].map(|field| (Kind::TakesPrecedence, field));
    assert_eq!(finding_fields(&compiled), [conflicts, conflicts].concat());
    let listener = listener(&compiled, 443, Api::Istio);
    assert_eq!(route_names(&listener, Some("admin.test"), "admin.test").unwrap(), "a/r");
    assert_eq!(route_names(&listener, Some("www.test"), "other.test").unwrap(), "b/r");
    assert_eq!(route_names(&listener, Some("www.test"), "admin.test."), Err(Misdirected));
    assert!(listener.server("").is_none());
}

#[test]
fn a_key_goes_only_to_the_mesh_ingress_and_to_accounts_beside_its_secret() {
    let servers = ["site", "cacerts", "foreign"].map(|name| server(443, "HTTPS", name, &SIMPLE.replace("site", name)));
    let compiled = compile(&[
        gateway("shop/g", &servers),
        secret("istio-system", "site", ""),
        secret("shop", "site", "edge"),
        secret("isthmus-system", "cacerts", ""),
        secret("bank", "foreign", "edge"),
    ]);
    let keys = compiled.resources.iter().filter_map(|(key, resource)| match &**resource {
        Resource::Credential(credential) => Some((&**key, credential.pem.private_key.lines().next()?)),
        _ => None,
    });
    assert_eq!(
        Vec::from_iter(keys),
        [
            ("credential/isthmus-system/ingressgateway/shop:site", "istio-system"),
            ("credential/shop/edge/shop:site", "shop")
        ]
    );
    assert_eq!(Vec::from_iter(compiled.findings.iter().map(|finding| finding.kind)), [Kind::NoSecret; 2]);
    let shown =
        format!("{compiled:?} {}", without_secrets(serde_json::json!(Vec::from_iter(compiled.resources.values()))));
    assert!(!shown.contains("PRIVATE KEY"));
}

#[test]
fn an_invalid_server_is_refused_with_its_field() {
    for (server, field) in [
        (server(80, "HTTP", "a.test:80", "null"), "hosts[0]"),
        (server(80, "HTTP", "*", SIMPLE), "tls.mode"),
        (server(443, "HTTPS", "*", "null"), "tls"),
        (server(443, "HTTPS", "*", "{mode: SIMPLE}"), "tls.credentialName"),
        (server(443, "TLS", "*", "{mode: MUTUAL, serverCertificate: a, privateKey: b}"), "tls.caCertificates"),
    ] {
        let error = parse_documents("g.yaml", &gateway("a/g", &[server])).remove(0).unwrap_err();
        assert_eq!(error[0].field, format!("spec.servers[0].{field}"));
    }
}
