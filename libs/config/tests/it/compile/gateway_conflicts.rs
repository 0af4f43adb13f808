//! Of two Gateways that claim one port or host at the cluster's ingress, the newer one gets a finding.

use isthmus_config::compile::{Compilation, Compiled, finding::Kind};

use super::support::{Cluster, yaml};

const OLD: &str = "creationTimestamp: '2026-01-01T00:00:00Z'";
const NEW: &str = "creationTimestamp: '2026-02-01T00:00:00Z'";

fn listener(namespace: &str, metadata: &str, fields: &str) -> String {
    let spec = format!("spec: {{gatewayClassName: isthmus, listeners: [{{name: a, port: 80, {fields}}}]}}");
    yaml(&format!("ApiGateway {namespace}/g"), metadata, &spec)
}

fn server(namespace: &str, metadata: &str) -> String {
    let servers = "servers: [{port: {number: 8080, name: a, protocol: HTTP}, hosts: ['*']}]";
    yaml(
        &format!("Gateway {namespace}/g"),
        metadata,
        &format!("spec: {{selector: {{istio: ingressgateway}}, {servers}}}"),
    )
}

fn losers(compiled: &Compiled) -> Vec<String> {
    let conflicts = compiled.findings.iter().filter(|finding| finding.kind == Kind::TakesPrecedence);
    conflicts.map(|finding| format!("{} {}", finding.file, finding.field)).collect()
}

#[test]
fn the_newer_gateway_of_either_api_gets_the_finding_until_the_older_one_is_gone() {
    let http = |namespace, metadata| listener(namespace, metadata, "protocol: HTTP");
    for (shop, blogs, field) in [
        (http("shop", OLD), http("blogs", NEW), "listeners[0].hostname"),
        (server("shop", OLD), http("blogs", NEW), "listeners[0].hostname"),
        (http("shop", OLD), server("blogs", NEW), "servers[0].hosts[0]"),
        (http("shop", OLD), listener("blogs", NEW, "protocol: TCP"), "listeners[0].port"),
    ] {
        let mut cluster = Cluster::new("east", &[&shop], &[]);
        let alone = cluster.compile_next(Compilation::default());
        cluster.add_file(&blogs);
        let both = cluster.compile_next(alone);
        assert_eq!(losers(&both.compiled), [format!("01.yaml spec.{field}")]);
        cluster.set_file("00.yaml", "");
        assert!(losers(&cluster.compile_next(both).compiled).is_empty());
    }
}

#[test]
fn without_ages_both_get_a_finding_unless_they_have_distinct_hosts_or_proxies() {
    let shop = listener("shop", "", "protocol: HTTP");
    let mut cluster = Cluster::new("east", &[&shop, &listener("blogs", "", "protocol: HTTP")], &[]);
    assert_eq!(
        losers(&cluster.compile()),
        ["00.yaml spec.listeners[0].hostname", "01.yaml spec.listeners[0].hostname"]
    );
    cluster.move_to_api_server("01.yaml");
    assert!(losers(&cluster.compile()).is_empty());
    cluster.set_file("01.yaml", &listener("blogs", "", "protocol: HTTP, hostname: blogs.test"));
    assert!(losers(&cluster.compile()).is_empty());
}
