//! Kubernetes' Ingresses, from YAML to the routes of the mesh's ingress.

use isthmus_config::compile::{Compiled, finding::Kind};
use isthmus_mesh::{
    model::{HttpRoute, Resource},
    request::ingress::listeners,
};

use crate::compile::support::{Cluster, DETAILS, finding_fields};

const BACKEND: &str = "{service: {name: details, port: {name: http}}}";

fn ingress(name: &str, spec: &str) -> String {
    let class =
        if spec.contains("ingressClassName") { "" } else { ", annotations: {kubernetes.io/ingress.class: istio}" };
    let metadata = format!("{{name: {name}, namespace: bookinfo{class}}}");
    format!("{{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {metadata}, spec: {{{spec}}}}}")
}

fn rule(host: &str, path_type: &str, path: &str, backend: &str) -> String {
    format!(
        "rules: [{{host: '{host}', http: {{paths: [{{path: '{path}', pathType: {path_type}, backend: {backend}}}]}}}}]"
    )
}

fn compile(files: &[String]) -> Compiled {
    Cluster::new("east", &Vec::from_iter(files.iter().map(String::as_str).chain([DETAILS])), &["a"]).compile()
}

fn route(compiled: &Compiled, port: u16, host: &str, path: &str) -> Option<HttpRoute> {
    let Resource::Ingress(all) = &**compiled.resources.get("ingress/isthmus-system/istio/Ingress")? else { panic!() };
    let listener = listeners(vec![all], |_, port| port).remove(&(None, port))?;
    let tables = listener.routes((port == 443).then_some(listener.server(host)?.0), host).unwrap();
    let matches = |route: &&HttpRoute| route.matches.iter().all(|rule| rule.uri.as_ref().unwrap().matches(path));
    tables.first()?.table.routes().iter().find(matches).cloned()
}

#[test]
fn exact_paths_come_before_the_longest_prefix_in_whichever_ingress_they_are() {
    let compiled = compile(&[
        ingress("a-root", &rule("a.test", "Prefix", "/", BACKEND)),
        ingress("b-prefix", &rule("A.test", "Prefix", "/api/", BACKEND)),
        ingress("c-exact", &rule("a.test", "Exact", "/api", BACKEND)),
        ingress(
            "d-star",
            &rule("a.test", "ImplementationSpecific", "/api/v1/*", "{serviceName: details, servicePort: 9080}"),
        ),
        ingress("e-default", &format!("defaultBackend: {BACKEND}, {}", rule("*.b.test", "Exact", "/", BACKEND))),
    ]);
    assert_eq!(finding_fields(&compiled), []);
    for (host, path, expected) in [
        ("a.test", "/api", "c-exact"),
        ("a.test", "/api/x", "b-prefix"),
        ("a.test", "/apis", "a-root"),
        ("a.test", "/api/v1/x", "d-star"),
        ("x.b.test", "/other", "e-default"),
        ("c.test", "/api", "e-default"),
    ] {
        let route = route(&compiled, 80, host, path).unwrap();
        assert_eq!((route.name, route.destinations[0].port), (format!("bookinfo/{expected}"), Some(9080)));
    }
}

#[test]
fn only_the_classes_of_the_mesh_are_served() {
    let class = |name: &str, controller: &str| {
        format!(
            "{{apiVersion: networking.k8s.io/v1, kind: IngressClass, metadata: {{name: {name}}}, spec: {{controller: {controller}}}}}"
        )
    };
    for (name, class, is_served) in [
        ("isthmus", class("other", "a"), true),
        ("istio", class("istio", "k8s.io/ingress-nginx"), false),
        ("public", class("public", "istio.io/ingress-controller"), true),
        ("nginx", class("other", "istio.io/ingress-controller"), false),
        ("null", class("other", "a"), false),
    ] {
        let spec =
            format!("ingressClassName: {name}, defaultBackend: {{service: {{name: missing, port: {{number: 1}}}}}}");
        let compiled = compile(&[ingress("a", &spec), class]);
        assert_eq!(
            (route(&compiled, 80, "a.test", "/").is_some(), !compiled.findings.is_empty()),
            (is_served, is_served)
        );
    }
}

#[test]
fn https_has_the_routes_of_its_hosts_and_faults_are_reported() {
    let tls = |host: &str, secret: &str| format!("tls: [{{hosts: ['{host}'], secretName: {secret}}}]");
    let compiled = compile(&[
        ingress("a", &format!("{}, {}", tls("*.test", "one"), rule("a.test", "Prefix", "/", BACKEND))),
        ingress("b", &format!("{}, {}", tls("*.test", "two"), rule("a.test", "Prefix", "/", "{resource: {name: r}}"))),
        ingress("c", &rule("c.other", "Prefix", "/", "{service: {name: details, port: {name: web}}}")),
    ]);
    assert_eq!(route(&compiled, 443, "a.test", "/").unwrap().name, "bookinfo/a");
    assert_eq!(route(&compiled, 443, "c.other", "/"), None);
    assert!(route(&compiled, 80, "c.other", "/").unwrap().destinations[0].error.is_some());
    let (path, backend) = ("spec.rules[0].http.paths[0]", "spec.rules[0].http.paths[0].backend");
    let of_a = [(Kind::TakesPrecedence, path), (Kind::NoSecret, "spec.tls[0].secretName")];
    let of_b = [(Kind::TakesPrecedence, path), (Kind::Invalid, backend), (Kind::TakesPrecedence, "spec.tls[0].hosts")];
    assert_eq!(finding_fields(&compiled), [&of_a[..], &of_b, &[(Kind::NoPort, backend)]].concat());
}

#[test]
fn the_ingress_listens_on_the_target_ports_of_its_service() {
    let service = "{apiVersion: v1, kind: Service, metadata: {name: istio-ingressgateway, namespace: isthmus-system},
        spec: {selector: {istio: ingressgateway}, ports: [{port: 80, targetPort: 8080}]}}";
    let compiled = compile(&[ingress("a", &rule("a.test", "Prefix", "/", BACKEND)), service.into()]);
    let Resource::Ingress(all) = &*compiled.resources["ingress/isthmus-system/istio/Ingress"] else { panic!() };
    assert_eq!(all.target_port(80, "isthmus-system", &all.selector), Some(8080));
}
