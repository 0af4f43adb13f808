//! At level `debug`, the log of a sidecar explains the route, the attempts and the retries of a request.

use super::{TestMesh, URL};
use crate::support::{eventually, http, tier};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_debug_log_shows_the_route_the_attempts_and_the_retries() {
    // The workers of a sidecar are threads of their own, so only a global subscriber gets their events.
    let file = tempfile::NamedTempFile::new().unwrap();
    tracing_subscriber::fmt()
        .with_ansi(false)
        .with_env_filter("isthmus_proxy=debug")
        .with_writer(std::sync::Mutex::new(file.reopen().unwrap()))
        .init();
    // West comes first, and its endpoint does not listen.
    let mesh = TestMesh::new(41, Some("north-1")).await;
    let client = mesh.client(vec![tier(&mesh.west, 1.0, None), tier(&mesh.north, 1.0, None)]);
    let url = format!("{URL}?key=query-secret");
    let expected: [&[&str]; 5] = [
        &["a route was selected", r#"kind="request""#, r#"route="default""#, "service=bookinfo/details", "port=9080"],
        &["an attempt ended", "cluster=west", "result="],
        &["a retry was decided", r#"after="undelivered""#, "retry=true", "the request was not delivered"],
        &["an attempt ended", "cluster=north", r#"endpoint="north-1""#, r#"result="200""#],
        &["a retry was decided", r#"after="response""#, "retry=false", "no rule retries this result"],
    ];
    let log = eventually("a request that is retried in north", || async {
        assert_eq!(http::ok(client.port(15080), &url).await?, "north-1");
        let log = std::fs::read_to_string(file.path()).unwrap();
        let mut lines = log.lines();
        for parts in expected {
            if !lines.any(|line| parts.iter().all(|part| line.contains(part))) {
                return Err(format!("no event with {parts:?} in its place:\n{log}"));
            }
        }
        Ok(log)
    })
    .await;
    assert!(!log.contains("query-secret"), "{log}");
}
