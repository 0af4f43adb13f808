//! PeerAuthentication and AuthorizationPolicy in pods, where clients without a sidecar reach the sidecar too.

use isthmus_config::analysis::{InputFile, analyze};
use isthmus_mesh::{model::Resource, statement::Protocol};

use crate::capture::{
    mesh::{Mesh, ServicePort},
    network::{SIDECAR, TestNetwork, assert_requirements},
};

const CURL: &str = "10.71.0.11";
const DETAILS: &str = "10.71.0.12";
/// The application also has the ports 9082, 2526 and 2527, which belong to no Service.
const PORTS: [ServicePort; 3] =
    [("a", 80, 9080, Protocol::Detect), ("http", 81, 9081, Protocol::Http), ("tcp", 25, 2525, Protocol::Tcp)];
const POLICIES: &str = "
apiVersion: security.istio.io/v1
kind: PeerAuthentication
metadata: {name: details}
spec:
  selector: {matchLabels: {app: details}}
  mtls: {mode: STRICT}
  portLevelMtls: {9081: {mode: PERMISSIVE}, 9082: {mode: PERMISSIVE}, 2527: {mode: DISABLE}}
---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {name: details}
spec:
  rules:
  - {from: [{source: {namespaces: [bookinfo]}}], to: [{operation: {paths: [/meshed]}}]}
  - {from: [{source: {ipBlocks: [10.71.0.1]}}], to: [{operation: {paths: [/node]}}]}
  - to: [{operation: {ports: ['2525', '2526', '2527']}}]
";
const ENVIRONMENT: [(&str, &str); 2] = [
    (
        "ISTHMUS_PROBES",
        r#"{"/app-health/details/livez": {"httpGet": {"path": "/live", "port": 9080}, "timeoutSeconds": 9}}"#,
    ),
    ("ISTHMUS_APPLICATION_METRICS_PORT", "9080"),
];

fn policies() -> Vec<Resource> {
    let file = InputFile { name: "a.yaml".into(), text: Ok(POLICIES.into()), is_found: false };
    let compiled = analyze(&[file], "bookinfo").unwrap().compiled;
    let all = compiled.resources.values().map(|resource| Resource::clone(resource));
    all.filter(|resource| matches!(resource, Resource::Security(_))).collect()
}

#[test]
fn policies_hold_for_plaintext_and_mtls_at_every_port_of_a_pod() {
    assert_requirements();
    let mut network = TestNetwork::new();
    let (curl, details) = (network.pod("curl", CURL, "fd71::11"), network.pod("details", DETAILS, "fd71::12"));
    for (web, greeter) in [("9080", "2525"), ("9081", "2526"), ("9082", "2527")] {
        network.start_application(&details, "details", web, &[greeter]);
    }
    let mesh = Mesh::new(&network);
    let resources = [mesh.service("details", 300, &["10.96.0.7"], &PORTS, &[("details", DETAILS)]), policies()];
    let _sidecars = [(&curl, "curl", CURL), (&details, "details", DETAILS)].map(|(pod, name, address)| {
        pod.capture(&[]);
        mesh.start_sidecar(SIDECAR, pod, name, address, &resources, &ENVIRONMENT)
    });
    let node = &network.node;
    // The clients of a headless service call the pod's address.
    let meshed =
        ["10.96.0.7:80", "10.96.0.7:81", "10.71.0.12:9080", "10.71.0.12:9081"].map(|to| (&curl, to, "meshed", "node"));
    let plaintext = ["10.71.0.12:9081", "10.71.0.12:9082"].map(|to| (node, to, "node", "meshed"));
    for (client, to, allowed, denied) in meshed.into_iter().chain(plaintext) {
        client.get(&format!("http://{to}/{allowed}")).unwrap();
        assert!(client.get(&format!("http://{to}/{denied}")).unwrap_err().contains("403"), "{to}");
    }
    assert!(curl.greeting("10.96.0.7", 25).is_ok() && curl.greeting(DETAILS, 2525).is_ok());
    node.get("http://10.71.0.12:9080/node").unwrap_err();
    for host in [DETAILS, "fd71::12"] {
        assert_eq!([2525, 2526, 2527].map(|port| node.greeting(host, port).is_ok()), [false, false, true], "{host}");
    }
    // Probes and scrapes reach their one path, which the caller cannot change.
    assert_eq!(node.get("http://10.71.0.12:15021/app-health/details/livez?/missing").as_deref(), Ok("ok\n"));
    assert!(node.get("http://10.71.0.12:15021/meshed").is_err() && node.get("http://10.71.0.12:15020/meshed").is_err());
    let metrics = node.get("http://10.71.0.12:15020/stats/prometheus?a=b").unwrap();
    assert!(metrics.contains("path /metrics\n") && metrics.contains("reason=\"plaintext\"} 5"), "{metrics}");
}
