//! Endpoints decline requests that can go elsewhere, in each protocol, and applications notice nothing of it.

use crate::{
    applications::traffic_policies::{policy, turns_alternate},
    support::yaml::YamlMesh,
};

const REQUESTS: usize = 60;

/// The endpoints take turns and are never ejected, so only a decline can move a request.
async fn mesh_without_ejections() -> YamlMesh {
    let rule = policy("details", "loadBalancer: {simple: ROUND_ROBIN}, outlierDetection: {consecutive5xxErrors: 0}");
    let mesh = YamlMesh::start(&rule).await;
    for client in mesh.clients("details") {
        turns_alternate(&client).await;
    }
    mesh.echo.take();
    mesh
}

#[tokio::test]
async fn posts_leave_an_endpoint_that_fails_and_are_delivered_once_and_whole() {
    let mesh = mesh_without_ejections().await;
    let fault = [("x-status-details-v1", "429"), ("x-grpc-status-details-v1", "13")];
    for client in mesh.clients("details") {
        for number in 0..REQUESTS {
            let reply = client.send("POST", "/", &fault, &format!("order {number}")).await;
            assert_eq!(reply.received().body, format!("order {number}"));
            assert!(!format!("{reply:?}").contains("x-isthmus"), "{reply:?}");
        }
        let delivered = mesh.echo.take();
        let at_failing = delivered.iter().filter(|one| one.workload == "details-v1").count();
        assert_eq!(delivered.len(), REQUESTS, "{client:?}");
        assert!(at_failing <= REQUESTS / 3, "{at_failing} of {client:?}");
    }
}

#[tokio::test]
async fn a_request_that_all_decline_is_still_delivered_even_if_its_client_marks_it() {
    let mesh = mesh_without_ejections().await;
    for client in mesh.clients("details") {
        for _ in 0..REQUESTS {
            let reply = client.send("POST", "/", &[("x-status", "500"), ("x-isthmus-offer", "1")], "order").await;
            assert_eq!((reply.status, reply.received().header("x-isthmus-offer").as_str()), (500, ""));
        }
        assert_eq!(mesh.echo.take().len(), REQUESTS, "{client:?}");
    }
}

#[tokio::test]
async fn a_long_body_is_never_declined() {
    let mesh = mesh_without_ejections().await;
    let body = "x".repeat(65 << 10);
    let client = &mesh.clients("details")[0];
    for _ in 0..20 {
        client.send("POST", "/", &[("x-status-details-v1", "500")], &body).await;
    }
    assert_eq!(mesh.echo.take().iter().filter(|one| one.workload == "details-v1").count(), 10);
}
