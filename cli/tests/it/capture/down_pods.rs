//! Tests that a pod whose server does not listen refuses the connections of a captured client, until the server is back.

use std::net::SocketAddr;

use isthmus_mesh::{
    model::{CapturedPorts, Resource},
    statement::Protocol,
};
use serde_json::json;

use crate::capture::{
    mesh::Mesh,
    network::{ROOT, SIDECAR, TestNetwork, assert_requirements, eventually},
};

const SERVER: &str = "10.71.0.12";
const NAME: &str = "db-0.east.db.bookinfo.svc.clusterset.local";
const PORT: u16 = 2525;
const HTTP_PORT: u16 = 9080;

#[test]
fn a_pod_that_is_down_refuses_connections_at_all_its_addresses() {
    assert_requirements();
    let mut network = TestNetwork::new();
    let client = network.pod("curl", "10.71.0.11", "fd71::11");
    let server = network.pod("db", SERVER, "fd71::12");
    let mesh = Mesh::new(&network);
    let ports = [("tcp", PORT, PORT, Protocol::Tcp), ("http", HTTP_PORT, HTTP_PORT, Protocol::Http)];
    let mut service = mesh.service("db", 300, &[], &ports, &[("db", SERVER)]);
    let import = json!({ "kind": "import", "service": "bookinfo/db", "headless": true, "has_ipv6": true,
        "ports": [{ "port": { "name": "tcp", "port": PORT, "protocol": "TCP" } },
            { "port": { "name": "http", "port": HTTP_PORT, "protocol": "TCP" } }] });
    let pods = json!({ "kind": "pods", "service": "bookinfo/db",
        "pods": [{ "name": "db-0.east", "id": "db-1", "addresses": [SERVER], "unready": true }] });
    let dual_stack_client = json!({ "kind": "workload", "id": "curl-1", "address": "10.71.0.11:15006",
        "second_address": "fd71::11", "identity": "spiffe://east.mesh.test/ns/bookinfo/sa/curl",
        "ports": CapturedPorts::AllExcept([].into()) });
    service.extend(
        [import, pods, dual_stack_client].map(|json| Resource::from_json(json.to_string().as_bytes()).unwrap()),
    );
    let services = [service];
    let _sidecars = [(&server, "db", SERVER), (&client, "curl", "10.71.0.11")].map(|(pod, name, address)| {
        pod.capture(&[]);
        mesh.start_sidecar(SIDECAR, pod, name, address, &services, &[])
    });
    let lookup = |record| client.run_ok(ROOT, &["dig", "+short", record, NAME]).trim().to_owned();
    let addresses = [lookup("A"), lookup("AAAA"), SERVER.to_owned()];
    for address in &addresses {
        for port in [PORT, HTTP_PORT] {
            eventually(&format!("{address} refuses at {port}"), || match client.greeting(address, port) {
                Err(error) if error.contains("ConnectionRefusedError") => Ok(()),
                other => Err(format!("{other:?}")),
            });
        }
    }
    network.start_application(&server, "db", "9080", &["2525"]);
    for address in &addresses {
        eventually(&format!("{address} answers"), || client.greeting(address, PORT));
        let url = format!("http://{}/", SocketAddr::new(address.parse().unwrap(), HTTP_PORT));
        eventually(&format!("{url} answers"), || client.get(&url));
    }
}
