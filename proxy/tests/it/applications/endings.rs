//! Requests count as their callers experience them, also if they time out or are given up.

use std::time::Duration;

use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpListener,
};

use crate::{
    applications::traffic_policies::{policy, turns_alternate},
    support::{eventually, metric, ways::Way, yaml::YamlMesh},
};

const TIMEOUT_HEADER: &str = "x-envoy-upstream-rq-timeout-ms";

#[tokio::test]
async fn a_client_that_gives_up_is_recorded_with_dc_and_reported_as_unanswered() {
    let mesh = YamlMesh::start("").await;
    let clients = mesh.clients("ratings");
    // The application never answers, so this is the timeout of each client and no wait of the test.
    let giving_up =
        clients.iter().map(|client| tokio::time::timeout(Duration::from_secs(3), client.get("/", &[("x-hang", "1")])));
    assert!(futures_util::future::join_all(giving_up).await.iter().all(Result::is_err));
    let expected = [(&mesh.callers[0], 3), (&mesh.callers[1], 3), (&mesh.servers[2], 6)];
    for (sidecar, count) in expected {
        eventually("the requests are recorded", || async {
            let metrics = sidecar.metrics().await;
            let labels = ["", "response_flags=\"DC\"", "response_code=\"0\""];
            let counts = labels.map(|label| metric(&metrics, "istio_requests_total", label));
            if counts == [count; 3] { Ok(()) } else { Err(format!("{counts:?}")) }
        })
        .await;
    }
    eventually("control learns of them", || async {
        let report = mesh.west.fake_control.load_report("bookinfo/ratings", "east");
        let unanswered = report.calls.map_or(0, |calls| calls.unanswered);
        if (report.errors, unanswered) == (3, 3) { Ok(()) } else { Err(format!("{} and {unanswered}", report.errors)) }
    })
    .await;
}

#[tokio::test]
async fn a_client_that_gives_up_before_the_last_part_of_a_response_is_recorded_with_dc() {
    let service = "{apiVersion: v1, kind: Service, metadata: {name: site, namespace: bookinfo}, \
                   spec: {selector: {app: ratings}, ports: [{name: http, port: 9100}]}}";
    let mesh = YamlMesh::start(service).await;
    let listener = TcpListener::bind(mesh.servers[2].port(9100)).await.unwrap();
    let mut client = mesh.connect(Way::SameCluster, "bookinfo/site", 9100).await;
    client.write_all(b"GET / HTTP/1.1\r\nhost: site\r\n\r\n").await.unwrap();
    let (mut server, _) = listener.accept().await.unwrap();
    server.read_u8().await.unwrap();
    server.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\na").await.unwrap();
    client.read_u8().await.unwrap();
    // This is the timeout of the client and no wait of the test.
    tokio::time::timeout(Duration::from_millis(500), client.read_to_end(&mut vec![])).await.unwrap_err();
    drop(client);
    // The application learns of the close, and finishes its response all the same.
    let _ = server.read_to_end(&mut vec![]).await;
    let _ = server.write_all(b"b").await;
    eventually("the request is recorded", || async {
        let text = mesh.callers[0].metrics().await;
        if metric(&text, "istio_requests_total", "response_flags=\"DC\"") == 1 { Ok(()) } else { Err(text) }
    })
    .await;
}

#[tokio::test]
async fn the_timeout_of_a_route_ejects_an_endpoint() {
    let rule = "loadBalancer: {simple: ROUND_ROBIN}, outlierDetection: {consecutive5xxErrors: 1, baseEjectionTime: 5m}";
    let mesh = YamlMesh::start(&policy("details", rule)).await;
    for client in mesh.clients("details").iter().step_by(3) {
        turns_alternate(client).await;
        eventually("a request times out", || async {
            let reply = client.get("/", &[("x-hang-details-v1", "1"), (TIMEOUT_HEADER, "2000")]).await;
            if reply.status == 504 { Ok(()) } else { Err(format!("{reply:?}")) }
        })
        .await;
        for _ in 0..4 {
            assert_eq!(client.get("/", &[]).await.received().workload, "details-v2", "{client:?}");
        }
    }
}
