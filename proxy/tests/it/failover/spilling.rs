//! Requests that one cluster declines go to another one if the decision allows it, and bad requests do limited harm.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicUsize, Ordering},
};
use std::time::Duration;

use futures_util::future::join_all;
use isthmus_mesh::model::{
    FailoverTier, Resource,
    security::{Security, Target, Targeted, authorization::AuthorizationPolicy},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
};

use super::{DETAILS, TestMesh, URL, server_sidecar};
use crate::support::{Cluster, PORT, Sidecar, eventually, failover_decision, http, metric, tier};

const ERROR: &str = "HTTP/1.1 500 Broken\r\ncontent-length: 0\r\nconnection: close\r\n\r\n";

/// Starts the endpoint of north with an application that sends these bytes to each request, and closes its connection.
/// Returns the number of its requests.
async fn north_answers(mesh: &TestMesh, answer: &'static str) -> (Sidecar, Arc<AtomicUsize>) {
    let sidecar = server_sidecar(&mesh.north, &mesh.east, "north-1", mesh.index).await;
    let listener = TcpListener::bind(sidecar.port(PORT)).await.unwrap();
    let requests = Arc::<AtomicUsize>::default();
    let counted = Arc::clone(&requests);
    tokio::spawn(async move {
        while let Ok((mut tcp, _)) = listener.accept().await {
            let _ = tcp.read(&mut [0; 4096]).await;
            counted.fetch_add(1, Ordering::Relaxed);
            let _ = tcp.write_all(answer.as_bytes()).await;
        }
    });
    (sidecar, requests)
}

/// Starts a client that prefers north to west, and waits until a request has reached north.
async fn client_of_north(mesh: &TestMesh, tiers: Vec<FailoverTier>, requests: &AtomicUsize) -> Sidecar {
    let client = mesh.client(tiers);
    eventually("a request reaches north", || async {
        let answer = http::get(client.port(15080), URL).await;
        if requests.load(Ordering::Relaxed) > 0 { Ok(()) } else { Err(format!("{answer:?}")) }
    })
    .await;
    client
}

/// Returns the tiers that control builds without a policy.
fn by_distance(mesh: &TestMesh) -> Vec<FailoverTier> {
    let nearest = |cluster| FailoverTier { name: "nearest".into(), ..tier(cluster, 1.0, None) };
    vec![nearest(&mesh.north), nearest(&mesh.west)]
}

async fn served_by_west(client: &Sidecar, requests: usize) -> usize {
    let mut served = 0;
    for _ in 0..requests {
        served += usize::from(http::request("POST", client.port(15080), URL).await.unwrap().1 == "west-1");
    }
    served
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_leave_a_failing_cluster_without_a_policy_and_control_learns_why() {
    let mesh = TestMesh::new(60, Some("west-1")).await;
    let (_north, requests) = north_answers(&mesh, ERROR).await;
    let client = client_of_north(&mesh, by_distance(&mesh), &requests).await;
    assert!(served_by_west(&client, 40).await >= 25);
    eventually("the declines are reported", || async {
        let declines = mesh.east.fake_control.load_report(DETAILS, "north").declines;
        let spilled = mesh.east.fake_control.load_report(DETAILS, "west").calls.map_or(0, |calls| calls.spilled);
        let is_named = declines.iter().any(|one| one.endpoint == "north-1" && one.failing > 0);
        if is_named && spilled >= 25 { Ok(()) } else { Err(format!("{declines:?}, {spilled}")) }
    })
    .await;
    assert!(metric(&client.metrics().await, "isthmus_declined_requests_total", "reason=\"failing\"") >= 25);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_standby_of_a_policy_with_tiers_gets_no_declined_requests() {
    let mesh = TestMesh::new(61, Some("west-1")).await;
    let (_north, requests) = north_answers(&mesh, ERROR).await;
    let tiers = vec![tier(&mesh.north, 1.0, None), tier(&mesh.west, 1.0, None)];
    let client = client_of_north(&mesh, tiers, &requests).await;
    assert_eq!(served_by_west(&client, 20).await, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_that_breaks_its_application_is_sent_twice_at_most() {
    let mesh = TestMesh::new(62, Some("west-1")).await;
    let (_north, requests) = north_answers(&mesh, "").await;
    let client = client_of_north(&mesh, by_distance(&mesh), &requests).await;
    requests.store(0, Ordering::Relaxed);
    let (status, body) = http::get(client.port(15080), URL).await.unwrap();
    assert_eq!(requests.load(Ordering::Relaxed), 2);
    assert!(status.contains(" 502"), "{status}: {body}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_response_that_breaks_off_is_blamed_on_the_upstream() {
    let mesh = TestMesh::new(63, Some("west-1")).await;
    let (north, requests) = north_answers(&mesh, "HTTP/1.1 200 OK\r\ncontent-length: 100\r\n\r\nabc").await;
    let _client = client_of_north(&mesh, by_distance(&mesh), &requests).await;
    eventually("the break is recorded and reported", || async {
        let flagged = metric(&north.metrics().await, "istio_requests_total", "response_flags=\"UPE\"");
        let errors = mesh.east.fake_control.load_report(DETAILS, "north").errors;
        if flagged > 0 && errors > 0 { Ok(()) } else { Err(format!("{flagged} flagged, {errors} errors")) }
    })
    .await;
}

/// Lets the sidecars of a cluster deny all requests.
async fn deny_all(cluster: &Cluster) {
    eventually("the sidecar follows its control", || async {
        (cluster.fake_control.streams() == 1).then_some(()).ok_or("not yet".to_owned())
    })
    .await;
    let denial =
        Targeted { targets: vec![Target::default()], policy: AuthorizationPolicy::deny_all("bookinfo", "all") };
    let security = Security { namespace: Some("bookinfo".into()), authorization: vec![denial], ..Security::default() };
    cluster.fake_control.apply(&[&Resource::Security(security.into())], vec![]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_spilled_request_that_is_denied_goes_back_and_a_denial_at_the_first_choice_is_final() {
    let mesh = TestMesh::new(64, Some("west-1")).await;
    deny_all(&mesh.west).await;
    let (_north, requests) = north_answers(&mesh, ERROR).await;
    let client = client_of_north(&mesh, by_distance(&mesh), &requests).await;
    let calls_to_west = || mesh.east.fake_control.load_report(DETAILS, "west").calls.unwrap_or_default();
    eventually("west has sent a request back", || async {
        let (status, _) = http::request("POST", client.port(15080), URL).await?;
        assert!(status.contains(" 500"), "{status}");
        let reports = ["north", "west"].map(|cluster| mesh.east.fake_control.load_report(DETAILS, cluster));
        (calls_to_west().sent_back > 0).then_some(()).ok_or_else(|| format!("{reports:?}"))
    })
    .await;
    let west_first = by_distance(&mesh).into_iter().rev().collect();
    mesh.east.fake_control.apply(&[&failover_decision(west_first, None)], vec![]).await;
    eventually("a denial reaches the client and control", || async {
        let (status, _) = http::request("POST", client.port(15080), URL).await?;
        if status.contains(" 403") && calls_to_west().denied > 0 { Ok(()) } else { Err(status) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_that_an_application_has_begun_is_retried_only_in_its_cluster() {
    let mesh = TestMesh::new(65, Some("west-1")).await;
    let unavailable = "HTTP/1.1 200 OK\r\ngrpc-status: 14\r\ncontent-length: 0\r\nconnection: close\r\n\r\n";
    let (_north, requests) = north_answers(&mesh, unavailable).await;
    let tiers = vec![tier(&mesh.north, 1.0, None), tier(&mesh.west, 1.0, None)];
    let client = client_of_north(&mesh, tiers, &requests).await;
    requests.store(0, Ordering::Relaxed);
    assert_eq!(served_by_west(&client, 1).await, 0);
    assert_eq!(requests.load(Ordering::Relaxed), 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_leave_a_cluster_that_hangs_after_the_heads_of_its_responses() {
    let mesh = TestMesh::new(66, Some("west-1")).await;
    let north = server_sidecar(&mesh.north, &mesh.east, "north-1", mesh.index).await;
    let listener = TcpListener::bind(north.port(PORT)).await.unwrap();
    let requests = Arc::<AtomicUsize>::default();
    let hangs = Arc::<AtomicBool>::default();
    let state = (Arc::clone(&requests), Arc::clone(&hangs));
    tokio::spawn(async move {
        while let Ok((mut tcp, _)) = listener.accept().await {
            let (requests, hangs) = state.clone();
            tokio::spawn(async move {
                let _ = tcp.read(&mut [0; 4096]).await;
                requests.fetch_add(1, Ordering::Relaxed);
                let _ =
                    tcp.write_all(b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\nconnection: close\r\n\r\n").await;
                // A model takes a moment for its first token.
                tokio::time::sleep(Duration::from_millis(if hangs.load(Ordering::Relaxed) { 3_600_000 } else { 30 }))
                    .await;
                let _ = tcp.write_all(b"5\r\ntoken\r\n0\r\n\r\n").await;
            });
        }
    });
    let client = client_of_north(&mesh, by_distance(&mesh), &requests).await;
    served_by_west(&client, 20).await;
    hangs.store(true, Ordering::Relaxed);
    eventually("west serves most requests, and control learns of the hang", || async {
        let impatient = || tokio::time::timeout(Duration::from_secs(1), served_by_west(&client, 1));
        let served: usize = join_all((0..10).map(|_| impatient())).await.into_iter().flatten().sum();
        let unanswered = mesh.east.fake_control.load_report(DETAILS, "north").calls.map_or(0, |calls| calls.unanswered);
        if served >= 8 && unanswered > 0 { Ok(()) } else { Err(format!("{served} served, {unanswered} unanswered")) }
    })
    .await;
}
