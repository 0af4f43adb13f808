//! Changes of policies, trust and exports end what is open, and only what they concern.

use std::convert::Infallible;

use bytes::Bytes;
use http::{Request, Response};
use hyper::{body::Incoming, service::service_fn};
use hyper_util::{
    rt::{TokioExecutor, TokioIo},
    server::conn::auto,
};
use isthmus_mesh::{model::Resource, ports::INBOUND};
use tokio::{
    io::AsyncWriteExt,
    net::{TcpListener, TcpStream},
};

use super::{
    DENY_WEST, FROM_CURL, is_allowed, is_logged, open_tcp, policy,
    protocols::{HTTP1, connect, connector, get},
    ratings, read_until, status_of,
};
use crate::support::{
    TIMEOUT, eventually, metric,
    ways::Way,
    yaml::{YamlMesh, mesh_config},
};

const STREAM_PORT: u16 = 7000;
pub const STREAMS: &str = "
---
apiVersion: v1
kind: Service
metadata: {name: streams, namespace: bookinfo}
spec: {selector: {app: ratings}, ports: [{name: any, port: 7000}]}
---
apiVersion: multicluster.x-k8s.io/v1alpha1
kind: ServiceExport
metadata: {name: streams, namespace: bookinfo}
";
pub const WEBSOCKET: &str = "GET / HTTP/1.1\r\nHost: a\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n";

/// Starts a mesh with the service `streams`, which returns bodies and upgraded connections as they arrive.
pub async fn mesh_with_streams(yaml: &str) -> YamlMesh {
    let mesh = YamlMesh::start(&format!("{yaml}{STREAMS}")).await;
    mesh.gateway.set_endpoints(vec![(
        "east",
        ["ratings-v1", "streams-v1"].map(|id| (id, ratings(&mesh).port(INBOUND))).into(),
    )]);
    let listener = TcpListener::bind(ratings(&mesh).port(STREAM_PORT)).await.unwrap();
    tokio::spawn(async move {
        while let Ok((tcp, _)) = listener.accept().await {
            tcp.set_nodelay(true).unwrap();
            let server = auto::Builder::new(TokioExecutor::new());
            tokio::spawn(server.serve_connection_with_upgrades(TokioIo::new(tcp), service_fn(mirror)).into_owned());
        }
    });
    mesh
}

async fn mirror(mut request: Request<Incoming>) -> Result<Response<Incoming>, Infallible> {
    let mut response = Response::builder();
    if let Some(content_type) = request.headers().get("content-type") {
        response = response.header("content-type", content_type);
    }
    if request.headers().contains_key("upgrade") {
        response = response.status(101).header("connection", "upgrade").header("upgrade", "websocket");
        let upgraded = hyper::upgrade::on(&mut request);
        tokio::spawn(async move {
            let (mut reader, mut writer) = tokio::io::split(TokioIo::new(upgraded.await.unwrap()));
            tokio::io::copy(&mut reader, &mut writer).await
        });
    }
    Ok(response.body(request.into_body()).unwrap())
}

/// Asserts that bytes pass both ways. They are a chunk of HTTP/1.1.
pub async fn assert_open(stream: &mut TcpStream) {
    stream.write_all(b"4\r\nping\r\n").await.unwrap();
    read_until(stream, "ping").await.expect("it is open");
}

/// One call of each kind that stays open.
struct Calls {
    /// TCP, a WebSocket, and a request with chunks both ways.
    connections: [TcpStream; 3],
    grpc: (h2::SendStream<Bytes>, h2::RecvStream),
}

impl Calls {
    async fn open(mesh: &YamlMesh, way: Way) -> Self {
        let connect = || mesh.connect(way, "bookinfo/streams", STREAM_PORT);
        let (mut websocket, mut chunks) = (connect().await, connect().await);
        assert_eq!(status_of(&mut websocket, WEBSOCKET).await, Some(101));
        let upload = "POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n1\r\na\r\n";
        assert_eq!(status_of(&mut chunks, upload).await, Some(200));
        let (mut client, connection) = h2::client::handshake(connect().await).await.unwrap();
        tokio::spawn(connection);
        let request = Request::post("http://a/").header("content-type", "application/grpc").body(()).unwrap();
        let (response, sender) = client.send_request(request, false).unwrap();
        let grpc = (sender, response.await.unwrap().into_body());
        let mut calls = Self { connections: [open_tcp(mesh, way, "ratings").await.unwrap(), websocket, chunks], grpc };
        calls.assert_open().await;
        calls
    }

    async fn assert_open(&mut self) {
        for stream in &mut self.connections {
            assert_open(stream).await;
        }
        self.grpc.0.send_data(vec![0; 5].into(), false).unwrap();
        assert_eq!(self.grpc.1.data().await.unwrap().unwrap().len(), 5);
    }

    /// Waits for the end of all, while they are idle. Returns the gRPC status.
    async fn ended(mut self) -> Option<String> {
        for stream in &mut self.connections {
            assert_eq!(read_until(stream, "0\r\n\r\n").await, None, "a body that is cut off does not seem complete");
        }
        let trailers = tokio::time::timeout(TIMEOUT, self.grpc.1.trailers()).await.unwrap();
        Some(trailers.ok()??["grpc-status"].to_str().unwrap().into())
    }
}

#[tokio::test]
async fn a_changed_policy_ends_the_open_calls_that_it_denies() {
    let mut mesh = mesh_with_streams("").await;
    let (mut local, remote) = (Calls::open(&mesh, Way::SameCluster).await, Calls::open(&mesh, Way::OtherCluster).await);
    mesh.apply(&(policy(DENY_WEST) + STREAMS)).await;
    assert_eq!(remote.ended().await.as_deref(), Some("7"));
    local.assert_open().await;
    mesh.apply(&(policy(FROM_CURL) + STREAMS)).await;
    local.assert_open().await;
    mesh.apply(&(policy("") + STREAMS)).await;
    assert_eq!(local.ended().await.as_deref(), Some("7"));
    assert_eq!(metric(&ratings(&mesh).metrics().await, "isthmus_proxy_terminated_total", "policy"), 8);
}

#[tokio::test]
async fn a_request_that_waits_for_its_response_gets_the_denial() {
    let directory = tempfile::tempdir().unwrap();
    let log = directory.path().join("log");
    let logging = mesh_config(&format!("accessLogFile: {log:?}"));
    let mut mesh = YamlMesh::start(&logging).await;
    let mut waiting = vec![];
    for client in mesh.clients("ratings") {
        waiting.push(tokio::spawn(async move { is_allowed(&client, &client.get("/", &[("x-hang", "1")]).await) }));
        eventually("the application has it", || async { mesh.echo.take().pop().ok_or_else(String::new) }).await;
    }
    mesh.apply(&(logging + &policy(""))).await;
    for request in waiting {
        assert!(!request.await.unwrap());
    }
    is_logged(&log, "403 - rbac_access_denied_matched_policy[none]").await;
}

/// Changes the resources of `east` alone, so that neither a gateway nor the client's sidecar ends a call.
async fn change_east(mesh: &YamlMesh, change: impl Fn(&mut Resource)) {
    let mut resources: Vec<_> = mesh.compiled[0].resources.values().map(|resource| Resource::clone(resource)).collect();
    resources.iter_mut().for_each(change);
    mesh.east.fake_control.apply(&Vec::from_iter(&resources), vec![]).await;
}

#[tokio::test]
async fn an_ejection_ends_the_calls_and_connections_of_that_cluster() {
    let mesh = mesh_with_streams("").await;
    let (mut local, remote) = (Calls::open(&mesh, Way::SameCluster).await, Calls::open(&mesh, Way::OtherCluster).await);
    let mut idle = connect(&mesh, &connector(&mesh, &mesh.west, "bookinfo/sa/curl", HTTP1), "9080.ratings").await;
    assert_eq!(status_of(&mut idle, &get("/")).await, Some(200));
    change_east(&mesh, |resource| {
        if let Resource::TrustBundles(trust) = resource {
            trust.roots.remove(mesh.west.ca.trust_domain());
        }
    })
    .await;
    remote.ended().await;
    assert_eq!(read_until(&mut idle, "HTTP/1.1").await, None);
    local.assert_open().await;
}

#[tokio::test]
async fn a_withdrawn_export_ends_the_calls_of_other_clusters() {
    let mesh = mesh_with_streams("").await;
    let (mut local, remote) = (Calls::open(&mesh, Way::SameCluster).await, Calls::open(&mesh, Way::OtherCluster).await);
    change_east(&mesh, |resource| {
        if let Resource::Service(service) = resource {
            service.exported = None;
        }
    })
    .await;
    remote.ended().await;
    local.assert_open().await;
}
