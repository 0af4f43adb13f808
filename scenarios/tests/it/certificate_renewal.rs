//! Certificates that are valid for seconds are renewed in the whole mesh without affecting connections: neither short
//! requests nor streams that outlive the certificate they started with.

mod rotation;

use std::{net::SocketAddr, time::Duration};

use crate::support::{
    RunningMesh, eventually,
    load::{Load, Target, get},
    url, with_only,
};
use futures_util::{SinkExt, StreamExt};
use isthmus_localmesh::plan::bookinfo;
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::TcpStream,
};
use tokio_tungstenite::{WebSocketStream, client_async, tungstenite::Message};

/// Certificates are renewed after half of this time, which leaves enough for busy machines.
const LEAF_SECONDS: u64 = 12;
const TIMEOUT: Duration = Duration::from_secs(60);
/// The processes between a client in us-west and the echo service in us-east.
const PROXIES_ON_PATH: [(&str, &str); 4] =
    [("us-west", "curl.sidecar"), ("us-west", "gateway"), ("us-east", "gateway"), ("us-east", "echo-v1-b.sidecar")];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn certificates_are_renewed_without_dropping_connections() {
    let mut plan = with_only(bookinfo::plan(2, 125).expect("the demo's plan"), &["echo", "reviews"]);
    plan.tuning.leaf_ttl_seconds = Some(LEAF_SECONDS);
    plan.tuning.log = "info,isthmus_runtime::enrolment=debug".into();
    let mesh = RunningMesh::start_plan(plan).await;
    // us-west has no echo service.
    let (proxy, echo) = (mesh.client_proxy("us-west"), url("echo", "/x"));
    mesh.wait_for_response("us-west", &echo).await;
    let address = mesh.service_address("us-west", "echo").await;
    let (mut socket, mut stream) = (websocket(address).await, tcp(address).await);
    let load = Load::start(Target { proxy, url: echo.clone(), rate: 50 });
    let before = renewals(&mesh);
    eventually("every process on the path has renewed its certificate twice", TIMEOUT, || {
        let now = renewals(&mesh);
        let has_renewed = now.iter().zip(&before).all(|(now, before)| *now >= before + 2);
        std::future::ready(if has_renewed { Ok(()) } else { Err(anyhow::anyhow!("{before:?} → {now:?}")) })
    })
    .await;
    // After two renewals, the certificate that these streams started with has expired.
    socket.send(Message::text("still here")).await.expect("the connection is open");
    assert_eq!(socket.next().await.unwrap().expect("the connection is open"), Message::text("still here"));
    stream.write_all(b"still here").await.expect("the connection is open");
    let mut reply = [0; 10];
    stream.read_exact(&mut reply).await.expect("the connection is open");
    assert_eq!(&reply, b"still here");
    let samples = load.finish().await;
    let failed: Vec<_> = samples.iter().filter(|sample| sample.is_failure()).collect();
    println!("{} requests over {:?} renewals", samples.len(), renewals(&mesh));
    assert!(
        samples.len() > 100 && failed.is_empty(),
        "{} of {} failed: {:?}",
        failed.len(),
        samples.len(),
        failed.first()
    );
    assert_eq!(get(proxy, &echo).await.expect("a new connection is accepted").status, 200);
    mesh.supervisor.stop().await;
}

fn renewals(mesh: &RunningMesh) -> Vec<usize> {
    let count = |(cluster, process): &(&str, &str)| {
        let log = mesh.state.log_file(&mesh.cluster(cluster).name, process);
        std::fs::read_to_string(log).unwrap_or_default().matches("certificate renewed").count()
    };
    PROXIES_ON_PATH.iter().map(count).collect()
}

async fn websocket(address: SocketAddr) -> WebSocketStream<TcpStream> {
    let stream = TcpStream::connect(address).await.expect("the sidecar listens for the service");
    let (mut socket, _) = client_async(format!("ws://{address}/chat"), stream).await.expect("echo switches");
    socket.next().await.expect("the connection is open").expect("echo returns the request");
    socket
}

async fn tcp(address: SocketAddr) -> BufReader<TcpStream> {
    let stream = TcpStream::connect((address.ip(), 9000)).await.expect("the sidecar listens for the service");
    let mut stream = BufReader::new(stream);
    let mut line = String::new();
    stream.read_line(&mut line).await.expect("the server sends the first line");
    assert!(line.contains("us-east"), "{line}");
    stream
}
