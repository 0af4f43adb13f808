//! Destinations without a sidecar: ServiceEntries, plain endpoints of Services, scopes, and an egress gateway.

pub mod origination;

use std::net::SocketAddr;

use isthmus_mesh::ports::EXPLICIT_PROXY;
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::TcpStream,
};

use crate::support::{
    PORT, TIMEOUT,
    echo::{Reply, Speaks, serve_tcp},
    ways::Way,
    yaml::{TCP_PORT, YamlMesh},
};

const PROTOCOLS: [Speaks; 3] = [Speaks::Http1, Speaks::Http2, Speaks::Grpc];

pub fn object(kind: &str, name: &str, spec: &str) -> String {
    let version = if kind == "Service" { "v1" } else { "networking.istio.io/v1" };
    format!(
        "---\napiVersion: {version}\nkind: {kind}\nmetadata: {{name: {name}, namespace: bookinfo}}\nspec: {{{spec}}}\n"
    )
}

/// Returns a ServiceEntry with port 80.
pub fn entry(host: &str, protocol: &str, target: u16, spec: &str) -> String {
    let ports = format!("ports: [{{number: 80, name: a, protocol: {protocol}, targetPort: {target}}}]");
    object("ServiceEntry", &host.replace('*', "any"), &format!("hosts: ['{host}'], {ports}, {spec}"))
}

pub fn static_entry(host: &str, protocol: &str, at: SocketAddr) -> String {
    entry(host, protocol, at.port(), &format!("resolution: STATIC, endpoints: [{{address: {}}}]", at.ip()))
}

/// Starts a mesh, and a server without a sidecar whose name is `outside`.
async fn start() -> (YamlMesh, SocketAddr) {
    let mesh = YamlMesh::start("").await;
    let outside = mesh.echo.serve(([127, 0, 0, 1], 0).into(), "outside").await;
    (mesh, outside)
}

async fn get(mesh: &YamlMesh, authority: &str) -> Reply {
    mesh.client(Way::SameCluster, Speaks::Http1, authority).get("/", &[]).await
}

#[track_caller]
fn assert_fails(reply: &Reply, status: u16, reason: &str) {
    assert!(reply.status == status && reply.body.contains(reason), "{reason}: {reply:?}");
}

/// Sends CONNECT, and returns the first line that has `awaited`.
async fn connect(mesh: &YamlMesh, target: &str, awaited: &str) -> String {
    let mut stream = TcpStream::connect(mesh.callers[0].port(EXPLICIT_PROXY)).await.unwrap();
    stream.write_all(format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n\r\n").as_bytes()).await.unwrap();
    let mut lines = BufReader::new(stream).lines();
    loop {
        let line = tokio::time::timeout(TIMEOUT, lines.next_line()).await.unwrap().unwrap().unwrap();
        if line.contains(awaited) {
            return line;
        }
    }
}

#[tokio::test]
async fn servers_without_a_sidecar_are_reached_however_they_are_defined() {
    let (mut mesh, outside) = start().await;
    let port = outside.port();
    let route = "hosts: [ratings], http: [{route: [{destination: {host: alias}}]}]";
    let objects = [
        static_entry("*.static.test", "HTTP", outside),
        entry("dns.test", "HTTP2", port, "resolution: DNS, endpoints: [{address: localhost}]"),
        entry("localhost", "HTTP", port, "resolution: DNS_ROUND_ROBIN"),
        entry("block.test", "HTTP", port, "resolution: NONE, addresses: [127.0.0.0/30]"),
        object("Service", "vm", "selector: {app: vm}, ports: [{name: a, port: 80, appProtocol: kubernetes.io/h2c}]"),
        object("WorkloadEntry", "vm", &format!("address: 127.0.0.1, labels: {{app: vm}}, ports: {{a: {port}}}")),
        object("Service", "alias", &format!("type: ExternalName, externalName: 127.0.0.1, ports: [{{port: {port}}}]")),
        object("VirtualService", "ratings", route),
    ];
    assert_eq!(mesh.apply(&objects.concat()).await, []);
    let hosts = [("a.b.static.test", false), ("DNS.test", true), ("localhost", false), ("127.0.0.1", false)];
    for (host, is_http2) in hosts.into_iter().chain([("vm.bookinfo.svc.cluster.local", true)]) {
        for speaks in PROTOCOLS {
            let received = mesh.client(Way::SameCluster, speaks, host).send("POST", "/", &[], "body").await.received();
            assert_eq!((&*received.workload, &*received.body), ("outside", "body"));
            // Only HTTP/1.1 has this field.
            assert_eq!(received.header("host").is_empty(), is_http2 || speaks == Speaks::Grpc, "{host} {speaks:?}");
            assert!(received.headers.iter().all(|(name, _)| !name.contains("isthmus")), "{received:?}");
        }
    }
    for client in mesh.clients("ratings") {
        assert_eq!(client.get("/", &[]).await.received().workload, "outside");
    }
}

#[tokio::test]
async fn a_workload_with_a_sidecar_gets_mutual_tls_under_every_name() {
    let (mut mesh, _) = start().await;
    let (http, tcp) = (mesh.servers[2].port(PORT), mesh.servers[2].port(TCP_PORT));
    let objects = [
        entry("*.selected.test", "HTTP", PORT, "resolution: STATIC, workloadSelector: {labels: {app: ratings}}"),
        static_entry("listed.test", "HTTP", http),
        static_entry("foreign.test", "HTTP", http).replace("bookinfo", "other"),
        object("Service", "alias", "type: ExternalName, externalName: listed.test, ports: [{port: 80}]"),
        object("DestinationRule", "a", "host: listed.test, trafficPolicy: {tls: {mode: DISABLE}}"),
        static_entry("tcp.test", "TCP", tcp),
        object("DestinationRule", "b", "host: tcp.test, trafficPolicy: {proxyProtocol: {version: V1}}"),
    ];
    mesh.apply(&objects.concat()).await;
    for host in ["a.selected.test", "listed.test", "foreign.test", "alias.bookinfo.svc.cluster.local"] {
        assert!(get(&mesh, host).await.received().header("x-forwarded-client-cert").ends_with("/sa/curl"), "{host}");
    }
    assert!(connect(&mesh, "tcp.test:80", "PROXY").await.starts_with("PROXY TCP4 127."));
}

#[tokio::test]
async fn a_workload_reaches_only_what_its_sidecar_object_and_the_entries_allow() {
    let (mut mesh, outside) = start().await;
    let scope = "workloadSelector: {labels: {app: curl}}, outboundTrafficPolicy: {mode: REGISTRY_ONLY}, \
                 egress: [{hosts: ['*/*.test', ./ratings.bookinfo.svc.cluster.local]}]";
    let route = "hosts: [ratings], http: [{route: [{destination: {host: '*.dynamic.test'}}]}]";
    let objects = [
        static_entry("known.test", "HTTP", outside),
        static_entry("not-named.example", "HTTP", outside),
        entry("private.test", "HTTP", 80, "exportTo: [.]").replace("bookinfo", "other"),
        static_entry("loop.test", "HTTP", mesh.callers[0].port(EXPLICIT_PROXY)),
        entry("*.dynamic.test", "HTTP", 80, "resolution: DYNAMIC_DNS"),
        object("VirtualService", "ratings", route),
        object("Sidecar", "curl", scope),
    ];
    assert_eq!(mesh.apply(&objects.concat()).await, []);
    assert_eq!(get(&mesh, "known.test").await.status, 200);
    for host in ["known.test:81", "not-named.example", "private.test", &outside.to_string()] {
        assert_fails(&get(&mesh, host).await, 502, "Sidecar bookinfo/curl allows known services only");
    }
    assert!(connect(&mesh, &outside.to_string(), "HTTP/1.1").await.contains("502"));
    assert_fails(&get(&mesh, "details.bookinfo.svc.cluster.local:9080").await, 404, "egress.hosts");
    assert_fails(&get(&mesh, "ratings.bookinfo.svc.cluster.local:9080").await, 503, "a host under *.dynamic.test");
    assert_fails(&get(&mesh, "loop.test").await, 503, "a port of the proxy itself");
    mesh.apply("").await;
    assert_eq!(get(&mesh, &outside.to_string()).await.status, 200);
}

#[tokio::test]
async fn a_server_that_speaks_no_http2_fails_the_request_and_is_not_dialled_without_end() {
    let mut mesh = YamlMesh::start("").await;
    let other_protocol = SocketAddr::new(mesh.callers[0].address, TCP_PORT);
    serve_tcp(other_protocol, "other").await;
    mesh.apply(&static_entry("other.test", "HTTP2", other_protocol)).await;
    assert_fails(&get(&mesh, "other.test").await, 503, "may speak only HTTP/1.1");
}
