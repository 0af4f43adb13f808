//! Access logs and spans of requests in one cluster and across two.

use std::{
    net::SocketAddr,
    sync::{
        Arc, Mutex,
        atomic::{AtomicI32, Ordering},
    },
};

use axum::{
    Router,
    body::Bytes,
    http::{HeaderMap, Uri},
    routing::get,
};
use isthmus_mesh::statement::Protocol;
use opentelemetry_proto::tonic::{
    logs::v1::LogsData,
    trace::v1::{Span, TracesData},
};
use prost::Message;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    net::{TcpListener, TcpStream},
    sync::Notify,
};

use crate::support::{
    PORT, eventually, http, metric,
    ways::{Ways, application_address},
};

/// A mesh whose application returns the headers of requests to `/echo`, never answers `/hang`, and is a collector too.
struct Mesh {
    ways: Ways,
    application: SocketAddr,
    exports: Arc<Mutex<Vec<(Uri, HeaderMap, Bytes)>>>,
    hanging: Arc<Notify>,
    /// How many further exports the collector answers with UNAVAILABLE.
    refusals: Arc<AtomicI32>,
}

impl Mesh {
    async fn start(number: u8) -> Self {
        let listener = TcpListener::bind((application_address(number, 0), 0)).await.unwrap();
        let application = listener.local_addr().unwrap();
        let ways = Ways::start(number, &[(PORT, Protocol::Http)], &[(0, [(PORT, application.port())].into())]).await;
        let mesh =
            Self { ways, application, exports: Arc::default(), hanging: Arc::default(), refusals: Arc::default() };
        let (exports, hanging) = (Arc::clone(&mesh.exports), Arc::clone(&mesh.hanging));
        let refusals = Arc::clone(&mesh.refusals);
        let collect = move |uri: Uri, headers: HeaderMap, body: Bytes| async move {
            if refusals.fetch_sub(1, Ordering::Relaxed) > 0 {
                return [("grpc-status", "14")];
            }
            let prefix = if headers["content-type"] == "application/grpc" { 5 } else { 0 };
            exports.lock().unwrap().push((uri, headers, body.slice(prefix..)));
            [("grpc-status", "0")]
        };
        let hang = move || {
            hanging.notify_one();
            std::future::pending::<()>()
        };
        let echo = |headers: HeaderMap| async move { format!("{headers:?}") };
        let routes = Router::new().route("/echo", get(echo)).route("/hang", get(hang)).fallback(collect);
        tokio::spawn(axum::serve(listener, routes).into_future());
        eventually("the other cluster answers", || http::ok(mesh.ways.addresses(PORT)[1].1, "/echo")).await;
        mesh
    }

    async fn configure(&self, providers: Value, spec: Value) {
        let resource = json!({ "kind": "telemetry", "config": { "extensionProviders": providers }, "general": spec });
        self.ways.configure(&serde_json::from_value(resource).unwrap()).await;
    }

    async fn trace(&self, collector: Value, percent: u8) {
        let tags = json!({ "shop": { "header": { "name": "x-shop", "defaultValue": "outlet" } } });
        let rule = json!({ "providers": [{ "name": "a" }], "randomSamplingPercentage": percent, "customTags": tags });
        self.configure(json!([{ "name": "a", "opentelemetry": collector }]), json!({ "tracing": [rule] })).await;
    }

    fn collector(&self) -> Value {
        json!({ "service": self.application.ip(), "port": self.application.port() })
    }

    /// Sends a request from the other cluster. Returns the headers that the application got.
    async fn echo(&self, header: &str) -> String {
        let request = format!("GET /echo HTTP/1.1\r\nhost: details\r\n{header}\r\nconnection: close\r\n\r\n");
        http::send(self.ways.addresses(PORT)[1].1, request.as_bytes()).await.unwrap()
    }

    /// Returns all exports to paths with this part, as one message.
    fn exported<M: Message + Default>(&self, part: &str) -> M {
        let exports = self.exports.lock().unwrap();
        let bodies = exports.iter().filter(|(uri, ..)| uri.path().contains(part)).flat_map(|(.., body)| body.to_vec());
        M::decode(Bytes::from_iter(bodies)).unwrap()
    }

    /// Waits for this many spans, of which each is the child of the one before.
    async fn chain(&self, parent: &[u8], length: usize) -> Vec<Span> {
        eventually("all spans arrive", || async {
            let resources = self.exported::<TracesData>("trace").resource_spans;
            let spans: Vec<_> = resources.iter().map(|resource| &resource.scope_spans[0].spans[0]).collect();
            let child = |id: &[u8]| spans.iter().copied().find(|span| span.parent_span_id == id).cloned();
            let chain: Vec<_> = std::iter::successors(child(parent), |span| child(&span.span_id)).collect();
            if chain.len() == length { Ok(chain) } else { Err(format!("{spans:?}")) }
        })
        .await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_parent_decides_on_sampling_and_the_gateways_are_between_the_sidecars() {
    let mesh = Mesh::start(224).await;
    mesh.trace(mesh.collector(), 0).await;
    assert!(mesh.echo("a: b").await.contains("-00\""), "the decision against sampling travels");
    let echoed = mesh.echo(&format!("b3: {:016x}-{:016x}-1", 9, 7)).await;
    let chain = mesh.chain(&7u64.to_be_bytes(), 4).await;
    let names: Vec<_> = chain.iter().map(|span| span.name.split('.').next().unwrap()).collect();
    assert_eq!(names, ["details", "egress to east", "ingress from west", "details"]);
    assert!(chain.iter().all(|span| span.trace_id == 9u128.to_be_bytes() && span.status.is_none()));
    assert!(format!("{:?}", chain[0].attributes).contains("outlet"));
    let server = u64::from_be_bytes(chain[3].span_id[..].try_into().unwrap());
    for ending in ["1", "01"] {
        assert!(echoed.contains(&format!("9-{server:016x}-{ending}\"")), "{echoed}");
    }
    assert_eq!(mesh.exported::<TracesData>("TraceService").resource_spans.len(), 4);

    let http = json!({ "headers": [{ "name": "x-key", "value": "hidden" }] });
    mesh.trace(json!({ "service": "details.bookinfo.svc.clusterset.local", "port": PORT, "http": http }), 100).await;
    let unsampled = format!("00-{:032x}-{:016x}-00", 1, 2);
    assert!(mesh.echo(&format!("traceparent: {unsampled}")).await.contains(&unsampled));
    mesh.echo("traceparent: malformed").await;
    mesh.chain(&[], 4).await;
    assert_eq!(mesh.exported::<TracesData>("/v1/traces").resource_spans.len(), 4);
    let (_, headers, _) = mesh.exports.lock().unwrap().pop().unwrap();
    assert!(headers["x-key"] == "hidden" && headers.contains_key("x-forwarded-client-cert"), "{headers:?}");
    assert!(!http::ok(mesh.ways.remote_client().port(15000), "/config_dump").await.unwrap().contains("hidden"));

    the_call_of_a_script_is_a_child_of_its_request(&mesh).await;

    mesh.configure(json!([]), json!({ "tracing": [{ "disableContextPropagation": true }] })).await;
    assert!(!mesh.echo(&format!("traceparent: {unsampled}")).await.contains("traceparent"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cancelled_request_has_spans_and_those_that_a_collector_refuses_are_counted() {
    let mesh = Mesh::start(226).await;
    mesh.trace(mesh.collector(), 100).await;
    let stream = TcpStream::connect(mesh.ways.addresses(PORT)[0].1).await.unwrap();
    let (mut client, connection) = h2::client::handshake(stream).await.unwrap();
    tokio::spawn(connection);
    let request = axum::http::Request::get("http://details/hang").body(()).unwrap();
    let (_response, mut sending) = client.send_request(request, true).unwrap();
    mesh.hanging.notified().await;
    sending.send_reset(h2::Reason::CANCEL);
    assert!(mesh.chain(&[], 2).await.iter().all(|span| span.status.is_some()));

    spans_wait_for_a_collector_that_is_away(&mesh).await;

    let mut refusing = mesh.collector();
    refusing["http"] = json!({ "path": "/echo" });
    mesh.trace(refusing, 100).await;
    assert!(mesh.echo("a: b").await.starts_with("HTTP/1.1 200"));
    eventually("three spans count as failed", || async {
        let text = mesh.ways.remote_client().metrics().await;
        if metric(&text, "isthmus_proxy_telemetry_entries_total", "failed") == 3 { Ok(()) } else { Err(text) }
    })
    .await;
}

async fn the_call_of_a_script_is_a_child_of_its_request(mesh: &Mesh) {
    let cluster = "outbound|9080||details.bookinfo.svc.clusterset.local";
    let source = format!(
        "function envoy_on_request(handle)
            if not handle:headers():get('b3') then return end
            handle:httpCall('{cluster}', {{[':method'] = 'GET', [':path'] = '/echo', [':authority'] = 'a'}}, nil, 0)
            handle:respond({{[':status'] = 200}})
        end"
    );
    let action = json!({ "script": { "name": "a", "placement": "last", "source": source, "named_sources": {} } });
    let filter = json!({
        "origin": "a", "labels": {}, "directions": ["outbound"], "level": "listener", "conditions": [], "action": action,
    });
    let resource = json!({ "kind": "filters", "namespace": null, "filters": [filter] });
    mesh.ways.configure(&serde_json::from_value(resource).unwrap()).await;
    mesh.echo(&format!("b3: {:016x}-{:016x}-1", 10, 8)).await;
    assert_eq!(mesh.chain(&8u64.to_be_bytes(), 3).await[1].name, format!("async {cluster} egress"));
}

async fn spans_wait_for_a_collector_that_is_away(mesh: &Mesh) {
    // Two sidecars report, so at least one of them fails four times.
    mesh.refusals.store(7, Ordering::Relaxed);
    mesh.echo(&format!("b3: {:016x}-{:016x}-1", 9, 7)).await;
    mesh.chain(&7u64.to_be_bytes(), 4).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn filtered_logs_have_the_fields_of_istio_in_files_and_at_collectors() {
    let (mesh, directory) = (Mesh::start(228).await, tempfile::tempdir().unwrap());
    let path = directory.path().join("access.log");
    let mut collector = mesh.collector();
    collector["logFormat"] = json!({ "labels": { "type": "%RESP(CONTENT-TYPE)%" } });
    let file = json!({ "path": path, "logFormat": { "labels": {} } });
    let providers = json!([{ "name": "a", "envoyFileAccessLog": file }, { "name": "b", "envoyOtelAls": collector }]);
    let filter = json!({ "expression": "request.useragent == 'kept'" });
    let rule = json!({ "providers": [{ "name": "a" }, { "name": "b" }], "filter": filter });
    mesh.configure(providers, json!({ "accessLogging": [rule] })).await;
    mesh.echo("user-agent: other").await;
    let echoed = mesh.echo("user-agent: kept").await;
    let (text, records) = eventually("both sidecars log to both", || async {
        let (text, logs) = (std::fs::read_to_string(&path).unwrap_or_default(), mesh.exported::<LogsData>("Logs"));
        if [text.lines().count(), logs.resource_logs.len()] == [2, 2] {
            Ok((text, format!("{logs:?}")))
        } else {
            Err(text)
        }
    })
    .await;
    for line in text.lines().map(|line| serde_json::from_str::<serde_json::Map<_, _>>(line).unwrap()) {
        assert!(echoed.contains(line["request_id"].as_str().unwrap()));
        let of_other_side = if line["reporter"] == "source" { "requested_server_name" } else { "gateway_path" };
        let absent = [
            "connection_termination_details",
            of_other_side,
            "trace_id",
            "upstream_transport_failure_reason",
            "x_forwarded_for",
        ];
        assert!(line.iter().all(|(key, value)| value.is_null() == absent.contains(&key.as_str())), "{line:?}");
    }
    for part in ["200 - via_upstream - ", "outbound|9080||details.bookinfo", "text/plain"] {
        assert!(records.contains(part), "{part} in {records}");
    }
    a_request_in_a_tunnel_has_its_client_times_and_cipher(&mesh).await;
}

async fn a_request_in_a_tunnel_has_its_client_times_and_cipher(mesh: &Mesh) {
    let log = tempfile::NamedTempFile::new().unwrap();
    let text = "%REPORTER% %DOWNSTREAM_REMOTE_ADDRESS% %DOWNSTREAM_TLS_CIPHER:4%%UPSTREAM_TLS_CIPHER:4% \
                %REQUEST_DURATION% %REQUEST_TX_DURATION% %DURATION%\n";
    let providers =
        json!([{ "name": "a", "envoyFileAccessLog": { "path": log.path(), "logFormat": { "text": text } } }]);
    let rule = json!({ "providers": [{ "name": "a" }], "filter": { "expression": "request.path == '/upload'" } });
    mesh.configure(providers, json!({ "accessLogging": [rule] })).await;
    let mut client = BufReader::new(TcpStream::connect(mesh.ways.remote_client().port(15080)).await.unwrap());
    let connect = format!("CONNECT details.bookinfo.svc.clusterset.local:{PORT} HTTP/1.1\r\nhost: a\r\n\r\n");
    let head = "POST /upload HTTP/1.1\r\nhost: a\r\ncontent-type: a/b\r\ncontent-length: 200000\r\n\r\n";
    for message in [connect, head.to_owned() + &"a".repeat(200_000)] {
        client.write_all(message.as_bytes()).await.unwrap();
        while client.read_line(&mut String::new()).await.unwrap() > 2 {}
    }
    let lines = eventually("both sidecars log", || async {
        let text = std::fs::read_to_string(&log).unwrap();
        if text.lines().count() == 2 { Ok(text) } else { Err(text) }
    })
    .await;
    let source = format!("source {} -TLS_ ", client.get_ref().local_addr().unwrap());
    assert!(lines.contains(&source) && lines.contains(" TLS_- "), "{lines}");
    for line in lines.lines() {
        assert!(line.split(' ').skip(3).map(|time| time.parse::<u64>().expect(line)).is_sorted(), "{line}");
    }
}
