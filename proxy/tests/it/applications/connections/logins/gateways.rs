//! An egress gateway keeps logins apart, also if the sidecar of its client sends many users' requests on one connection.

use std::net::SocketAddr;

use isthmus_mesh::{
    model::{CapturedPorts, Resource, Workload},
    name::SpiffeId,
    ports::EXPLICIT_PROXY,
};
use isthmus_proxy::Ingress;
use isthmus_runtime::{identity::Identity, tls};
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt},
    net::{TcpListener, TcpSocket, TcpStream},
};
use tokio_rustls::TlsConnector;

use super::serve;
use crate::{
    applications::{
        egress::{object, static_entry},
        http1::PATIENCE,
    },
    support::{
        Config, Sidecar, eventually,
        ways::Way,
        wire::Reader,
        yaml::{YamlMesh, connect},
    },
};

const HOST: &str = "intranet.test";
const CLIENT: &str = "spiffe://east.mesh.test/ns/bookinfo/sa/curl";
const SERVERS: &str = "selector: {app: egress}, servers: [
  {port: {number: 8080, name: plain, protocol: HTTP}, hosts: [intranet.test]},
  {port: {number: 8443, name: mesh, protocol: HTTPS}, hosts: [intranet.test], tls: {mode: ISTIO_MUTUAL}}]";
const ROUTES: &str = "hosts: [intranet.test], gateways: [mesh, egress], http: [
  {match: [{gateways: [mesh]}], route: [{destination: {host: egress, port: {number: 8443}}}]},
  {match: [{gateways: [egress]}], route: [{destination: {host: intranet.test, port: {number: 80}}}]}]";

/// The statuses of [`log_in_and_call`] if the login lasts for one request, and if it lasts as long as its connection.
const SHORT_LOGIN: [&str; 3] = ["401", "200", "401"];
const LASTING_LOGIN: [&str; 3] = ["401", "200", "200"];

/// Starts a mesh whose requests for [`HOST`] leave through the gateway that is returned.
async fn start() -> (YamlMesh, Sidecar) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let server = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((tcp, _)) = listener.accept().await {
            tokio::spawn(serve(tcp));
        }
    });
    let mut mesh = YamlMesh::start("").await;
    let config = mesh.config(Way::SameCluster, "egress-v1", 10);
    let gateway = Sidecar::start(Config { ingress: Some(Ingress::default()), ..config });
    eventually("the gateway follows its control", || async {
        let streams = mesh.east.fake_control.streams();
        if streams > mesh.servers.len() + 1 { Ok(()) } else { Err(streams.to_string()) }
    })
    .await;
    let pod = "labels: {app: egress, security.istio.io/tlsMode: disabled}, serviceAccount: egress";
    let tls = format!("tls: {{mode: ISTIO_MUTUAL, sni: {HOST}}}");
    let objects = [
        static_entry(HOST, "HTTP", server),
        object("Service", "egress", "selector: {app: egress}, ports: [{name: https, port: 8443}]"),
        object("WorkloadEntry", "egress", &format!("{pod}, address: {}", gateway.address)),
        object("Gateway", "egress", SERVERS),
        object("DestinationRule", "egress", &format!("host: egress, trafficPolicy: {{{tls}}}")),
        object("VirtualService", "intranet", ROUTES),
    ];
    assert_eq!(mesh.apply(&objects.concat()).await, []);
    for port in [8080, 8443] {
        connect(gateway.port(port)).await;
    }
    (mesh, gateway)
}

/// Logs in, and then sends a request without credentials. Each head has these further lines. Returns the statuses.
async fn log_in_and_call(stream: impl AsyncRead + AsyncWrite + Unpin, lines: &str) -> Vec<String> {
    let mut reader = Reader::new(stream, Some(PATIENCE));
    let mut statuses = vec![];
    for credentials in ["Authorization: NTLM begin\r\n", "Authorization: NTLM ann\r\n", ""] {
        let request = format!("GET / HTTP/1.1\r\nHost: {HOST}\r\n{credentials}{lines}\r\n");
        reader.stream().write_all(request.as_bytes()).await.unwrap();
        let head = reader.head().await.unwrap();
        reader.body(head.response_framing("GET")).await;
        statuses.push(head.word(1));
    }
    statuses
}

#[tokio::test]
async fn a_login_through_a_sidecar_or_without_one_lasts_as_long_as_its_connection() {
    let (mesh, gateway) = start().await;
    for to in [mesh.callers[0].port(EXPLICIT_PROXY), gateway.port(8080)] {
        assert_eq!(log_in_and_call(TcpStream::connect(to).await.unwrap(), "").await, LASTING_LOGIN, "{to}");
    }
}

#[tokio::test]
async fn a_login_over_the_mutual_tls_of_an_older_sidecar_lasts_for_one_request() {
    let (mesh, gateway) = start().await;
    let id: SpiffeId = CLIENT.parse().unwrap();
    let identity = Identity::new(mesh.east.ca.issue_local(&id).unwrap(), mesh.east.ca.trust_roots());
    let config = tls::client_config(&identity, tls::AllowedPeers::Any, &[b"http/1.1"]);
    let tcp = TcpStream::connect(gateway.port(8443)).await.unwrap();
    let stream = TlsConnector::from(config).connect(HOST.try_into().unwrap(), tcp).await.unwrap();
    assert_eq!(log_in_and_call(stream, "").await, SHORT_LOGIN);
}

#[tokio::test]
async fn a_login_in_the_plaintext_of_a_pod_lasts_only_if_its_sidecar_dedicates_the_connection() {
    let (mesh, gateway) = start().await;
    let address = mesh.callers[0].address;
    let pod = Resource::Workload(Box::new(Workload {
        id: "curl-v1".parse().unwrap(),
        address: SocketAddr::new(address, 15006),
        identity: CLIENT.parse().unwrap(),
        ports: CapturedPorts::AllExcept([].into()),
        mtls_at_ports: true,
        second_address: None,
        port_mappings: [].into(),
    }));
    mesh.east.fake_control.apply(&[&pod], vec![]).await;
    for (lines, expected) in [("", SHORT_LOGIN), ("x-isthmus-dedicated: 1\r\n", LASTING_LOGIN)] {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(SocketAddr::new(address, 0)).unwrap();
        let stream = socket.connect(gateway.port(8080)).await.unwrap();
        assert_eq!(log_in_and_call(stream, lines).await, expected, "{lines}");
    }
}

#[tokio::test]
async fn a_login_through_envoy_lasts_for_one_request() {
    let (_mesh, gateway) = start().await;
    let stream = TcpStream::connect(gateway.port(8080)).await.unwrap();
    assert_eq!(log_in_and_call(stream, "x-envoy-attempt-count: 1\r\n").await, SHORT_LOGIN);
}
