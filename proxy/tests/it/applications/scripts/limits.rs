//! A script that exceeds a limit fails its own request, visibly. The crate `lua` has the ways to exceed them.

use futures_util::future::join_all;
use isthmus_mesh::ports::EXPLICIT_PROXY;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::{extension, failures, on_request};
use crate::support::{PORT, http, ways::Way, yaml::YamlMesh};

#[tokio::test]
async fn requests_pass_a_script_while_it_loops_for_others() {
    let script = on_request(
        "if headers:get(':path') == '/loop' then
            local request = {[':method'] = 'GET', [':path'] = '/looping', [':authority'] = 'a'}
            handle:httpCall('outbound|9080||details.bookinfo.svc.cluster.local', request, nil, 0)
            while true do end
        end",
    );
    let mesh = YamlMesh::start(&extension("a", "ratings", json!({}), &script)).await;
    let client = &mesh.clients("ratings")[1];
    let endless = join_all((0..8).map(|_| client.get("/loop", &[])));
    let ordinary = async {
        crate::support::eventually("a script loops", || async {
            if mesh.echo.take().is_empty() { Err("none has begun".into()) } else { Ok(()) }
        })
        .await;
        assert_eq!(client.get("/", &[]).await.status, 200);
        failures(&mesh, "time").await
    };
    let (replies, stopped_before) = tokio::join!(endless, ordinary);
    assert!(replies.iter().all(|reply| reply.status == 500));
    assert_eq!([stopped_before, failures(&mesh, "time").await], [0, 8]);
}

#[tokio::test]
async fn only_an_error_of_a_script_that_is_no_guard_lets_the_request_pass() {
    let mut mesh = YamlMesh::start("").await;
    let client = mesh.clients("ratings").remove(0);
    for (script, reason, status) in [
        // They come first, so that no earlier version stands in for them.
        (on_request("") + "error('a')", "load", 500),
        ("if missing then function envoy_on_request(handle) handle:respond({}) end end".into(), "load", 500),
        (on_request("error('a')"), "error", 200),
        (on_request("if headers:get('x-key'):lower() ~= 'a' then handle:respond({}) end"), "error", 500),
        (on_request("_G['do' .. 'file']('auth.lua')"), "error", 500),
        ("_G['envoy_on' .. '_request'] = function() error('a') end".into(), "error", 500),
        (on_request("local text = ('a'):rep(2^30)"), "memory", 500),
        (on_request("for index = 1, 1e6 do headers:add('a', 'b') end"), "invalid", 500),
        ("function envoy_on_response() local text = string.rep(1, 2^30) end".into(), "memory", 500),
    ] {
        let before = failures(&mesh, reason).await;
        mesh.apply(&extension("a", "ratings", json!({}), &script)).await;
        assert_eq!(client.get("/", &[]).await.status, status, "{script}");
        assert_eq!(failures(&mesh, reason).await, before + 1, "{script}");
    }
}

#[tokio::test]
async fn a_streamed_response_that_a_script_breaks_does_not_end_cleanly() {
    let mut mesh = YamlMesh::start("").await;
    let request =
        "GET http://ratings.bookinfo.svc.cluster.local:9080/ HTTP/1.1\r\nHost: ratings\r\nConnection: close\r\n\r\n";
    for (before, each) in [
        ("handle:headers():remove('content-length')", "local text = ('a'):rep(2^30)"),
        ("", "chunk:setBytes('a')"),
        ("", "chunk:setBytes(('}'):rep(10000))"),
    ] {
        let script =
            format!("function envoy_on_response(handle) {before} for chunk in handle:bodyChunks() do {each} end end");
        mesh.apply(&extension("a", "curl", json!({}), &script)).await;
        let text = http::send(mesh.callers[0].port(EXPLICIT_PROXY), request.as_bytes()).await.unwrap_or_default();
        assert!(!text.contains('}') && !text.ends_with("0\r\n\r\n"), "{each}: {text}");
    }
}

#[tokio::test]
async fn a_client_that_expects_to_be_asked_for_its_body_is_asked_by_the_script() {
    let mesh =
        YamlMesh::start(&extension("a", "curl", json!({}), &on_request("handle:body():setBytes('changed')"))).await;
    let mut tcp = mesh.connect(Way::SameCluster, "bookinfo/ratings", PORT).await;
    let head =
        "POST / HTTP/1.1\r\nHost: ratings\r\nExpect: 100-continue\r\nContent-Length: 2\r\nConnection: close\r\n\r\n";
    tcp.write_all(head.as_bytes()).await.unwrap();
    let mut interim = [0; 25];
    tcp.read_exact(&mut interim).await.unwrap();
    assert_eq!(&interim, b"HTTP/1.1 100 Continue\r\n\r\n");
    tcp.write_all(b"ab").await.unwrap();
    let mut response = String::new();
    tcp.read_to_string(&mut response).await.unwrap();
    assert!(response.ends_with(r#""body":"changed"}"#), "{response}");
}

#[tokio::test]
async fn an_annotation_or_the_buffer_limit_of_a_listener_raises_the_limit_of_a_body() {
    let script = extension("a", "curl", json!({}), &on_request("handle:body():setBytes('short')"));
    let annotated =
        script.replace(r#""metadata":{"#, r#""metadata":{"annotations":{"isthmus.dev/scriptBodyLimit":"2Mi"},"#);
    let patch =
        "\n  - {applyTo: LISTENER, patch: {operation: MERGE, value: {per_connection_buffer_limit_bytes: 2097152}}}";
    let patched = script + &crate::applications::filter_settings::envoy_filter("curl", patch);
    let head = "POST http://ratings.bookinfo.svc.cluster.local:9080/ HTTP/1.1\r\nHost: ratings\r\nConnection: close";
    let limit = 2 << 20;
    let mut mesh = YamlMesh::start("").await;
    for objects in [annotated, patched] {
        mesh.apply(&objects).await;
        for (length, sent, status) in [(limit, limit, "HTTP/1.1 200"), (limit + 1, 0, "HTTP/1.1 413")] {
            let request = format!("{head}\r\nContent-Length: {length}\r\n\r\n{}", "a".repeat(sent));
            let response = http::send(mesh.callers[0].port(EXPLICIT_PROXY), request.as_bytes()).await.unwrap();
            assert!(response.starts_with(status), "{objects}: {response}");
        }
    }
}
