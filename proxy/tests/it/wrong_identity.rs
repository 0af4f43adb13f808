//! An endpoint without an identity of its service gets no requests. The error names both identities, and requests go to
//! other endpoints.

use crate::support;
use std::net::SocketAddr;

use crate::support::{Cluster, PORT, endpoint, eventually, gateway::Gateway, group, http, resources};

const URL: &str = "http://details.bookinfo.svc.clusterset.local:9080/x";

/// Starts a sidecar in west that is configured as an endpoint of `details`, and its application.
async fn remote_sidecar(
    west: &Cluster,
    east: &Cluster,
    name: &'static str,
    account: &str,
    index: u8,
) -> (support::Sidecar, SocketAddr) {
    let server = endpoint(west, name, account, index);
    let inbound = server.address;
    let sidecar = west.sidecar(name, account, index, resources(west, &[east], vec![server], vec![]));
    http::application(sidecar.port(PORT), name).await;
    eventually("the remote sidecar listens", || async {
        tokio::net::TcpStream::connect(inbound).await.map_err(|error| error.to_string())
    })
    .await;
    (sidecar, inbound)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_remote_endpoint_with_a_wrong_identity_gets_no_request_and_the_valid_one_answers() {
    let (east, west) = (Cluster::new("east", 90), Cluster::new("west", 91));
    let (_invalid, to_invalid) = remote_sidecar(&west, &east, "invalid-1", "ratings", 1).await;
    let (_valid, to_valid) = remote_sidecar(&west, &east, "valid-1", "details", 2).await;
    let gateway =
        Gateway::start(east.gateway(), vec![("west", vec![("invalid-1", to_invalid), ("valid-1", to_valid)])]).await;
    let groups = vec![(&west, group(&west, "details", 2))];
    let client = east.sidecar("curl", "curl", 1, resources(&east, &[&west], vec![], groups));
    let explicit = client.port(15080);
    let first = eventually("a first answer", || http::ok(explicit, URL)).await;
    assert_eq!(first, "valid-1", "already for the first response");
    for _ in 0..20 {
        assert_eq!(http::ok(explicit, URL).await.expect("no request fails"), "valid-1");
    }
    let avoided: Vec<_> = gateway.headers.lock().unwrap().iter().map(|header| header.avoid.clone()).collect();
    let unaware = avoided.iter().filter(|avoid| !avoid.iter().any(|id| id == "invalid-1")).count();
    assert!(unaware <= 4, "avoided once its identity is known: {avoided:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn if_all_endpoints_have_a_wrong_identity_the_error_names_the_expected_and_the_actual_one() {
    let (east, west) = (Cluster::new("east", 92), Cluster::new("west", 93));
    let (invalid, to_invalid) = remote_sidecar(&west, &east, "invalid-1", "ratings", 1).await;
    let _gateway = Gateway::start(east.gateway(), vec![("west", vec![("invalid-1", to_invalid)])]).await;
    let groups = vec![(&west, group(&west, "details", 1))];
    let client = east.sidecar("curl", "curl", 1, resources(&east, &[&west], vec![], groups));
    let (status, text) = eventually("a refusal with its reason", || async {
        let (status, body) = http::get(client.port(15080), URL).await?;
        if body.contains("spiffe://") { Ok((status, body)) } else { Err(format!("{status}: {body}")) }
    })
    .await;
    println!("response: {text}");
    assert!(status.contains(" 503"), "{status}");
    assert!(text.contains("invalid-1"), "{text}");
    assert!(text.contains("spiffe://west.mesh.test/ns/bookinfo/sa/ratings"), "actual identity: {text}");
    assert!(text.contains("spiffe://west.mesh.test/ns/bookinfo/sa/details"), "expected identity: {text}");
    assert!(!text.contains("OtherError"), "readable: {text}");
    let metrics = invalid.metrics().await;
    let has_request = metrics.lines().any(|line| line.starts_with("istio_requests_total{"));
    assert!(!has_request, "no request reached it: {metrics}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_identity_in_one_cluster_does_not_keep_another_cluster_from_answering() {
    let (east, west, north) = (Cluster::new("east", 94), Cluster::new("west", 95), Cluster::new("north", 96));
    let (_invalid, to_invalid) = remote_sidecar(&west, &east, "invalid-1", "ratings", 1).await;
    let (_valid, to_valid) = remote_sidecar(&north, &east, "valid-1", "details", 1).await;
    let remote_endpoints = vec![("west", vec![("invalid-1", to_invalid)]), ("north", vec![("valid-1", to_valid)])];
    let _gateway = Gateway::start(east.gateway(), remote_endpoints).await;
    let groups = vec![(&west, group(&west, "details", 1)), (&north, group(&north, "details", 1))];
    let client = east.sidecar("curl", "curl", 1, resources(&east, &[&west, &north], vec![], groups));
    eventually("a first answer", || http::ok(client.port(15080), URL)).await;
    for _ in 0..20 {
        assert_eq!(http::ok(client.port(15080), URL).await.expect("no request fails"), "valid-1");
    }
}

/// The sidecar has a certificate for the right SPIFFE ID, signed by a root that does not belong to the cluster.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_workload_under_a_wrong_root_gets_no_request_though_its_spiffe_id_matches() {
    let (east, west) = (Cluster::new("east", 97), Cluster::new("west", 98));
    // Another cluster "west" with another root, as after a reinstallation or a theft of the name.
    let other = Cluster::new("west", 99);
    let (_invalid, to_invalid) = remote_sidecar(&other, &east, "invalid-1", "details", 1).await;
    let _gateway = Gateway::start(east.gateway(), vec![("west", vec![("invalid-1", to_invalid)])]).await;
    let groups = vec![(&west, group(&west, "details", 1))];
    let client = east.sidecar("curl", "curl", 1, resources(&east, &[&west], vec![], groups));
    let text = eventually("a refusal with its reason", || async {
        let (status, body) = http::get(client.port(15080), URL).await?;
        if body.contains("root") { Ok(body) } else { Err(format!("{status}: {body}")) }
    })
    .await;
    assert!(text.contains("signed by no root of its own trust domain west.mesh.test"), "{text}");
}
