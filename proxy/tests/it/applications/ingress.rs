//! The proxy as an ingress, in the cluster of a service and in another one.

pub mod tls;

use std::net::SocketAddr;

use tokio::{
    io::{AsyncBufReadExt, AsyncRead, AsyncWriteExt, BufReader},
    net::TcpStream,
};

use self::tls::Authority;
use crate::support::{
    TIMEOUT,
    echo::{Client, Speaks},
    ways::Way,
    yaml::YamlMesh,
};

const HOSTS: [&str; 3] = ["www.test", "admin.test", "db.test"];
const GATEWAY: &str = "
apiVersion: networking.istio.io/v1
kind: Gateway
metadata: {name: edge, namespace: bookinfo}
spec:
  servers:
  - {port: {number: 80, protocol: HTTP}, hosts: [www.test]}
  - {port: {number: 80, protocol: HTTP}, hosts: [admin.test], tls: {httpsRedirect: true}}
  - {port: {number: 443, protocol: HTTPS}, hosts: [www.test], tls: {mode: SIMPLE, credentialNames: [db.test, www.test]}}
  - port: {number: 443, protocol: HTTPS}
    hosts: [admin.test]
    tls: {mode: MUTUAL, credentialName: admin.test, subjectAltNames: [alice.test]}
  - {port: {number: 443, protocol: TLS}, hosts: [db.test], tls: {mode: SIMPLE, credentialName: db.test}}
  - {port: {number: 443, protocol: TLS}, hosts: ['*'], tls: {mode: PASSTHROUGH}}
  - {port: {number: 9000, protocol: TCP}, hosts: ['*']}
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: edge, namespace: bookinfo}
spec:
  hosts: ['*']
  gateways: [edge]
  http:
  - {match: [{uri: {prefix: /public}}], route: [{destination: {host: ratings, port: {number: 9080}}}]}
  - {match: [{uri: {prefix: /broken}}], route: [{destination: {host: internal-name}}]}
  tls: [{match: [{sniHosts: [opaque.test]}], route: [{destination: {host: ratings, port: {number: 9443}}}]}]
  tcp: [{route: [{destination: {host: ratings, port: {number: 9000}}}]}]
";

fn topology(fields: &str) -> String {
    let spec = format!("{{meshConfig: {{defaultConfig: {{gatewayTopology: {{{fields}}}}}}}}}");
    format!("{GATEWAY}---\napiVersion: install.istio.io/v1alpha1\nkind: IstioOperator\nspec: {spec}")
}

/// Returns the first line; it is empty if the connection is closed before.
async fn first_line(stream: impl AsyncRead + Unpin) -> String {
    let line = tokio::time::timeout(TIMEOUT, BufReader::new(stream).lines().next_line()).await.unwrap();
    line.unwrap_or_default().unwrap_or_default()
}

async fn send(to: SocketAddr, bytes: impl AsRef<[u8]>) -> String {
    let mut stream = TcpStream::connect(to).await.unwrap();
    stream.write_all(bytes.as_ref()).await.unwrap();
    first_line(stream).await
}

const CLAIMS: [(&str, &str); 4] = [
    ("x-forwarded-for", "192.0.2.1, 192.0.2.2"),
    ("x-forwarded-proto", "https"),
    ("x_envoy_external_address", "192.0.2.3"),
    ("x-request-id", "chosen"),
];

#[tokio::test]
async fn an_ingress_serves_all_clusters_and_believes_no_client() {
    let mesh = YamlMesh::start(GATEWAY).await;
    for way in [Way::SameCluster, Way::OtherCluster] {
        let ingress = mesh.start_ingress(way, 9000).await;
        let client = |host: &str, speaks| Client { to: ingress.port(8080), authority: format!("{host}:8080"), speaks };
        for speaks in [Speaks::Http1, Speaks::Http2, Speaks::Grpc] {
            let received = client("www.test", speaks).get("/x/%2e%2e/public?a=/../", &CLAIMS).await.received();
            assert_eq!((&*received.workload, &*received.target), ("ratings-v1", "/public?a=/../"));
            assert_eq!(received.is_http2, matches!(speaks, Speaks::Grpc), "the port is declared as HTTP/1.1");
            let peer = received.header("x-envoy-external-address");
            assert!(peer.starts_with("127."), "{peer}");
            let forwarded = format!("192.0.2.1, 192.0.2.2,{peer}");
            assert_eq!(CLAIMS.map(|(name, _)| received.header(name)), [&forwarded, "http", "", ""]);
            let error = format!("{:?}", client("www.test", speaks).get("/broken", &[]).await);
            assert!(
                error.contains("unavailable") && !error.contains("internal") && !error.contains("isthmus"),
                "{error}"
            );
        }
        assert_eq!(client("www.test", Speaks::Http1).get("/public/../admin", &[]).await.status, 404);
        assert_eq!(
            client("ratings.bookinfo.svc.clusterset.local", Speaks::Http1).get("/public", &[]).await.status,
            404
        );
        let redirect = client("admin.test", Speaks::Http1).get("/a?b", &CLAIMS).await;
        assert_eq!((redirect.status, &*redirect.header("location")), (301, "https://admin.test/a?b"));
        for head in ["CONNECT www.test:80 HTTP/1.1", "GET /public%00 HTTP/1.1", "GET /public HTTP/1.1\r\nHost: a.test"]
        {
            assert!(
                send(ingress.port(8080), format!("{head}\r\nHost: www.test\r\n\r\n")).await.contains("400"),
                "{head}"
            );
        }
        assert_eq!(send(ingress.port(9000), "").await, "ratings-v1");
        assert!(TcpStream::connect(ingress.port(15080)).await.is_err(), "it has no explicit proxy");
    }
}

#[tokio::test]
async fn a_load_balancer_learns_which_hosts_can_be_served() {
    let mut mesh = YamlMesh::start(GATEWAY).await;
    let ingress = mesh.start_ingress(Way::SameCluster, 9000).await;
    let balancer = Client { to: ingress.port(15021), authority: "www.test:15021".into(), speaks: Speaks::Http1 };
    let status = async |check: &str| balancer.get(&format!("/healthz/serving{check}"), &[]).await.status;
    assert_eq!([status("").await, status("?host=opaque.test").await], [200, 200]);
    assert_eq!([status("/host").await, status("?host=www.test").await], [503, 503], "the Secret is missing");
    mesh.apply(&format!("{GATEWAY}{}", Authority::new().secrets(&HOSTS))).await;
    for check in ["/host", "?host=WWW.test.:443", "?host=db.test", "?host=admin.test&path=/x/../public"] {
        assert_eq!(status(check).await, 200, "{check}");
    }
    for check in ["?host=other.test", "/host?path=/broken", "?host=www.test&path=/"] {
        assert_eq!(status(check).await, 503, "{check}");
    }
}

#[tokio::test]
async fn trusted_proxies_name_the_client() {
    let mut mesh = YamlMesh::start(&topology("numTrustedProxies: 1")).await;
    let ingress = mesh.start_ingress(Way::SameCluster, 9000).await;
    let client = Client { to: ingress.port(8080), authority: "admin.test".into(), speaks: Speaks::Http1 };
    assert_eq!(client.get("/public", &CLAIMS).await.received().header("x-envoy-external-address"), "192.0.2.2");
    mesh.apply(&topology("proxyProtocol: {}")).await;
    let request = "GET /public HTTP/1.1\r\nHost: www.test\r\n\r\n";
    assert_eq!(send(client.to, request).await, "");
    assert_eq!(send(client.to, format!("PROXY TCP4 192.0.2.7 192.0.2.8 1 80\r\n{request}")).await, "HTTP/1.1 200 OK");
    assert_eq!(mesh.echo.take().pop().unwrap().header("x-forwarded-for"), "192.0.2.7");
}

#[tokio::test]
async fn the_server_name_selects_the_server_and_certificates_change_under_open_connections() {
    let (old, new) = (Authority::new(), Authority::new());
    let mut mesh = YamlMesh::start(&(GATEWAY.to_owned() + &old.secrets(&HOSTS))).await;
    let ingress = mesh.start_ingress(Way::SameCluster, 9000).await;
    let to = ingress.port(8443);
    let (mut www, mut admin) =
        (old.https(to, "www.test", None).await, old.https(to, "admin.test", Some("alice.test")).await);
    assert_eq!((www.status("www.test").await, admin.status("admin.test").await), (Some(200), Some(200)));
    assert_eq!(mesh.echo.take()[0].header("x-forwarded-proto"), "https");
    assert_eq!(www.status("admin.test").await, Some(421));
    for (name, client) in [("admin.test", None), ("admin.test", Some("bob.test")), ("unknown.test", None)] {
        assert_eq!(old.https(to, name, client).await.status(name).await, None, "{name} {client:?}");
    }
    assert_eq!(first_line(old.connect(to, "db.test", None).await.unwrap()).await, "ratings-v1");
    let error = old.connect(to, "opaque.test", None).await.unwrap_err().to_string();
    assert!(error.contains("InvalidContentType"), "the application itself answers, without TLS: {error}");

    mesh.apply(&(GATEWAY.to_owned() + &old.secrets(&HOSTS))).await;
    assert_eq!(admin.status("admin.test").await, Some(200));
    mesh.apply(&(GATEWAY.to_owned() + &new.secrets(&HOSTS))).await;
    assert_eq!(www.status("www.test").await, Some(200));
    assert_eq!(admin.status("admin.test").await, Some(421), "its authority is not trusted any more");
    assert_eq!(new.https(to, "www.test", None).await.status("www.test").await, Some(200));
    mesh.apply(GATEWAY).await;
    assert!(new.connect(to, "www.test", None).await.is_err(), "the Secret is deleted");
}

#[tokio::test]
async fn no_request_fails_when_a_route_and_its_subset_are_replaced_together() {
    let with_subset = |name: &str| {
        let route = format!(
            "ratings, subset: {name}, port: {{number: 9080}}}}, headers: {{response: {{set: {{subset: {name}}}}}"
        );
        let gateway = GATEWAY.replace("ratings, port: {number: 9080}", &route);
        let spec = format!("{{host: ratings, subsets: [{{name: {name}, labels: {{version: v1}}}}]}}");
        let head =
            "apiVersion: networking.istio.io/v1\nkind: DestinationRule\nmetadata: {name: a, namespace: bookinfo}";
        format!("{gateway}---\n{head}\nspec: {spec}")
    };
    let mut mesh = YamlMesh::start(&with_subset("first")).await;
    let ingress = mesh.start_ingress(Way::SameCluster, 9000).await;
    let client = Client { to: ingress.port(8080), authority: "www.test".into(), speaks: Speaks::Http1 };
    for name in (0..20).map(|number| format!("s{number}")) {
        let until_changed = |_| async {
            loop {
                let reply = client.get("/public", &[]).await;
                assert_eq!(reply.status, 200, "{reply:?}");
                if reply.header("subset") == name {
                    break;
                }
            }
        };
        let (yaml, load) = (with_subset(&name), futures_util::future::join_all((0..8).map(until_changed)));
        tokio::join!(mesh.apply(&yaml), tokio::time::timeout(TIMEOUT, load)).1.unwrap();
    }
}
