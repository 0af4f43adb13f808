//! The retry policies of routes, from YAML to the application.

use crate::{
    applications::traffic_policies::{policy, route, turns_alternate},
    support::{echo::Speaks, yaml::YamlMesh},
};

#[tokio::test]
async fn a_request_is_sent_as_often_as_its_conditions_say_and_the_last_response_passes() {
    let mut mesh = YamlMesh::start("").await;
    let listed = [("x-envoy-retriable-status-codes", "401, 418"), ("x-envoy-retriable-header-names", "x-served-by")];
    for (conditions, status, attempts) in [
        ("5xx", "500", 4),
        ("gateway-error", "500", 1),
        ("gateway-error", "502", 4),
        ("retriable-4xx", "409", 4),
        ("reset,429", "429", 4),
        ("connect-failure,refused-stream", "503", 1),
        ("retriable-status-codes", "418", 4),
        ("retriable-headers", "200", 4),
    ] {
        mesh.apply(&route("ratings", "null", &format!("{{attempts: 3, backoff: 1ms, retryOn: '{conditions}'}}"))).await;
        for client in mesh.clients("ratings") {
            let reply = client.send("POST", "/", &[("x-status", status), listed[0], listed[1]], "order").await;
            assert_eq!((reply.status.to_string().as_str(), reply.received().body.as_str()), (status, "order"));
            assert_eq!(mesh.echo.take().len(), attempts, "{conditions}, {client:?}");
        }
    }
}

#[tokio::test]
async fn by_default_an_unavailable_grpc_call_is_retried_twice_and_other_posts_never() {
    let mut mesh = YamlMesh::start("").await;
    for (retries, of_grpc) in [("null", 3), ("{attempts: 0}", 1)] {
        mesh.apply(&route("ratings", "null", retries)).await;
        for client in mesh.clients("ratings") {
            let (header, attempts) = if client.speaks == Speaks::Grpc {
                (("x-grpc-status", "14"), of_grpc)
            } else {
                (("x-status", "503"), 1)
            };
            assert_eq!(client.send("POST", "/", &[header], "order").await.received().body, "order");
            assert_eq!(mesh.echo.take().len(), attempts, "{retries}, {client:?}");
        }
    }
    let only_endpoint = mesh.clients("ratings")[0].get("/", &[("x-status", "503")]).await;
    assert_eq!((only_endpoint.status, only_endpoint.received().workload.as_str()), (503, "ratings-v1"));
}

#[tokio::test]
async fn an_attempt_that_times_out_leads_to_another_endpoint() {
    let turns = policy(
        "details",
        "loadBalancer: {simple: ROUND_ROBIN}, outlierDetection: {consecutive5xxErrors: 0}, retryBudget: {}",
    );
    let mut mesh = YamlMesh::start(&turns).await;
    for client in mesh.clients("details") {
        turns_alternate(&client).await;
    }
    for (method, conditions) in [("GET", "null"), ("POST", "reset")] {
        let retries = format!("{{attempts: 25, perTryTimeout: 30ms, backoff: 1ms, retryOn: {conditions}}}");
        mesh.apply(&(route("details", "null", &retries) + &turns)).await;
        for client in mesh.clients("details") {
            let reply = client.send(method, "/", &[("x-hang-details-v1", "1")], "").await;
            assert_eq!(reply.received().workload, "details-v2");
        }
    }
    assert!(
        mesh.echo.take().iter().any(|one| one.workload == "details-v1" && !one.header("x-hang-details-v1").is_empty())
    );
}

#[tokio::test]
async fn a_retry_returns_to_the_same_endpoint_only_if_the_policy_allows_it() {
    let random = policy(
        "details",
        "loadBalancer: {simple: RANDOM}, outlierDetection: {consecutive5xxErrors: 0}, retryBudget: {}",
    );
    let mut mesh = YamlMesh::start("").await;
    for ignores in [true, false] {
        let retries = format!("{{attempts: 1, backoff: 1ms, retryOn: 5xx, retryIgnorePreviousHosts: {ignores}}}");
        mesh.apply(&(route("details", "null", &retries) + &random)).await;
        let mut has_returned = false;
        for client in mesh.clients("details")[..3].iter().cycle().take(40) {
            client.get("/", &[("x-status", "500")]).await;
            let attempts = mesh.echo.take();
            has_returned |= attempts[0].workload == attempts[1].workload;
        }
        assert_eq!(has_returned, !ignores);
    }
}
