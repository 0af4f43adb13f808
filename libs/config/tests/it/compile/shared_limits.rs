//! Of a limit that several namespaces share, the namespace that exceeds it is the one that is refused.

use crate::compile::support::{Cluster, yaml};

/// Returns the files with a finding that contains a text. The objects of blogs are the first file, and come first by name.
fn refused(blogs: &[String], shop: &str, text: &str) -> Vec<String> {
    let compiled = Cluster::new("east", &[&blogs.join("\n---\n"), shop], &[]).compile();
    let findings = compiled.findings.iter().filter(|finding| finding.reason.contains(text));
    let mut files: Vec<_> = findings.map(|finding| finding.file.clone()).collect();
    files.dedup();
    files
}

#[test]
fn the_endpoints_of_a_host_are_shared() {
    let entry = |name: &str, count: u16| {
        let endpoints = (0..count).map(|number| format!("{{address: 10.0.{}.{}}}", number / 200, number % 200 + 1));
        let endpoints = Vec::from_iter(endpoints).join(",");
        let host = "hosts: [pay.test], ports: [{number: 80, name: http, protocol: HTTP}], exportTo: [.]";
        yaml(
            &format!("ServiceEntry {name}"),
            "",
            &format!("spec: {{{host}, resolution: STATIC, endpoints: [{endpoints}]}}"),
        )
    };
    let blogs = [entry("blogs/a", 2048), entry("blogs/b", 2048)];
    assert_eq!(refused(&blogs, &entry("shop/z", 1), "a host has at most"), ["00.yaml"]);
}

#[test]
fn the_copies_of_ingresses_for_tls_are_shared() {
    let ingress = |name: &str, domain: &str, paths: usize, certificates: usize| {
        let backend = "{service: {name: web, port: {number: 80}}}";
        let path = |number| format!("{{path: /{number}{}, pathType: Exact, backend: {backend}}}", "x".repeat(1000));
        let paths = Vec::from_iter((0..paths).map(path)).join(",");
        let tls = (0..certificates).map(|number| format!("{{hosts: [h{number}.{domain}], secretName: tls}}"));
        let tls = Vec::from_iter(tls).join(",");
        let rule = format!("{{host: '*.{domain}', http: {{paths: [{paths}]}}}}");
        yaml(
            &format!("Ingress {name}"),
            "",
            &format!("spec: {{ingressClassName: isthmus, rules: [{rule}], tls: [{tls}]}}"),
        )
    };
    // The copy of shop is larger than any room that the copies of blogs can leave.
    let blogs = [ingress("blogs/a", "blogs.test", 50, 250)];
    assert_eq!(refused(&blogs, &ingress("shop/z", "shop.test", 60, 1), "the limit of 12 MiB"), ["00.yaml"]);
}

#[test]
fn the_room_for_guards_at_the_shared_ingress_is_shared() {
    let guards = |namespace: &str, count: usize, kibibytes: usize| {
        let listeners = format!("[{{name: http, port: 80, protocol: HTTP, hostname: {namespace}.test}}]");
        let spec = format!("spec: {{gatewayClassName: istio, listeners: {listeners}}}");
        let code = format!("function envoy_on_request(r) r:respond({{}}) end --{}", "x".repeat(kibibytes << 10));
        let target = "targetRefs: [{group: gateway.networking.k8s.io, kind: Gateway, name: edge}]";
        let script = format!("spec: {{lua: {{inlineCode: {code:?}}}, {target}}}");
        let scripts = (0..count).map(|number| yaml(&format!("TrafficExtension {namespace}/s{number}"), "", &script));
        Vec::from_iter(scripts.chain([yaml(&format!("ApiGateway {namespace}/edge"), "", &spec)])).join("\n---\n")
    };
    let mut files: Vec<_> = (0..17).map(|number| guards(&format!("blogs{number}"), 5, 100)).collect();
    files.push(guards("shop", 1, 120));
    let compiled = Cluster::new("east", &Vec::from_iter(files.iter().map(String::as_str)), &[]).compile();
    let refused: Vec<_> = compiled.findings.iter().filter(|finding| finding.reason.contains("exceed 8 MiB")).collect();
    assert!(!refused.is_empty());
    assert!(refused.iter().all(|finding| finding.file != "17.yaml"), "{refused:?}");
}
