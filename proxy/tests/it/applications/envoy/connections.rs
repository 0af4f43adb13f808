//! A field of the connection manager has the same effect in Envoy as in an EnvoyFilter for the proxies of the mesh.

use std::{collections::BTreeMap, net::SocketAddr, path::Path};

use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    time::timeout,
};

use super::process::{Envoy, cluster, extension, http_chain, merge, yaml};
use crate::support::{TIMEOUT, eventually, ways::Way, wire::Reader, yaml::YamlMesh};

const PORT: u16 = 9100;
const MANAGER: &str = "filters.network.http_connection_manager.v3.HttpConnectionManager";
const OBJECTS: &str = "
apiVersion: v1
kind: Service
metadata: {name: site, namespace: bookinfo}
spec: {selector: {app: ratings}, ports: [{name: http, port: 9100}]}
---
apiVersion: networking.istio.io/v1
kind: Gateway
metadata: {name: edge, namespace: bookinfo}
spec: {servers: [{port: {number: 80, protocol: HTTP}, hosts: ['*']}]}
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: edge, namespace: bookinfo}
spec:
  hosts: ['*']
  gateways: [edge]
  http:
  - headers: {request: {set: {x-client: '%DOWNSTREAM_REMOTE_ADDRESS_WITHOUT_PORT%'}}}
    route: [{destination: {host: site, port: {number: 9100}}}]
";

/// Returns an EnvoyFilter for all namespaces that merges one value.
pub fn envoy_filter(target: &str, matching: &Value, value: &Value) -> String {
    let patch = json!({ "applyTo": target, "match": matching, "patch": { "operation": "MERGE", "value": value } });
    let head = "apiVersion: networking.istio.io/v1alpha3\nkind: EnvoyFilter";
    format!("\n---\n{head}\nmetadata: {{name: a, namespace: isthmus-system}}\nspec: {{configPatches: [{patch}]}}\n")
}

async fn patch(mesh: &mut YamlMesh, matching: &str, filter: Value) {
    let object = envoy_filter("NETWORK_FILTER", &yaml(matching), &filter);
    assert_eq!(mesh.apply(&(OBJECTS.to_owned() + &object)).await, []);
}

/// Starts the application, and an Envoy with a listener for each set of fields.
async fn start_envoy(mesh: &YamlMesh, fields: impl IntoIterator<Item = Value>) -> Envoy {
    let application = mesh.servers[2].port(PORT);
    let listener = TcpListener::bind(application).await.unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(echo_fields(stream));
        }
    });
    let chain = |fields| {
        let mut chain = http_chain(None, "DEFAULT");
        let config = &mut chain[0]["typed_config"];
        config["route_config"]["request_headers_to_add"] =
            yaml("[{header: {key: x-client, value: '%DOWNSTREAM_REMOTE_ADDRESS_WITHOUT_PORT%'}}]");
        *config = merge(config.take(), fields);
        chain
    };
    let chains: Vec<_> = fields.into_iter().map(chain).collect();
    Envoy::start(mesh, &chains, vec![cluster("application", application)], false).await
}

/// Answers each whole request with its fields in lower case.
async fn echo_fields(stream: TcpStream) {
    let (from, mut to) = stream.into_split();
    let mut reader = Reader::new(from, None);
    while let Ok(head) = reader.head().await {
        if reader.body(head.request_framing()).await.cut.is_some() {
            return;
        }
        let status = if head.word(1) == "/missing" { "404 Not Found" } else { "200 OK" };
        let body = String::from_utf8_lossy(&head.lines.join(&b'\n')).to_lowercase();
        let response = format!("HTTP/1.1 {status}\r\nx-from-app: 1\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        let _ = to.write_all(response.as_bytes()).await;
    }
}

async fn send(to: SocketAddr, bytes: &[u8]) -> TcpStream {
    let mut stream = TcpStream::connect(to).await.unwrap();
    stream.write_all(bytes).await.unwrap();
    stream
}

/// Returns the status, the fields of the response, and the fields that the application got.
async fn observe(to: SocketAddr, request: &str) -> Vec<String> {
    let mut reader = Reader::new(send(to, request.as_bytes()).await, Some(TIMEOUT));
    let head = reader.head().await.unwrap();
    let body = reader.body(head.response_framing("GET")).await.bytes;
    let mut lines = vec![head.word(1), format!("closes: {}", head.closes())];
    lines.extend(head.lines.iter().map(|line| String::from_utf8_lossy(line).into_owned()));
    lines.extend(String::from_utf8_lossy(&body).lines().map(String::from));
    lines
}

fn get(fields: &str) -> String {
    format!("GET / HTTP/1.1\r\nhost: a.test.:81\r\n{fields}\r\n")
}

/// Each case has the fields, a request, and a line that must be observed, or with `!` must not be.
async fn compare(context: &str, cases: &[(&str, String, &str)]) {
    let mut mesh = YamlMesh::start(OBJECTS).await;
    let ingress = mesh.start_ingress(Way::SameCluster, 8080).await;
    let envoy = start_envoy(&mesh, cases.iter().map(|(fields, ..)| yaml(fields))).await;
    let service = mesh.connect(Way::SameCluster, "bookinfo/site", PORT).await.peer_addr().unwrap();
    for (index, (fields, request, wanted)) in cases.iter().enumerate() {
        patch(&mut mesh, &format!("context: {context}"), extension(MANAGER, yaml(fields))).await;
        let mut places = vec![("Envoy", envoy.listener(index)), ("the ingress", ingress.port(8080))];
        places.extend((context == "ANY").then_some(("sidecars", service)));
        for (place, to) in places {
            let holds = |lines: &[String]| {
                lines.iter().any(|line| line == wanted.trim_start_matches('!')) != wanted.starts_with('!')
            };
            let mut lines = observe(to, request).await;
            // The request may have been the last on a connection between two proxies that had the previous options.
            if !holds(&lines) {
                lines = observe(to, request).await;
            }
            assert!(holds(&lines), "{fields} at {place}: {wanted}: {:.500}", lines.join("|"));
        }
    }
}

#[tokio::test]
async fn options_of_requests_work_as_in_envoy() {
    let large = |kib: usize| get(&format!("a: {}\r\n", "b".repeat(kib * 1024)));
    let many = |count: usize| get(&"a: b\r\n".repeat(count));
    let http10 = || "GET / HTTP/1.0\r\n\r\n".to_owned();
    let cases = [
        ("max_request_headers_kb: 8", large(6), "200"),
        ("max_request_headers_kb: 8", large(9), "431"),
        ("max_request_headers_kb: 256", large(200), "200"),
        ("common_http_protocol_options: {max_headers_count: 30}", many(30), "431"),
        ("common_http_protocol_options: {max_headers_count: 600}", many(500), "200"),
        ("common_http_protocol_options: {headers_with_underscores_action: REJECT_REQUEST}", get("a_b: c\r\n"), "400"),
        ("common_http_protocol_options: {headers_with_underscores_action: DROP_HEADER}", get("a_b: c\r\n"), "!a_b: c"),
        ("common_http_protocol_options: {max_requests_per_connection: 1}", get(""), "closes: true"),
        ("common_http_protocol_options: {max_requests_per_connection: 2}", get(""), "closes: false"),
        ("strip_trailing_host_dot: true", get(""), "host: a.test:81"),
        ("strip_any_host_port: true", get(""), "host: a.test."),
        ("http_protocol_options: {accept_http_10: false}", http10(), "426"),
        ("http_protocol_options: {accept_http_10: true, default_host_for_http_10: b.test}", http10(), "host: b.test"),
        ("http_protocol_options: {header_key_format: {proper_case_words: {}}}", get(""), "X-From-App: 1"),
        ("request_timeout: 0.05s", get("content-length: 5\r\n"), "408"),
    ];
    compare("ANY", &cases).await;
}

#[tokio::test]
async fn the_client_is_found_as_in_envoy() {
    let forwarded = || get("x-forwarded-for: 192.0.2.1,192.0.2.2\r\nx-forwarded-proto: https\r\nx-request-id: a\r\n");
    let cases = [
        ("use_remote_address: false", forwarded(), "x-client: 192.0.2.2"),
        ("use_remote_address: false", forwarded(), "x-forwarded-for: 192.0.2.1,192.0.2.2"),
        ("use_remote_address: false", forwarded(), "x-forwarded-proto: https"),
        ("use_remote_address: false", forwarded(), "x-request-id: a"),
        ("{use_remote_address: false, xff_num_trusted_hops: 1}", forwarded(), "x-client: 192.0.2.1"),
        ("{use_remote_address: true, skip_xff_append: true}", forwarded(), "x-forwarded-for: 192.0.2.1,192.0.2.2"),
        ("{use_remote_address: true, skip_xff_append: true}", forwarded(), "!x-client: 192.0.2.2"),
    ];
    compare("GATEWAY", &cases).await;
}

/// The preface of HTTP/2, with empty settings.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

/// Returns the size of the header table, the number of streams, their window, and the window of the connection.
async fn announced_limits(to: SocketAddr) -> [u32; 4] {
    const SETTINGS: u8 = 4;
    const WINDOW_UPDATE: u8 = 8;
    let number = |bytes: &[u8]| bytes.iter().fold(0_u32, |sum, byte| sum * 256 + u32::from(*byte));
    let mut stream = send(to, PREFACE).await;
    let mut settings = BTreeMap::<u32, u32>::new();
    loop {
        let mut header = [0; 9];
        stream.read_exact(&mut header).await.unwrap();
        let mut payload = vec![0; number(&header[..3]) as usize];
        stream.read_exact(&mut payload).await.unwrap();
        match header[3] {
            SETTINGS => settings.extend(payload.chunks(6).map(|one| (number(&one[..2]), number(&one[2..])))),
            WINDOW_UPDATE => return [settings[&1], settings[&3], settings[&4], 65_535 + number(&payload)],
            _ => {}
        }
    }
}

#[tokio::test]
async fn limits_of_http2_are_announced_as_in_envoy() {
    let fields = json!({ "http2_protocol_options": {
        "hpack_table_size": 1024,
        "max_concurrent_streams": 7,
        "initial_stream_window_size": 70_000,
        "initial_connection_window_size": 900_000,
    } });
    let mut mesh = YamlMesh::start(OBJECTS).await;
    let ingress = mesh.start_ingress(Way::SameCluster, 8080).await;
    let envoy = start_envoy(&mesh, [fields.clone()]).await;
    patch(&mut mesh, "context: GATEWAY", extension(MANAGER, fields)).await;
    for to in [envoy.listener(0), ingress.port(8080)] {
        assert_eq!(timeout(TIMEOUT, announced_limits(to)).await.unwrap(), [1024, 7, 70_000, 900_000]);
    }
}

#[tokio::test]
async fn silent_and_old_connections_end_as_in_envoy() {
    let request = get("");
    let cases: [(&str, &[u8]); 3] = [
        ("http2_protocol_options: {connection_keepalive: {interval: 0.05s, timeout: 0.05s}}", PREFACE),
        ("request_headers_timeout: 0.05s", b"GET / HTTP/1.1\r\n"),
        ("common_http_protocol_options: {max_connection_duration: 0.2s}", request.as_bytes()),
    ];
    let mut mesh = YamlMesh::start(OBJECTS).await;
    let ingress = mesh.start_ingress(Way::SameCluster, 8080).await;
    let without_delays = yaml("{drain_timeout: 0.01s, delayed_close_timeout: 0s}");
    let envoy = start_envoy(&mesh, cases.map(|(fields, _)| merge(yaml(fields), without_delays.clone()))).await;
    for (index, (fields, bytes)) in cases.into_iter().enumerate() {
        patch(&mut mesh, "context: GATEWAY", extension(MANAGER, yaml(fields))).await;
        for to in [envoy.listener(index), ingress.port(8080)] {
            let mut stream = send(to, bytes).await;
            let mut received = vec![];
            // The end may be a reset.
            assert!(timeout(TIMEOUT, stream.read_to_end(&mut received)).await.is_ok(), "{fields} at {to}");
            let is_head_late = fields.starts_with("request_headers_timeout");
            assert_eq!(received.starts_with(b"HTTP/1.1 408"), is_head_late, "{fields} at {to}");
        }
    }
}

const LOG_FILTER: &str = "
or_filter:
  filters:
  - status_code_filter: {comparison: {op: GE, value: {default_value: 400, runtime_key: a}}}
  - response_flag_filter: {flags: [UH, UF]}
  - and_filter:
      filters:
      - duration_filter: {comparison: {op: LE, value: {default_value: 600000, runtime_key: b}}}
      - header_filter: {header: {name: ':path', string_match: {suffix: .html}}}
";

fn access_log(path: &Path) -> Value {
    let format = json!({ "text_format_source": { "inline_string": "%REQ(:PATH)% %RESPONSE_CODE%\n" } });
    let log = extension("access_loggers.file.v3.FileAccessLog", json!({ "path": path, "log_format": format }));
    json!({ "access_log": [merge(log, json!({ "filter": yaml(LOG_FILTER) }))] })
}

async fn assert_logs(to: SocketAddr, file: &Path) {
    for path in ["/quiet", "/missing", "/a.html"] {
        observe(to, &format!("GET {path} HTTP/1.1\r\nhost: a.test\r\n\r\n")).await;
    }
    eventually("the log has the selected requests", || async {
        let text = std::fs::read_to_string(file).unwrap_or_default();
        let mut lines: Vec<_> = text.lines().collect();
        lines.sort_unstable();
        if lines == ["/a.html 200", "/missing 404"] { Ok(()) } else { Err(format!("{}: {text}", file.display())) }
    })
    .await;
}

#[tokio::test]
async fn an_access_log_has_the_lines_that_it_has_in_envoy() {
    let directory = tempfile::tempdir().unwrap();
    let mut mesh = YamlMesh::start(OBJECTS).await;
    let ingress = mesh.start_ingress(Way::SameCluster, 8080).await;
    let of_envoy = directory.path().join("envoy");
    let envoy = start_envoy(&mesh, [access_log(&of_envoy)]).await;
    assert_logs(envoy.listener(0), &of_envoy).await;
    for (context, port) in [("GATEWAY", 8080), ("SIDECAR_INBOUND", PORT)] {
        let file = directory.path().join(context);
        let matching = |port: u16| format!("{{context: {context}, listener: {{portNumber: {port}}}}}");
        // The log of another port must not get this request.
        patch(&mut mesh, &matching(1), extension(MANAGER, access_log(&file))).await;
        observe(ingress.port(8080), "GET /b.html HTTP/1.1\r\nhost: a.test\r\n\r\n").await;
        patch(&mut mesh, &matching(port), extension(MANAGER, access_log(&file))).await;
        assert_logs(ingress.port(8080), &file).await;
    }
}

#[tokio::test]
async fn a_request_that_times_out_is_logged_with_its_status_as_in_envoy() {
    let directory = tempfile::tempdir().unwrap();
    let fields = |name: &str| merge(access_log(&directory.path().join(name)), yaml("request_timeout: 0.3s"));
    let mut mesh = YamlMesh::start(OBJECTS).await;
    let ingress = mesh.start_ingress(Way::SameCluster, 8080).await;
    let envoy = start_envoy(&mesh, [fields("envoy")]).await;
    patch(&mut mesh, "context: GATEWAY", extension(MANAGER, fields("ingress"))).await;
    for (name, to) in [("envoy", envoy.listener(0)), ("ingress", ingress.port(8080))] {
        observe(to, &get("content-length: 5\r\n")).await;
        eventually("the log has the request", || async {
            let text = std::fs::read_to_string(directory.path().join(name)).unwrap_or_default();
            if text == "/ 408\n" { Ok(()) } else { Err(format!("{name}: {text}")) }
        })
        .await;
    }
}
