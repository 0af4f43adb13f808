//! Captured connections to the hosts of ServiceEntries, and to unknown destinations.

use isthmus_config::analysis::{InputFile, analyze};
use isthmus_mesh::model::Resource;

use crate::capture::{
    mesh::Mesh,
    network::{Pod, ROOT, SIDECAR, TestNetwork, assert_requirements, eventually},
};

const OUTSIDE: &str = "198.51.100.9";
const ENTRIES: [&str; 5] = [
    "hosts: [auto.test], resolution: DNS, ports: [{number: 81, name: a, protocol: HTTP, targetPort: 80}, \
     {number: 25, name: b, protocol: TCP, targetPort: 2525}]",
    "hosts: ['*.any.test'], ports: [{number: 80, name: a, protocol: HTTP}]",
    "hosts: ['*.dynamic.test'], resolution: DYNAMIC_DNS, ports: [{number: 80, name: a, protocol: HTTP}]",
    "hosts: [block.test], addresses: [198.51.100.0/24], ports: [{number: 2526, name: a, protocol: TCP}]",
    "hosts: ['*.tls.test'], ports: [{number: 443, name: a, protocol: TLS, targetPort: 2525}]",
];
const STRICT: &str = "workloadSelector: {labels: {app: strict}}, outboundTrafficPolicy: {mode: REGISTRY_ONLY}";

fn resources() -> Vec<Resource> {
    let objects = ENTRIES.map(|spec| ("ServiceEntry", spec)).into_iter().chain([("Sidecar", STRICT)]).enumerate();
    let text = objects.map(|(index, (kind, spec))| {
        format!("apiVersion: networking.istio.io/v1\nkind: {kind}\nmetadata: {{name: a{index}}}\nspec: {{{spec}}}\n")
    });
    let file = InputFile { name: "a.yaml".into(), text: Ok(Vec::from_iter(text).join("---\n")), is_found: false };
    let compiled = analyze(&[file], "bookinfo").unwrap().compiled;
    let all = compiled.resources.values().map(|resource| Resource::clone(resource));
    all.filter(|resource| matches!(resource, Resource::ExternalService(_) | Resource::Sidecars(_))).collect()
}

#[test]
fn service_entries_match_captured_connections_and_the_policy_decides_about_the_rest() {
    assert_requirements();
    let mut network = TestNetwork::new();
    let out = network.pod("out", OUTSIDE, "fd72::9");
    network.start_application(&out, "out", "80", &["2525", "2526"]);
    let records = ["auto", "a.any", "a.dynamic", "a.tls", "unknown"].map(|name| format!("{name}.test={OUTSIDE}"));
    network.start_dns(&records.each_ref().map(String::as_str));
    let mesh = Mesh::new(&network);
    for (name, ipv4, ipv6) in [("open", "10.71.0.11", "fd71::11"), ("strict", "10.71.0.12", "fd71::12")] {
        let pod = network.pod(name, ipv4, ipv6);
        pod.capture(&[]);
        let sidecar = mesh.start_sidecar(SIDECAR, &pod, name, ipv4, &[resources()], &[]);
        known_hosts_are_reached(&pod);
        // The server speaks no TLS. The log shows which host the ClientHello matched.
        pod.get("https://a.tls.test/").unwrap_err();
        eventually("SNI selects the entry", || {
            let log = sidecar.access_log();
            if log.contains("wildcard.tls.test") { Ok(()) } else { Err(log) }
        });
        for url in ["http://unknown.test/", "http://auto.test/"] {
            let response = pod.get(url).unwrap_or_else(|error| error);
            assert!(response.contains(if name == "open" { "out for" } else { "502" }), "{name} {url}: {response}");
        }
        assert_eq!(pod.greeting(OUTSIDE, 2525).is_ok_and(|text| text.contains("greets")), name == "open");
    }
}

fn known_hosts_are_reached(pod: &Pod) {
    assert!(pod.run_ok(ROOT, &["getent", "ahostsv4", "auto.test"]).starts_with("240.240."));
    for url in ["http://auto.test:81/", "http://a.any.test/", "http://a.dynamic.test/"] {
        assert!(pod.get(url).unwrap().starts_with("out for anonymous"), "{url}");
    }
    for (host, port) in [("auto.test", 25), (OUTSIDE, 2526)] {
        assert!(pod.greeting(host, port).unwrap().starts_with("220 out greets"), "{host}");
    }
}
