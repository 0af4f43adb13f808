//! 1,000 requests to a remote service with three endpoints are distributed evenly, in every protocol.

use std::{collections::BTreeMap, net::SocketAddr};

use bytes::Bytes;
use http_body_util::{BodyExt, Empty};
use hyper::client::conn::http2::SendRequest;
use hyper_util::rt::{TokioExecutor, TokioIo};
use isthmus_demo::proto::{EchoRequest, echo_client::EchoClient};
use tokio::net::TcpStream;

use crate::support::{
    RunningMesh,
    load::{Client, count_by},
    url,
};

const REQUESTS: usize = 1000;
/// For sequential requests the distribution is random: 250 is five standard deviations below a third.
const EXPECTED_PER_ENDPOINT: std::ops::RangeInclusive<usize> = 250..=420;
/// Concurrent requests go to the endpoint with the fewest open ones, so a stall shifts them; but every endpoint gets
/// some.
const CONCURRENCY: usize = 8;
const REQUESTS_PER_TASK: usize = 50;
const MIN_PER_ENDPOINT: usize = 40;

pub async fn requests_are_distributed_evenly_over_remote_endpoints(mesh: &RunningMesh) {
    let address = mesh.service_address("us-east", "details").await;
    let http1 = count_http1(mesh).await;
    let http2 = count_http2(address).await;
    let grpc = count_grpc(address).await;
    println!("{REQUESTS} requests over three remote endpoints: HTTP/1.1 {http1:?}");
    println!("HTTP/2 {http2:?}");
    println!("gRPC {grpc:?}");
    for counts in [http1, http2, grpc] {
        assert_eq!(counts.len(), 3, "{counts:?}");
        assert!(counts.values().all(|count| EXPECTED_PER_ENDPOINT.contains(count)), "{counts:?}");
    }
    let concurrent = count_concurrent(address).await;
    println!("HTTP/2, {CONCURRENCY} at once {concurrent:?}");
    assert_eq!(concurrent.len(), 3, "{concurrent:?}");
    assert!(concurrent.values().all(|count| *count >= MIN_PER_ENDPOINT), "{concurrent:?}");
}

/// Through the explicit proxy.
async fn count_http1(mesh: &RunningMesh) -> BTreeMap<String, usize> {
    let client = Client::new(mesh.client_proxy("us-east"));
    let mut samples = vec![];
    for _ in 0..REQUESTS {
        let sample = client.get(&url("details", "/details/0")).await.expect("details responds");
        assert_eq!(sample.status, 200, "{sample:?}");
        samples.push(sample);
    }
    count_by(&samples, |sample| &sample.workload).into_iter().map(|(name, count)| (name.to_owned(), count)).collect()
}

/// At the service's own address.
async fn count_http2(address: SocketAddr) -> BTreeMap<String, usize> {
    let mut counts = BTreeMap::new();
    let mut sender = http2(address).await;
    for _ in 0..REQUESTS {
        *counts.entry(send_request(&mut sender).await).or_default() += 1;
    }
    counts
}

async fn count_concurrent(address: SocketAddr) -> BTreeMap<String, usize> {
    let mut tasks = tokio::task::JoinSet::new();
    let sender = http2(address).await;
    for _ in 0..CONCURRENCY {
        let mut sender = sender.clone();
        tasks.spawn(async move {
            let mut workloads = vec![];
            for _ in 0..REQUESTS_PER_TASK {
                workloads.push(send_request(&mut sender).await);
            }
            workloads
        });
    }
    let mut counts = BTreeMap::new();
    for workload in tasks.join_all().await.into_iter().flatten() {
        *counts.entry(workload).or_default() += 1;
    }
    counts
}

async fn http2(address: SocketAddr) -> SendRequest<Empty<Bytes>> {
    let stream = TcpStream::connect(address).await.expect("the sidecar listens for the service");
    stream.set_nodelay(true).expect("a socket");
    let (sender, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await.expect("HTTP/2");
    tokio::spawn(connection);
    sender
}

async fn send_request(sender: &mut SendRequest<Empty<Bytes>>) -> String {
    let request = http::Request::get(url("details", "/details/0")).body(Empty::new()).expect("a request");
    let response = sender.send_request(request).await.expect("details responds");
    assert_eq!(response.status(), 200);
    let workload = response.headers()["x-served-by"].to_str().expect("a name").to_owned();
    response.into_body().collect().await.expect("the response is complete");
    workload
}

/// All demo applications implement the echo service for gRPC.
async fn count_grpc(address: SocketAddr) -> BTreeMap<String, usize> {
    let mut client = EchoClient::connect(format!("http://{address}")).await.expect("the sidecar listens");
    let mut counts = BTreeMap::new();
    for _ in 0..REQUESTS {
        let reply = client.say(EchoRequest { text: "hello".into() }).await.expect("details responds").into_inner();
        assert_eq!((reply.text.as_str(), reply.cluster.as_str()), ("hello", "us-west"));
        *counts.entry(reply.workload).or_default() += 1;
    }
    counts
}
