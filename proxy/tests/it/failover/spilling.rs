//! Requests that one cluster declines go to another one if the decision allows it, and bad requests do limited harm.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use isthmus_mesh::model::FailoverTier;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
};

use super::{DETAILS, TestMesh, URL, server_sidecar};
use crate::support::{PORT, Sidecar, eventually, http, metric, tier};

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
