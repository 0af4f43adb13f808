//! Every protocol works across clusters, tested with independent clients: curl, tonic, tungstenite.

use std::{net::SocketAddr, process::Command, time::Duration};

use futures_util::{SinkExt, StreamExt};
use isthmus_demo::proto::{EchoRequest, RepeatRequest, echo_client::EchoClient};
use serde_json::Value;
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::TcpStream,
};
use tokio_tungstenite::{WebSocketStream, client_async, tungstenite::Message};

use crate::support::RunningMesh;

/// Identity of the client; us-west has no echo service.
const CALLER: &str = "spiffe://us-west.mesh.local/ns/bookinfo/sa/bookinfo-curl";
const ECHO: &str = "echo.bookinfo.svc.clusterset.local";

pub async fn every_protocol_works_across_clusters(mesh: &RunningMesh) {
    let (proxy, address) = (mesh.client_proxy("us-west"), mesh.service_address("us-west", "echo").await);
    http(&proxy.to_string());
    grpc(SocketAddr::new(address.ip(), 9090)).await;
    let direct = TcpStream::connect(address).await.expect("the sidecar listens for the service");
    websocket(direct).await;
    websocket(connect(proxy, &format!("{ECHO}:9080")).await).await;
    server_first(TcpStream::connect((address.ip(), 9000)).await.expect("the sidecar listens for it")).await;
    server_first(connect(proxy, &format!("{ECHO}:9000")).await).await;
}

/// A service of us-east whose ports declare no protocol, called from us-west.
pub async fn undeclared_protocols_are_detected(mesh: &RunningMesh) {
    let service = "apiVersion: v1\nkind: Service\nmetadata:\n  name: any\n  namespace: bookinfo\nspec:\n  selector:\n    app: echo\n  ports:\n    - name: one\n      port: 7000\n      targetPort: 9080\n    - name: two\n      port: 7001\n      targetPort: 9000\n---\napiVersion: multicluster.x-k8s.io/v1alpha1\nkind: ServiceExport\nmetadata:\n  name: any\n  namespace: bookinfo\n";
    let file = mesh.state.config_dir(&mesh.cluster("us-east").name).join("any.yaml");
    std::fs::write(&file, service).expect("the file is written");
    mesh.wait_for_response("us-west", "http://any.bookinfo.svc.clusterset.local:7000/x").await;
    let address = mesh.service_address("us-west", "any").await;
    let plain = curl(&[&format!("http://{address}/x")]);
    assert_eq!((&plain["protocol"], &plain["cluster"]), (&"http/1.1".into(), &"us-east".into()), "{plain}");
    let http2 = curl(&["--http2-prior-knowledge", &format!("http://{address}/x")]);
    assert_eq!((&http2["protocol"], &http2["peer_identity"]), (&"http/2".into(), &CALLER.into()), "{http2}");
    grpc(address).await;
    websocket(TcpStream::connect(address).await.expect("the sidecar listens for it")).await;
    client_first(TcpStream::connect((address.ip(), 7001)).await.expect("the sidecar listens for it")).await;
    std::fs::remove_file(&file).expect("the file is removed");
}

fn curl(args: &[&str]) -> Value {
    let output = Command::new("curl").args(["-sS", "--max-time", "20"]).args(args).output().expect("curl is installed");
    let stdout = String::from_utf8_lossy(&output.stdout);
    serde_json::from_str(&stdout)
        .unwrap_or_else(|_| panic!("curl {args:?}: {stdout}{}", String::from_utf8_lossy(&output.stderr)))
}

/// Absolute URLs and CONNECT, with HTTP/1.1 and HTTP/2.
fn http(proxy: &str) {
    let echo = format!("http://{ECHO}:9080/x?y=z");
    let plain = curl(&["-x", proxy, "-H", "x-mine: 1", &echo]);
    for (key, value) in
        [("protocol", "http/1.1"), ("path", "/x?y=z"), ("peer_identity", CALLER), ("host", &format!("{ECHO}:9080"))]
    {
        assert_eq!(plain[key], value, "{plain}");
    }
    assert_eq!(plain["headers"]["x-mine"], "1");
    for field in ["workload", "version", "cluster", "zone"] {
        assert!(plain[field].as_str().is_some_and(|text| !text.is_empty()), "{field}: {plain}");
    }
    for method in ["POST", "GET"] {
        let sent = curl(&["-x", proxy, "-X", method, "-H", "transfer-encoding: chunked", "-d", "some words", &echo]);
        assert_eq!((&sent["method"], &sent["body"]), (&method.into(), &"some words".into()), "{sent}");
    }
    let tunnelled = curl(&["-x", proxy, "--proxytunnel", &echo]);
    assert_eq!(tunnelled["peer_identity"], CALLER, "{tunnelled}");
    let http2 = curl(&["-x", proxy, "--proxytunnel", "--http2-prior-knowledge", &echo]);
    assert_eq!((&http2["protocol"], &http2["peer_identity"]), (&"http/2".into(), &CALLER.into()), "{http2}");
    let forged =
        curl(&["-x", proxy, "-H", "x-forwarded-client-cert: URI=spiffe://us-east.mesh.local/ns/a/sa/root", &echo]);
    assert!(!forged.to_string().contains("sa/root"), "the forged header was forwarded: {forged}");
}

/// A unary call, a server stream, a bidirectional stream, and an error status.
async fn grpc(address: SocketAddr) {
    let mut client = EchoClient::connect(format!("http://{address}")).await.expect("the sidecar listens");
    let reply = client.say(EchoRequest { text: "hello".into() }).await.expect("echo responds").into_inner();
    assert_eq!((reply.text.as_str(), reply.peer_identity.as_str()), ("hello", CALLER));
    assert_ne!(reply.cluster, "us-west");
    let repeated = client.repeat(RepeatRequest { text: "again".into(), times: 50 }).await.expect("echo responds");
    assert_eq!(repeated.into_inner().filter(|reply| std::future::ready(reply.is_ok())).count().await, 50);
    let messages = futures_util::stream::iter(["one", "two", "three"].map(|text| EchoRequest { text: text.into() }));
    let replies = client.chat(messages).await.expect("echo responds").into_inner();
    let texts: Vec<_> = replies.map(|reply| reply.expect("a reply").text).collect().await;
    assert_eq!(texts, ["one", "two", "three"]);
    let error = client.repeat(RepeatRequest { text: String::new(), times: u32::MAX }).await.expect_err("too many");
    assert_eq!(error.code(), tonic::Code::InvalidArgument, "{error}");
}

/// Opens a WebSocket to the echo service; returns it with the request that the server received.
pub async fn open_websocket(stream: TcpStream) -> (WebSocketStream<TcpStream>, Value) {
    let (mut socket, _) = client_async(format!("ws://{ECHO}:9080/chat"), stream).await.expect("echo switches");
    let received = match socket.next().await {
        Some(Ok(Message::Text(text))) => serde_json::from_str(&text).expect("JSON"),
        other => panic!("{other:?}"),
    };
    (socket, received)
}

async fn websocket(stream: TcpStream) {
    let (mut socket, received) = open_websocket(stream).await;
    assert_eq!(
        (&received["protocol"], &received["peer_identity"]),
        (&"websocket".into(), &CALLER.into()),
        "{received}"
    );
    for message in [Message::text("hello"), Message::binary(vec![7; 100_000])] {
        socket.send(message.clone()).await.expect("the connection is open");
        assert_eq!(socket.next().await.expect("the connection is open").expect("a reply"), message);
    }
    socket.close(None).await.expect("the connection is open");
    while let Some(Ok(message)) = socket.next().await {
        assert!(message.is_close(), "{message}");
    }
}

/// Sends a CONNECT request to the explicit proxy.
pub async fn connect(proxy: SocketAddr, target: &str) -> TcpStream {
    let mut stream = TcpStream::connect(proxy).await.expect("the explicit proxy listens");
    stream.write_all(format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n\r\n").as_bytes()).await.expect("open");
    let mut response = vec![];
    while !response.ends_with(b"\r\n\r\n") {
        response.push(stream.read_u8().await.expect("an answer"));
    }
    assert!(response.starts_with(b"HTTP/1.1 200"), "{}", String::from_utf8_lossy(&response));
    stream
}

/// On ports that are declared as TCP, the server may speak first.
async fn server_first(stream: TcpStream) {
    let mut stream = BufReader::new(stream);
    expect_greeting(&mut stream).await;
    expect_echo(stream).await;
}

/// On undeclared ports, the first bytes of the client determine the protocol.
async fn client_first(mut stream: TcpStream) {
    stream.write_all(b"hello").await.expect("the connection is open");
    let mut stream = BufReader::new(stream);
    expect_greeting(&mut stream).await;
    expect_echo(stream).await;
}

async fn expect_greeting(stream: &mut BufReader<TcpStream>) {
    let mut line = String::new();
    let read = tokio::time::timeout(Duration::from_secs(20), stream.read_line(&mut line)).await;
    read.expect("the server sends a line").expect("the connection is open");
    let greeting: Value = serde_json::from_str(&line).expect("JSON");
    assert!(greeting["workload"].as_str().is_some_and(|name| name.starts_with("echo-")), "{greeting}");
}

async fn expect_echo(mut stream: BufReader<TcpStream>) {
    stream.write_all(b" world").await.expect("the connection is open");
    stream.shutdown().await.expect("the connection is open");
    let mut all = String::new();
    stream.read_to_string(&mut all).await.expect("the stream ends without an error");
    assert!(all == " world" || all == "hello world", "{all}");
}
