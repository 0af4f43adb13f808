//! Requests count as their callers experience them, also if they time out or are given up.

use std::time::Duration;

use crate::{
    applications::traffic_policies::{policy, turns_alternate},
    support::{eventually, metric, yaml::YamlMesh},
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
