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
