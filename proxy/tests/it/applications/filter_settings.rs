//! What EnvoyFilters set for connections and responses, and what an ingress tells of its client.

use std::{collections::BTreeSet, io::Read, net::SocketAddr};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use super::ingress::tls::Authority;
use crate::support::{
    TIMEOUT,
    echo::{Client, Speaks},
    ways::Way,
    yaml::{TCP_PORT, YamlMesh},
};

/// Returns a Gateway with routes to `details`. The route of `www.test` that has no name sets these request headers.
pub fn gateway(headers: &str) -> String {
    let route = "route: [{destination: {host: details, port: {number: 9080}}}]";
    format!(
        "
---
apiVersion: networking.istio.io/v1
kind: Gateway
metadata: {{name: edge, namespace: bookinfo}}
spec: {{servers: [{{port: {{number: 80, protocol: HTTP}}, hosts: ['*']}}]}}
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {{name: www, namespace: bookinfo}}
spec:
  hosts: [www.test]
  gateways: [edge]
  http:
  - {{name: public, match: [{{uri: {{prefix: /public/}}}}], {route}}}
  - {{headers: {{request: {{set: {{{headers}}}}}}}, {route}}}
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {{name: others, namespace: bookinfo}}
spec: {{hosts: ['*'], gateways: [edge], http: [{{{route}}}]}}
"
    )
}

/// Returns an EnvoyFilter for the proxies with this label `app`.
pub fn envoy_filter(app: &str, patches: &str) -> String {
    let head = "apiVersion: networking.istio.io/v1alpha3\nkind: EnvoyFilter";
    let metadata = format!("metadata: {{name: {app}, namespace: bookinfo}}");
    format!(
        "\n---\n{head}\n{metadata}\nspec:\n  workloadSelector: {{labels: {{app: {app}}}}}\n  configPatches:{patches}\n"
    )
}

fn network_filter(config: &str) -> String {
    format!(
        "\n  - {{applyTo: NETWORK_FILTER, patch: {{operation: MERGE, value: {{typed_config: {{'@type': {config}}}}}}}}}"
    )
}

/// Sends bytes, and returns all that arrives until the connection ends.
async fn exchange(to: SocketAddr, bytes: &str) -> Vec<u8> {
    let mut stream = TcpStream::connect(to).await.unwrap();
    stream.write_all(bytes.as_bytes()).await.unwrap();
    until_closed(stream).await
}

async fn until_closed(mut stream: TcpStream) -> Vec<u8> {
    let mut received = vec![];
    // The end may be a reset.
    let _ = tokio::time::timeout(TIMEOUT, stream.read_to_end(&mut received)).await.expect("the connection stays open");
    received
}

const ADDRESSES: &str = "x-client: '%DOWNSTREAM_REMOTE_ADDRESS%', x-direct: '%DOWNSTREAM_DIRECT_REMOTE_ADDRESS%'";
const HASH_OF_ADDRESS: &str = "---
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {name: details, namespace: bookinfo}
spec: {host: details, trafficPolicy: {loadBalancer: {consistentHash: {useSourceIp: true}}}}";

#[tokio::test]
async fn the_client_behind_trusted_hops_counts_for_hashes_and_headers_and_keeps_its_id() {
    let fields = "xff_num_trusted_hops: 1, preserve_external_request_id: true, always_set_request_id_in_response: true";
    let at_ingress = envoy_filter("ingress", &network_filter(&format!("v3.HttpConnectionManager, {fields}")));
    let at_ingress = at_ingress.replace("bookinfo", "isthmus-system");
    let header = "{header: {key: x-at-sidecar, value: '%DOWNSTREAM_REMOTE_ADDRESS_WITHOUT_PORT%'}}";
    let at_sidecar = format!(
        " [{{applyTo: VIRTUAL_HOST, patch: {{operation: MERGE, value: {{request_headers_to_add: [{header}]}}}}}}]"
    );
    let yaml = [gateway(ADDRESSES), at_ingress, envoy_filter("details", &at_sidecar), HASH_OF_ADDRESS.into()].concat();
    let mesh = YamlMesh::start(&yaml).await;
    assert_eq!(mesh.compiled[0].findings, []);
    let ingress = mesh.start_built_in_ingress(8080).await;
    let client = Client { to: ingress.port(8080), authority: "www.test".into(), speaks: Speaks::Http1 };

    let reply = client.get("/", &[("x-forwarded-for", "2001:db8::1"), ("x-request-id", "edge-1")]).await;
    let received = reply.received();
    let names = ["x-client", "x-at-sidecar", "x-request-id"];
    assert_eq!(names.map(|name| received.header(name)), ["[2001:db8::1]:0", "2001:db8::1", "edge-1"]);
    assert!(received.header("x-direct").starts_with("127."), "{received:?}");
    assert_eq!(reply.header("x-request-id"), "edge-1");

    let mut placements = BTreeSet::new();
    for visitor in (1..=16).chain(1..=16) {
        let reply = client.get("/", &[("x-forwarded-for", &format!("198.51.100.{visitor}"))]).await;
        assert_eq!(reply.header("x-request-id"), reply.received().header("x-request-id"));
        assert_eq!(reply.header("x-request-id").len(), 36);
        placements.insert((reply.header("x-served-by"), visitor));
    }
    assert_eq!(placements.len(), 16, "each visitor stays at one pod");
    assert_ne!(placements.first().unwrap().0, placements.last().unwrap().0, "both pods have visitors");
}

#[tokio::test]
async fn a_listener_filter_turns_the_proxy_protocol_on() {
    let filter = |is_optional| {
        let config = format!("{{'@type': v3.ProxyProtocol, allow_requests_without_proxy_protocol: {is_optional}}}");
        let patch =
            format!(" [{{applyTo: LISTENER_FILTER, patch: {{operation: ADD, value: {{typed_config: {config}}}}}}}]");
        gateway(ADDRESSES) + &envoy_filter("ingress", &patch)
    };
    let mut mesh = YamlMesh::start(&filter(false)).await;
    let ingress = mesh.start_ingress(Way::SameCluster, 8080).await;
    let request = "POST / HTTP/1.1\r\nHost: www.test\r\nConnection: close\r\n\r\n";
    for is_optional in [false, true] {
        mesh.apply(&filter(is_optional)).await;
        assert_eq!(exchange(ingress.port(8080), request).await.is_empty(), !is_optional);
        assert_eq!(exchange(ingress.port(8080), &format!("PROXY TCP4 wrong\r\n{request}")).await, b"");
        exchange(ingress.port(8080), &format!("PROXY TCP4 192.0.2.7 192.0.2.8 1 80\r\n{request}")).await;
        let received = mesh.echo.take().pop().unwrap();
        assert_eq!(received.header("x-client"), "192.0.2.7:1");
        assert!(received.header("x-direct").starts_with("127."), "{received:?}");
    }
}

#[tokio::test]
async fn headers_tell_the_certificate_of_the_client() {
    let fields = ["SUBJECT", "ISSUER", "SERIAL", "FINGERPRINT_256", "CERT", "CERT_V_START", "DNS_SAN", "URI_SAN"];
    let headers =
        fields.map(|field| format!("x-{}: '%DOWNSTREAM_PEER_{field}%'", field.to_lowercase().replace('_', "-")));
    let server = "{port: {number: 443, protocol: HTTPS}, tls: {mode: OPTIONAL_MUTUAL, credentialName: www.test},";
    let authority = Authority::new();
    let routes = gateway(&headers.join(", ")).replace("{port: {number: 80, protocol: HTTP},", server);
    let mesh = YamlMesh::start(&(routes + &authority.secrets(&["www.test"]))).await;
    assert_eq!(mesh.compiled[0].findings, []);
    let ingress = mesh.start_built_in_ingress(8443).await;
    let received_from = async |client| {
        let mut connection = authority.https(ingress.port(8443), "www.test", client).await;
        assert_eq!(connection.status("www.test").await, Some(200));
        mesh.echo.take().pop().unwrap()
    };
    let received = received_from(Some("till.test")).await;
    let [hash, pem, subject] = ["x-fingerprint-256", "x-cert", "x-subject"].map(|name| received.header(name));
    let element = format!("Hash={hash};Cert=\"{pem}\";Subject=\"{subject}\";DNS=till.test");
    assert!(received.header("x-forwarded-client-cert").starts_with(&element), "{received:?}");
    let names = ["x-issuer", "x-dns-san", "x-cert-v-start"];
    let wanted = ["CN=rcgen self signed cert", "till.test", "1975-01-01T00:00:00.000Z"];
    assert_eq!(names.map(|name| received.header(name)), wanted);
    assert!(!received.header("x-serial").is_empty());
    assert_eq!(received_from(Some("spiffe://shop.test/till")).await.header("x-uri-san"), "spiffe://shop.test/till");
    assert_eq!(received_from(None).await.header("x-subject"), "");
}

#[tokio::test]
async fn idle_connections_and_requests_end() {
    let of_connections = network_filter("v3.HttpConnectionManager, common_http_protocol_options: {idle_timeout: 0.2s}");
    let of_streams = network_filter("v3.HttpConnectionManager, stream_idle_timeout: 0.4s");
    let of_tcp = network_filter("v3.TcpProxy, idle_timeout: 0.2s");
    let yaml =
        gateway("") + &envoy_filter("ingress", &of_connections) + &envoy_filter("details", &(of_streams + &of_tcp));
    let mesh = YamlMesh::start(&yaml).await;
    let ingress = mesh.start_ingress(Way::SameCluster, 8080).await;
    let to = ingress.port(8080);
    let client = Client { to, authority: "www.test".into(), speaks: Speaks::Http2 };
    // An HTTP/2 client that only sends its settings.
    let mut silent = TcpStream::connect(to).await.unwrap();
    silent.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await.unwrap();
    let go_away = async {
        let mut received = vec![];
        while !received.windows(9).any(|frame| frame == b"\0\0\x08\x07\0\0\0\0\0") {
            assert_ne!(silent.read_buf(&mut received).await.unwrap(), 0);
        }
    };
    let (hanging, http1, tcp, go_away) = tokio::join!(
        client.get("/", &[("x-hang", "yes")]),
        exchange(to, "GET / HTTP/1.1\r\nHost: www.test\r\n\r\n"),
        until_closed(mesh.connect(Way::SameCluster, "bookinfo/details", TCP_PORT).await),
        tokio::time::timeout(TIMEOUT, go_away),
    );
    assert_eq!((hanging.status, &*hanging.body), (504, "stream timeout"), "an open request keeps its connection");
    assert!(http1.starts_with(b"HTTP/1.1 200"));
    assert!(tcp.starts_with(b"details-v"));
    go_away.unwrap();
}

#[tokio::test]
async fn the_answer_to_an_idle_request_has_its_id() {
    let settings =
        network_filter("v3.HttpConnectionManager, stream_idle_timeout: 0.2s, always_set_request_id_in_response: true");
    let mesh = YamlMesh::start(&envoy_filter("curl", &settings)).await;
    let reply = mesh.clients("ratings")[0].get("/", &[("x-hang", "yes"), ("x-request-id", "call-1")]).await;
    assert_eq!(reply.status, 504);
    assert_eq!(reply.header("x-request-id"), "call-1");
}

const COMPRESSOR: &str = "
  - applyTo: HTTP_FILTER
    patch:
      operation: INSERT_BEFORE
      value:
        name: gzip
        typed_config:
          '@type': v3.Compressor
          response_direction_config: {remove_accept_encoding_header: true}
          compressor_library: {name: a, typed_config: {'@type': v3.Gzip}}
  - applyTo: HTTP_ROUTE
    match: {routeConfiguration: {vhost: {route: {name: public}}}}
    patch: {operation: MERGE, value: {typed_per_filter_config: {gzip: {'@type': v3.CompressorPerRoute, disabled: true}}}}";

#[tokio::test]
async fn an_ingress_and_a_sidecar_compress_responses() {
    let mut mesh = YamlMesh::start(&gateway("")).await;
    let ingress = mesh.start_ingress(Way::SameCluster, 8080).await;
    let client = |speaks| Client { to: ingress.port(8080), authority: "www.test".into(), speaks };
    let accepting = [("accept-encoding", "br, gzip")];
    for app in ["details", "ingress"] {
        assert_eq!(mesh.apply(&(gateway("") + &envoy_filter(app, COMPRESSOR))).await, []);
        // The body of a response to HTTP/1.0 has no chunks.
        let response =
            exchange(ingress.port(8080), "GET / HTTP/1.0\r\nHost: www.test\r\nAccept-Encoding: gzip\r\n\r\n").await;
        let body = &response[response.windows(4).position(|bytes| bytes == b"\r\n\r\n").unwrap() + 4..];
        let mut text = String::new();
        flate2::read::GzDecoder::new(body).read_to_string(&mut text).unwrap();
        assert!(text.contains("details-v") && !text.contains("accept-encoding"), "{text}");
        for (speaks, coding) in [(Speaks::Http1, "gzip"), (Speaks::Http2, "gzip"), (Speaks::Grpc, "")] {
            assert_eq!(
                client(speaks).get("/", &accepting).await.header("content-encoding"),
                coding,
                "{app} {speaks:?}"
            );
        }
        let plain = client(Speaks::Http1).get("/", &[]).await;
        assert_eq!([plain.header("vary"), plain.received().target], ["Accept-Encoding", "/"]);
    }
    let exempt = client(Speaks::Http1).get("/public/a", &accepting).await;
    assert_eq!(exempt.received().header("accept-encoding"), "br, gzip");
}
