//! Calls in gRPC-Web to a server that knows only gRPC, for each way to ask for the translation.

use std::net::SocketAddr;

use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use h2::{RecvStream, server::SendResponse};
use http::{HeaderMap, Request, Response};
use tokio::net::TcpListener;

use super::egress::{object, static_entry};
use crate::support::{
    echo::{Client, Speaks},
    ways::Way,
    yaml::YamlMesh,
};

const BINARY: &str = "application/grpc-web+proto";
const TEXT: &str = "application/grpc-web-text+proto";
const MESSAGE: &str = "\0\0\0\0\x02hi";
const STATUS: &[u8] = b"\x80\0\0\0\x0fgrpc-status:0\r\n";
const SERVER_PORT: u16 = 7000;

/// Starts a server that speaks only HTTP/2, and returns the messages of each gRPC call.
async fn serve_grpc(address: SocketAddr) -> SocketAddr {
    let listener = TcpListener::bind(address).await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((tcp, _)) = listener.accept().await {
            tcp.set_nodelay(true).unwrap();
            tokio::spawn(async move {
                let Ok(mut connection) = h2::server::handshake(tcp).await else { return };
                while let Some(Ok((request, respond))) = connection.accept().await {
                    tokio::spawn(answer(request, respond));
                }
            });
        }
    });
    address
}

async fn answer(request: Request<RecvStream>, mut respond: SendResponse<Bytes>) -> Result<(), h2::Error> {
    let (head, mut body) = request.into_parts();
    let mut messages = vec![];
    while let Some(data) = body.data().await {
        messages.extend_from_slice(&data?);
    }
    if head.headers["content-type"] != "application/grpc" {
        return respond.send_response(Response::builder().status(415).body(()).unwrap(), true).map(drop);
    }
    let response = Response::builder().header("content-type", "application/grpc").body(()).unwrap();
    let mut stream = respond.send_response(response, false)?;
    stream.send_data(messages.into(), false)?;
    stream.send_trailers(HeaderMap::from_iter([("grpc-status".parse().unwrap(), "0".parse().unwrap())]))
}

/// Starts a mesh in which `ratings` runs the server.
async fn start(yaml: &str) -> YamlMesh {
    let mesh = YamlMesh::start(yaml).await;
    serve_grpc(mesh.servers[2].port(SERVER_PORT)).await;
    mesh
}

/// Returns the Service `web` for that server, with these further fields of its port.
fn service(port: &str) -> String {
    object(
        "Service",
        "web",
        &format!("selector: {{app: ratings}}, ports: [{{port: 80, targetPort: {SERVER_PORT}, {port}}}]"),
    )
}

/// Calls in both formats and both versions of HTTP, and checks what comes back.
async fn assert_translated(to: SocketAddr, authority: &str) {
    for speaks in [Speaks::Http1, Speaks::Http2] {
        let client = Client { to, authority: authority.into(), speaks };
        let reply = client.send("POST", "/a.B/C", &[("content-type", BINARY)], MESSAGE).await;
        assert_eq!(
            reply.body,
            String::from_utf8_lossy(&[MESSAGE.as_bytes(), STATUS].concat()),
            "{client:?}: {reply:?}"
        );
        assert_eq!(reply.header("content-type"), BINARY);
        let in_text = [("content-type", TEXT), ("accept", TEXT)];
        let reply = client.send("POST", "/a.B/C", &in_text, &STANDARD.encode(MESSAGE)).await;
        assert_eq!(reply.body, STANDARD.encode(MESSAGE) + &STANDARD.encode(STATUS), "{client:?}: {reply:?}");
        assert_eq!(reply.header("content-type"), TEXT);
        let reply = client.send("POST", "/a.B/C", &in_text, "not base64").await;
        assert!(reply.status == 400 && reply.body.contains("base64"), "{client:?}: {reply:?}");
    }
}

#[tokio::test]
async fn sidecars_translate_where_a_port_or_a_filter_asks_for_it() {
    let mut mesh = start(&service("name: grpc")).await;
    let client = mesh.client(Way::SameCluster, Speaks::Http2, "web.bookinfo.svc.cluster.local");
    assert_eq!(client.send("POST", "/a.B/C", &[("content-type", BINARY)], MESSAGE).await.status, 415);
    let filter = |context, value| {
        let patch = format!("match: {{context: {context}}}, patch: {{operation: INSERT_BEFORE, value: {value}}}");
        object("EnvoyFilter", "web", &format!("configPatches: [{{applyTo: HTTP_FILTER, {patch}}}]"))
            .replace("io/v1", "io/v1alpha3")
    };
    let listener = format!("{{port: {{number: {SERVER_PORT}, name: a, protocol: GRPC-WEB}}}}");
    let sidecar =
        object("Sidecar", "web", &format!("workloadSelector: {{labels: {{app: ratings}}}}, ingress: [{listener}]"));
    for yaml in [
        service("name: grpc-web-api"),
        service("name: api, appProtocol: grpc-web"),
        service("name: grpc") + &filter("SIDECAR_INBOUND", "{name: web, typed_config: {'@type': v3.GrpcWeb}}"),
        service("name: grpc") + &filter("SIDECAR_OUTBOUND", "{name: envoy.filters.http.grpc_web}"),
        service("name: grpc") + &sidecar,
    ] {
        assert_eq!(mesh.apply(&yaml).await, []);
        assert_translated(client.to, &client.authority).await;
        let resource = serde_json::to_string(&*mesh.compiled[0].resources["service/bookinfo/web"]).unwrap();
        assert!(!resource.contains("grpc_web"), "older sidecars would refuse {resource}");
    }
    let outside = serve_grpc(([127, 0, 0, 1], 0).into()).await;
    mesh.apply(&static_entry("api.test", "GRPC-WEB", outside)).await;
    assert_translated(client.to, "api.test").await;
    let metrics = mesh.callers[0].metrics().await;
    let is_of_call = |line: &&str| {
        line.starts_with("istio_requests_total") && line.contains("api.test") && line.contains("response_code=\"200\"")
    };
    let line = metrics.lines().find(is_of_call).unwrap();
    assert!(line.contains("request_protocol=\"grpc\"") && line.contains("grpc_response_status=\"0\""), "{line}");
}

#[tokio::test]
async fn behind_an_ingress_its_server_or_the_port_of_the_service_asks_for_it() {
    let edge = |protocol| {
        let servers = format!("servers: [{{port: {{number: 80, protocol: {protocol}}}, hosts: ['*']}}]");
        let routes = "hosts: ['*'], gateways: [edge], http: [{route: [{destination: {host: web}}]}]";
        object("Gateway", "edge", &servers) + &object("VirtualService", "edge", routes)
    };
    let mut mesh = start(&(edge("GRPC-WEB") + &service("name: grpc"))).await;
    let ingress = mesh.start_ingress(Way::SameCluster, 8080).await;
    assert_translated(ingress.port(8080), "www.test").await;
    mesh.apply(&(edge("HTTP") + &service("name: grpc-web"))).await;
    assert_translated(ingress.port(8080), "www.test").await;
}
