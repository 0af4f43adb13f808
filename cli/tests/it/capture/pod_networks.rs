//! Calls between sidecars behind a firewall such as a NetworkPolicy makes, to both addresses of a pod, and to a host port.

use isthmus_mesh::{
    model::{CapturedPorts, Resource, Workload},
    statement::Protocol,
};

use crate::capture::{
    mesh::{Mesh, ServicePort, Sidecar},
    network::{Pod, ROOT, SIDECAR, TestNetwork, assert_requirements},
};

const CURL: &str = "10.71.0.11";
const DETAILS: &str = "10.71.0.12";
/// The application also has the ports 9082 and 2526, which belong to no Service. At port 9083 it has only IPv6.
const PORTS: [ServicePort; 3] =
    [("http", 80, 9080, Protocol::Http), ("tcp", 25, 2525, Protocol::Tcp), ("http-six", 83, 9083, Protocol::Http)];

struct Pods {
    curl: Pod,
    details: Pod,
    _sidecars: [Sidecar; 2],
    _mesh: Mesh,
    network: TestNetwork,
}

impl Pods {
    fn start(mtls_at_ports: bool) -> Self {
        assert_requirements();
        let mut network = TestNetwork::new();
        let curl = network.pod("curl", CURL, "fd71::11");
        let details = network.pod("details", DETAILS, "fd71::12");
        network.start_application(&details, "details", "9080", &["2525"]);
        network.start_application(&details, "unlisted", "9082", &["2526"]);
        let mesh = Mesh::new(&network);
        let workload = Workload {
            id: "details-1".parse().unwrap(),
            address: format!("{DETAILS}:15006").parse().unwrap(),
            identity: mesh.identity("details"),
            ports: CapturedPorts::AllExcept([].into()),
            mtls_at_ports,
            second_address: "fd71::12".parse().ok(),
            port_mappings: [("10.71.0.1:14318".parse().unwrap(), 9082)].into(),
        };
        let resources = [
            mesh.service("details", 300, &["10.96.0.7", "fd96::7"], &PORTS, &[("details", DETAILS)]),
            mesh.service("six", 301, &["fd96::8"], &PORTS, &[("details", DETAILS)]),
            vec![Resource::Workload(workload.into())],
        ];
        let sidecars = [(&curl, "curl", CURL), (&details, "details", DETAILS)].map(|(pod, name, address)| {
            pod.capture(&[]);
            mesh.start_sidecar(
                SIDECAR,
                pod,
                name,
                address,
                &resources,
                &[("ISTHMUS_CAPTURED_PORTS", r#"{"allExcept":[]}"#)],
            )
        });
        Self { curl, details, _sidecars: sidecars, _mesh: mesh, network }
    }

    /// Replaces the rules for the packets that arrive at the server's pod. They apply before traffic capture.
    fn set_firewall(&self, rules: &str) {
        let chain = format!("chain input {{ type filter hook prerouting priority -300; iifname lo accept; {rules}; }}");
        let script = format!("add table inet firewall; delete table inet firewall; table inet firewall {{ {chain}; }}");
        self.details.run_ok(ROOT, &["nft", &script]);
    }

    fn call_with_mtls(&self, to: &str) -> String {
        let answer = self.curl.get(&format!("http://{to}/")).unwrap();
        assert!(answer.contains("/sa/curl"), "{to}: {answer}");
        answer
    }
}

#[test]
fn calls_pass_a_firewall_that_admits_only_the_applications_ports_or_only_the_sidecars() {
    let pods = Pods::start(true);
    pods.set_firewall("tcp dport 15006 drop");
    pods.network.node.greeting(DETAILS, 2525).unwrap();
    assert!(pods.network.node.get("http://10.71.0.12:9080/").unwrap().contains("anonymous"));
    for closed in ["15006", "{ 9080, 9082, 2525, 2526 }"] {
        pods.set_firewall(&format!("tcp flags syn tcp dport {closed} drop"));
        for to in ["10.96.0.7:80", "10.71.0.12:9080", "10.71.0.12:9082", "[fd71::12]:9082"] {
            pods.call_with_mtls(to);
        }
        pods.curl.greeting("10.96.0.7", 25).unwrap();
        pods.curl.greeting(DETAILS, 2526).unwrap();
    }
}

#[test]
fn a_port_of_the_application_leads_to_no_other_port() {
    let pods = Pods::start(true);
    // The handshakes name closed ports, and arrive at an open port.
    let chain =
        "chain output { type nat hook output priority -110; meta skuid 1337 tcp dport 15006 dnat to 10.71.0.12:9082; }";
    pods.curl.run_ok(ROOT, &["nft", &format!("table ip detour {{ {chain}; }}")]);
    pods.set_firewall("tcp dport { 9080, 2525, 2526 } drop");
    pods.call_with_mtls("10.71.0.12:9082");
    pods.curl.get("http://10.96.0.7/").unwrap_err();
    pods.curl.greeting("10.96.0.7", 25).unwrap_err();
    pods.curl.greeting(DETAILS, 2526).unwrap_err();
}

#[test]
fn an_older_sidecar_is_called_only_at_its_own_port() {
    let pods = Pods::start(false);
    pods.call_with_mtls("10.71.0.12:9080");
    pods.set_firewall("tcp dport 15006 reject with tcp reset");
    pods.curl.get("http://10.71.0.12:9080/").unwrap_err();
}

#[test]
fn both_addresses_and_the_host_port_of_a_pod_have_mutual_tls() {
    let mut pods = Pods::start(true);
    for to in ["[fd71::12]:9080", "[fd71::12]:9082", "[fd96::8]:80"] {
        assert!(pods.call_with_mtls(to).contains(" at ::6 "), "{to} is called by IPv6");
    }
    assert!(pods.call_with_mtls("10.71.0.1:14318").starts_with("unlisted"));
    let only_ipv6 = "import socket\nlistener = socket.create_server(('fd71::12', 9083), family=socket.AF_INET6)\n\
                     print('ready', flush=True)\nwhile True:\n    with listener.accept()[0] as client:\n        \
                     client.sendall(b'HTTP/1.0 200 OK\\r\\n\\r\\n' + client.recv(9999))";
    pods.network.spawn(&pods.details, &["python3", "-c", only_ipv6]);
    for to in ["[fd96::7]:83", "[fd96::8]:83", "[fd71::12]:9083"] {
        pods.call_with_mtls(to);
    }
}
