//! A connection to a service leads nowhere else once the service is gone, whatever the `Host` of its requests.

use bytes::Bytes;
use http::Request;
use http_body_util::{BodyExt, Empty};
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use isthmus_mesh::ports::EXPLICIT_PROXY;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use super::egress::{entry, object, static_entry};
use crate::support::{PORT, echo::Speaks, ways::Way, yaml::YamlMesh};

/// The open connection of a reverse proxy.
enum Connection {
    Http1(http1::SendRequest<Empty<Bytes>>),
    Http2(http2::SendRequest<Empty<Bytes>>, Speaks),
}

impl Connection {
    async fn new(stream: TcpStream, speaks: Speaks) -> Self {
        if speaks == Speaks::Http1 {
            let (sender, connection) = http1::handshake(TokioIo::new(stream)).await.unwrap();
            tokio::spawn(connection);
            Self::Http1(sender)
        } else {
            let (sender, connection) = http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await.unwrap();
            tokio::spawn(connection);
            Self::Http2(sender, speaks)
        }
    }

    /// Returns the name of the application that answers, or else the flag of the sidecar's error.
    async fn post(&mut self, host: &str) -> hyper::Result<String> {
        let request = Request::post(format!("http://{host}/"));
        let response = match self {
            Self::Http1(sender) => {
                sender.ready().await?;
                sender.send_request(request.uri("/").header("host", host).body(Empty::new()).unwrap()).await?
            }
            Self::Http2(sender, speaks) => {
                let kind = if *speaks == Speaks::Grpc { "application/grpc" } else { "text/plain" };
                sender.send_request(request.header("content-type", kind).body(Empty::new()).unwrap()).await?
            }
        };
        let (head, body) = response.into_parts();
        body.collect().await?;
        let name = head.headers.get("x-served-by").or(head.headers.get("x-isthmus-flags"));
        Ok(name.unwrap().to_str().unwrap().into())
    }
}

/// Connects as `isthmus run` does for its program.
async fn tunnel(mesh: &YamlMesh, target: &str) -> TcpStream {
    let mut stream = TcpStream::connect(mesh.callers[0].port(EXPLICIT_PROXY)).await.unwrap();
    stream.write_all(format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n\r\n").as_bytes()).await.unwrap();
    let mut head = vec![];
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap());
    }
    assert!(head.starts_with(b"HTTP/1.1 200"), "{}", String::from_utf8_lossy(&head));
    stream
}

#[tokio::test]
async fn the_host_of_a_request_never_chooses_where_the_connection_to_a_removed_service_leads() {
    let mut mesh = YamlMesh::start("").await;
    let outside = mesh.echo.serve(([127, 0, 0, 1], 0).into(), "outside").await;
    let shop = mesh.echo.serve(([127, 0, 0, 1], 0).into(), "shop").await;
    let other = static_entry("other.test", "HTTP", outside);
    let login = object("Service", "login", "selector: {app: ratings}, ports: [{name: http, port: 9080}]");
    let api = static_entry("api.shop.test", "HTTP", shop);
    // The service `later` may get the address of `login`.
    let later = object("Service", "later", "selector: {app: details}, ports: [{name: http, port: 9080}]");
    let without_port = api.replace("number: 80", "number: 81");
    for after in [other.clone(), format!("{other}{later}{without_port}")] {
        mesh.apply(&format!("{other}{login}{api}")).await;
        let mut connections = vec![];
        for host in [outside.to_string(), "other.test".into(), "details.bookinfo.svc.cluster.local:9080".into()] {
            for speaks in [Speaks::Http1, Speaks::Http2, Speaks::Grpc] {
                for (stream, server) in [
                    (mesh.connect(Way::SameCluster, "bookinfo/login", PORT).await, "ratings-v1"),
                    (tunnel(&mesh, "login.bookinfo.svc.cluster.local:9080").await, "ratings-v1"),
                    (tunnel(&mesh, "api.shop.test:80").await, "shop"),
                ] {
                    let mut connection = Connection::new(stream, speaks).await;
                    assert_eq!(connection.post(&host).await.unwrap(), server);
                    connections.push((connection, host.clone()));
                }
            }
        }
        mesh.apply(&after).await;
        mesh.echo.take();
        for (mut connection, host) in connections {
            assert_eq!(connection.post(&host).await.unwrap(), "NC", "{host}");
            // An HTTP/2 client may send further requests until it has read the end of the connection.
            while let Ok(answer) = connection.post(&host).await {
                assert_eq!(answer, "NC");
            }
        }
        assert!(mesh.echo.take().is_empty());
    }
}

#[tokio::test]
async fn the_host_of_a_request_never_chooses_another_server_than_its_tunnel() {
    let mut mesh = YamlMesh::start("").await;
    let first = mesh.echo.serve(([127, 0, 0, 1], 0).into(), "first").await;
    mesh.echo.serve(([127, 0, 0, 2], first.port()).into(), "second").await;
    mesh.apply(&entry("block.test", "HTTP", first.port(), "resolution: NONE, addresses: [127.0.0.0/30]")).await;
    for speaks in [Speaks::Http1, Speaks::Http2] {
        let mut connection = Connection::new(tunnel(&mesh, "127.0.0.1:80").await, speaks).await;
        assert_eq!(connection.post("127.0.0.2").await.unwrap(), "first");
    }
}
