//! A client that writes its own connection to a sidecar cannot choose which rules apply to it.

use isthmus_mesh::ports::INBOUND;
use isthmus_runtime::{identity::Identity, tls};
use isthmus_wire::{
    frame::{self, Kind},
    tunnel::Metadata,
};
use tokio::{io::AsyncWriteExt, net::TcpStream};
use tokio_rustls::{TlsConnector, client::TlsStream};

use super::{ALLOW_PUBLIC, DENY_ADMIN, DENY_WEST, policy, ratings, read_until, status_of};
use crate::support::{
    Cluster,
    yaml::{YamlMesh, mesh_config},
};

const TCP: &[u8] = b"isthmus-tcp/1";
pub const HTTP1: &[u8] = b"isthmus-http1/1";
/// A service that declares the HTTP port of `ratings` as TCP.
const ALIAS: &str = "
---
apiVersion: v1
kind: Service
metadata: {name: alias, namespace: bookinfo}
spec: {selector: {app: ratings}, ports: [{name: tcp, port: 80, targetPort: 9080}]}
";

pub fn get(path: &str) -> String {
    format!("GET {path} HTTP/1.1\r\nHost: a\r\n\r\n")
}

/// Returns the TLS client of a service account in `home`.
pub fn connector(mesh: &YamlMesh, home: &Cluster, account: &str, alpn: &[u8]) -> TlsConnector {
    let id = format!("spiffe://{}/ns/{account}", home.ca.trust_domain()).parse().unwrap();
    let identity = Identity::new(home.ca.issue_local(&id).unwrap(), mesh.east.ca.trust_roots());
    tls::client_config(&identity, tls::AllowedPeers::Any, &[alpn]).into()
}

/// Connects to the sidecar of `ratings` for `PORT.SERVICE`. The preface says that the client is in `east`.
pub async fn connect(mesh: &YamlMesh, connector: &TlsConnector, service: &str) -> TlsStream<TcpStream> {
    let tcp = TcpStream::connect(ratings(mesh).port(INBOUND)).await.unwrap();
    tcp.set_nodelay(true).unwrap();
    let name = format!("{service}.bookinfo.svc.clusterset.local").try_into().unwrap();
    let mut stream = connector.connect(name, tcp).await.unwrap();
    let metadata = Metadata { cluster: "east".into(), namespace: "bookinfo".into(), ..Metadata::default() };
    stream.write_all(&frame::encode(Kind::Metadata, &metadata).unwrap()).await.unwrap();
    stream
}

#[tokio::test]
async fn http_rules_hold_under_any_alpn_and_service_name() {
    let mut mesh = YamlMesh::start("").await;
    let [tcp, http] = [TCP, HTTP1].map(|alpn| connector(&mesh, &mesh.east, "bookinfo/sa/curl", alpn));
    for spec in [ALLOW_PUBLIC, DENY_ADMIN] {
        for (objects, service) in [("", "9080.ratings"), (ALIAS, "80.alias")] {
            mesh.apply(&(policy(spec) + objects)).await;
            let mut stream = connect(&mesh, &tcp, service).await;
            // The sidecar's preface shows that it has looked for the first bytes and found none.
            read_until(&mut stream, "bookinfo").await.unwrap();
            assert_eq!(status_of(&mut stream, &get("/public")).await, Some(200), "{spec} {service}");
            assert_eq!(status_of(&mut stream, &get("/admin")).await, Some(403), "{spec} {service}");
        }
        // Some servers take this for HTTP/0.9. This one would answer 400.
        assert_eq!(status_of(&mut connect(&mesh, &tcp, "80.alias").await, "GET\t/admin\r\n\r\n").await, None);
        let mut to_tcp_port = connect(&mesh, &http, "9000.ratings").await;
        assert_eq!(
            status_of(&mut to_tcp_port, &get("/public")).await,
            Some(403),
            "a request is no way to a TCP server"
        );
    }
    let provider =
        "extensionProviders: [{name: a, envoyExtAuthzHttp: {service: details.bookinfo.svc.cluster.local, port: 9080}}]";
    mesh.apply(
        &(policy("action: CUSTOM, provider: {name: a}, selector: {matchLabels: {app: ratings}}, rules: [{}]")
            + ALIAS
            + &mesh_config(provider)),
    )
    .await;
    assert_eq!(status_of(&mut connect(&mesh, &tcp, "80.alias").await, "GET\t/admin\r\n\r\n").await, None);
    assert!(read_until(&mut connect(&mesh, &tcp, "9000.ratings").await, "ratings-v1\n").await.is_some());
}

#[tokio::test]
async fn an_allowed_request_opens_no_tunnel_for_others() {
    let mesh = YamlMesh::start(&policy(DENY_ADMIN)).await;
    let client = connector(&mesh, &mesh.east, "bookinfo/sa/curl", HTTP1);
    let upgrade = |to| format!("GET /public HTTP/1.1\r\nHost: a\r\nConnection: upgrade\r\nUpgrade: {to}\r\n\r\n");
    for (request, status, offer) in [
        (upgrade("websocket"), 200, Some("websocket")),
        (upgrade("h2c"), 200, Some("")),
        (upgrade("websocket, SPDY/3.1"), 403, None),
        (upgrade("TLS/1.2"), 200, Some("")),
        (upgrade("TLS/1.2").replace("/public", "/admin"), 403, None),
        (upgrade("TLS/1.2").replace("GET /public", "OPTIONS *"), 403, None),
        ("CONNECT a:80 HTTP/1.1\r\nHost: a:80\r\n\r\n".into(), 400, None),
    ] {
        let mut stream = connect(&mesh, &client, "9080.ratings").await;
        assert_eq!(status_of(&mut stream, &request).await, Some(status), "{request}");
        assert_eq!(mesh.echo.take().pop().map(|received| received.header("upgrade")).as_deref(), offer);
    }
}

#[tokio::test]
async fn only_the_certificate_names_a_caller_and_only_the_own_ingress_its_client() {
    let mut mesh = YamlMesh::start("").await;
    let by_namespace = "rules: [{from: [{source: {namespaces: [bookinfo]}}]}]";
    let by_address = "rules: [{from: [{source: {remoteIpBlocks: [192.0.2.1]}}]}]";
    let blocked = "action: DENY, rules: [{from: [{source: {remoteIpBlocks: [192.0.2.1]}}]}]";
    let other_blocked = &blocked.replace(".1]", ".2]");
    let ingress = format!("isthmus-system/sa/{}", isthmus_mesh::model::ingress::INGRESS_ACCOUNT);
    let of_istio = "istio-system/sa/istio-ingressgateway-service-account";
    for (spec, has_istio_names, is_remote, account, status) in [
        (DENY_WEST, false, true, "bookinfo/sa/curl", 403),
        (by_namespace, false, false, "other/sa/curl", 403),
        (by_address, false, true, &ingress, 403),
        (by_address, false, false, &ingress, 200),
        (by_address, false, false, of_istio, 403),
        (by_address, true, false, of_istio, 200),
        (blocked, false, true, &ingress, 403),
        (other_blocked, false, true, &ingress, 200),
        (other_blocked, false, true, "bookinfo/sa/curl", 403),
        (blocked, true, true, of_istio, 403),
        (other_blocked, true, true, of_istio, 200),
        (other_blocked, false, true, of_istio, 403),
    ] {
        let names = crate::support::yaml::mesh_config(&format!("istioGatewayNames: {has_istio_names}"));
        mesh.apply(&(policy(spec) + &names)).await;
        let client = connector(&mesh, if is_remote { &mesh.west } else { &mesh.east }, account, HTTP1);
        let request = "GET / HTTP/1.1\r\nHost: a\r\nx-envoy-external-address: 192.0.2.1\r\n\r\n";
        assert_eq!(
            status_of(&mut connect(&mesh, &client, "9080.ratings").await, request).await,
            Some(status),
            "{spec}"
        );
    }
}

#[tokio::test]
async fn the_address_of_an_ingress_does_not_admit_a_client_that_it_has_not_named() {
    let mut mesh = YamlMesh::start("").await;
    let ingress = format!("isthmus-system/sa/{}", isthmus_mesh::model::ingress::INGRESS_ACCOUNT);
    for spec in [
        "rules: [{from: [{source: {remoteIpBlocks: [127.0.0.0/8]}}]}]",
        "action: DENY, rules: [{from: [{source: {notRemoteIpBlocks: [127.0.0.0/8]}}]}]",
    ] {
        mesh.apply(&policy(spec)).await;
        for (account, status) in [("bookinfo/sa/curl", 200), (ingress.as_str(), 403)] {
            let client = connector(&mesh, &mesh.east, account, HTTP1);
            let mut stream = connect(&mesh, &client, "9080.ratings").await;
            assert_eq!(status_of(&mut stream, &get("/")).await, Some(status), "{spec} {account}");
        }
    }
}
