//! Security policies hold at the destination: for every protocol, in one cluster and across two, and on open connections.

mod edge;
mod entries;
mod open_calls;
mod protocols;
mod waypoints;

use std::path::Path;

use isthmus_mesh::ports::INBOUND;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::TcpStream,
};

use crate::support::{
    Sidecar, TIMEOUT,
    echo::{Client, Reply, Speaks},
    eventually, metric,
    ways::Way,
    yaml::{TCP_PORT, YamlMesh, mesh_config, security_object},
};

const WAYS: [Way; 2] = [Way::SameCluster, Way::OtherCluster];
const DENY_ADMIN: &str = "action: DENY, rules: [{to: [{operation: {paths: [/admin]}}]}]";
const ALLOW_PUBLIC: &str = "rules: [{to: [{operation: {paths: [/public]}}]}]";
const FROM_CURL: &str = "rules: [{from: [{source: {principals: [cluster.local/ns/bookinfo/sa/curl]}}]}]";
const DENY_WEST: &str = "action: DENY, rules: [{when: [{key: source.cluster, values: [west]}]}]";
const XFCC: &str = "x-forwarded-client-cert";

fn policy(spec: &str) -> String {
    security_object("AuthorizationPolicy", "test", spec)
}

fn ratings(mesh: &YamlMesh) -> &Sidecar {
    &mesh.servers[2]
}

/// Returns true if the application has answered, and false for Envoy's denial.
#[track_caller]
fn is_allowed(client: &Client, reply: &Reply) -> bool {
    if reply.headers.contains_key("x-served-by") {
        return true;
    }
    if client.speaks == Speaks::Grpc {
        assert_eq!(["grpc-status", "grpc-message"].map(|name| reply.header(name)), ["7", "RBAC: access denied"]);
    } else {
        assert_eq!((reply.status, &*reply.body), (403, "RBAC: access denied"));
    }
    false
}

/// Reads up to and including `end`. `None`: the connection has ended before.
async fn read_until(stream: &mut (impl AsyncRead + Unpin), end: &str) -> Option<String> {
    let mut bytes = vec![];
    while !bytes.ends_with(end.as_bytes()) {
        bytes.push(tokio::time::timeout(TIMEOUT, stream.read_u8()).await.expect("a byte or the end").ok()?);
    }
    Some(String::from_utf8_lossy(&bytes).into_owned())
}

/// Sends bytes, and returns the status of the response. `None`: the connection has ended without one.
async fn status_of(stream: &mut (impl AsyncRead + AsyncWrite + Unpin), bytes: &str) -> Option<u16> {
    stream.write_all(bytes.as_bytes()).await.ok()?;
    read_until(stream, "HTTP/1.1 ").await?;
    read_until(stream, "\r\n\r\n").await?[..3].parse().ok()
}

/// Returns a TCP connection that the application has greeted.
async fn open_tcp(mesh: &YamlMesh, way: Way, service: &str) -> Option<TcpStream> {
    let mut stream = mesh.connect(way, &format!("bookinfo/{service}"), TCP_PORT).await;
    read_until(&mut stream, "\n").await.map(|_| stream)
}

/// Returns `+` or `-` for HTTP/1.1, HTTP/2, gRPC and TCP, from the same cluster and from the other.
async fn decisions(mesh: &YamlMesh, service: &str, path: &str) -> String {
    let (mut marks, mark) = (String::new(), |is_allowed| if is_allowed { '+' } else { '-' });
    for (way, clients) in WAYS.into_iter().zip(mesh.clients(service).chunks(3)) {
        for client in clients {
            let claims = [("x-forwarded-for", "192.0.2.1"), ("x-envoy-external-address", "192.0.2.1")];
            let is_allowed = is_allowed(client, &client.get(path, &claims).await);
            assert_eq!(mesh.echo.take().len(), usize::from(is_allowed));
            marks.push(mark(is_allowed));
        }
        marks.extend([mark(open_tcp(mesh, way, service).await.is_some()), ' ']);
    }
    marks.trim_end().into()
}

async fn is_logged(log: &Path, line: &str) {
    eventually(line, || async {
        let text = std::fs::read_to_string(log).unwrap_or_default();
        if text.contains(line) { Ok(()) } else { Err(text) }
    })
    .await;
}

#[tokio::test]
async fn policies_decide_every_protocol_in_and_across_clusters() {
    let mut mesh = YamlMesh::start("").await;
    let from = |source: &str| format!("rules: [{{from: [{{source: {{{source}}}}}]}}]");
    let caller = mesh.callers[0].address;
    for (spec, path, expected) in [
        ("", "/", "---- ----"),
        ("selector: {matchLabels: {app: details}}", "/", "++++ ++++"),
        (FROM_CURL, "/", "++++ ++++"),
        (&from("principals: [west.mesh.test/ns/bookinfo/sa/curl]"), "/", "---- ++++"),
        (&from("namespaces: [other]"), "/", "---- ----"),
        (DENY_WEST, "/", "++++ ----"),
        // The gateway has such an address too.
        (&from("ipBlocks: [127.0.0.0/8]"), "/", "++++ ----"),
        (&from("remoteIpBlocks: [192.0.2.1]"), "/", "---- ----"),
        (&from(&format!("ipBlocks: [{caller}]")), "/", "++++ ----"),
        // The address of a caller in another cluster could be any, and a client that a request names counts against it.
        (&from("notIpBlocks: [192.0.2.9]"), "/", "++++ ----"),
        (&format!("action: DENY, {}", from("remoteIpBlocks: [192.0.2.1]")), "/", "---+ ----"),
        ("rules: [{to: [{operation: {ports: ['9000']}}]}]", "/", "---+ ---+"),
        (ALLOW_PUBLIC, "/public", "+++- +++-"),
        (DENY_ADMIN, "/public", "+++- +++-"),
        (DENY_ADMIN, "/public/../admin", "---- ----"),
        ("action: CUSTOM, provider: {name: missing}, rules: [{}]", "/", "---- ----"),
    ] {
        mesh.apply(&policy(spec)).await;
        assert_eq!(decisions(&mesh, "ratings", path).await, expected, "{spec} {path}");
    }
    mesh.apply(&policy(ALLOW_PUBLIC)).await;
    assert_eq!(mesh.clients("ratings")[0].get("/admin/../public", &[]).await.received().target, "/public");
    mesh.apply("").await;
    assert_eq!(mesh.clients("ratings")[0].get("/a/../b", &[]).await.received().target, "/a/../b");
}

#[tokio::test]
async fn sidecars_call_under_every_mode_and_disable_takes_the_identity_only_within_the_cluster() {
    let mut mesh = YamlMesh::start("").await;
    for (spec, expected) in [
        ("mtls: {mode: STRICT}", "++++ ++++"),
        ("selector: {matchLabels: {app: ratings}}, portLevelMtls: {9000: {mode: DISABLE}}", "+++- ++++"),
        ("mtls: {mode: DISABLE}", "---- ++++"),
    ] {
        mesh.apply(&(security_object("PeerAuthentication", "mode", spec) + &policy(FROM_CURL))).await;
        assert_eq!(decisions(&mesh, "ratings", "/").await, expected, "{spec}");
    }
    mesh.apply(&security_object("PeerAuthentication", "mode", "mtls: {mode: DISABLE}")).await;
    let (clients, forged) = (mesh.clients("ratings"), [(XFCC, "URI=forged")]);
    assert_eq!(clients[0].get("/", &forged).await.received().header(XFCC), "");
    assert!(clients[3].get("/", &forged).await.received().header(XFCC).ends_with("west.mesh.test/ns/bookinfo/sa/curl"));
    // Gateways reach only this port.
    let mut plaintext = TcpStream::connect(ratings(&mesh).port(INBOUND)).await.unwrap();
    assert_eq!(status_of(&mut plaintext, "GET / HTTP/1.1\r\nHost: a\r\n\r\n").await, None);
}

#[tokio::test]
async fn a_denial_is_neither_retried_nor_a_failure_of_the_endpoint() {
    const ROUNDS: u64 = 4;
    let mesh = YamlMesh::start(&policy("")).await;
    for _ in 0..ROUNDS {
        assert_eq!(decisions(&mesh, "details", "/").await, "---- ----");
    }
    let metrics = mesh.servers[0].metrics().await + &mesh.servers[1].metrics().await;
    assert_eq!(metric(&metrics, "isthmus_proxy_authorization_total", "result=\"denied\""), 8 * ROUNDS);
    let report = eventually("the client's sidecar reports its calls", || async {
        let report = mesh.east.fake_control.load_report("bookinfo/details", "east");
        if report.requests >= 4 * ROUNDS { Ok(report) } else { Err(format!("{report:?}")) }
    });
    assert_eq!(report.await.errors, 0);
}

#[tokio::test]
async fn denials_dry_runs_and_audits_are_in_metrics_and_access_log() {
    let directory = tempfile::tempdir().unwrap();
    let log = directory.path().join("log");
    let shadow = |key| format!("%DYNAMIC_METADATA(envoy.filters.http.rbac:istio_dry_run_{key})% ");
    let shadows = ["deny_shadow_engine_result", "deny_shadow_effective_policy_id", "allow_shadow_engine_result"];
    let format = "%RESPONSE_CODE% %RESPONSE_CODE_DETAILS% %CONNECTION_TERMINATION_DETAILS% ".to_owned()
        + &shadows.map(shadow).concat()
        + "%DYNAMIC_METADATA(envoy.common:access_log_hint)%";
    let dry_run = |name, spec| {
        let annotated = "bookinfo, annotations: {istio.io/dry-run: 'true'}}";
        security_object("AuthorizationPolicy", name, spec).replace("bookinfo}", annotated)
    };
    let objects = [
        mesh_config(&format!("accessLogFile: {log:?}, accessLogFormat: '{format}'")),
        policy(DENY_WEST),
        dry_run("next", DENY_ADMIN),
        dry_run("nothing", ""),
        security_object("AuthorizationPolicy", "audit", "action: AUDIT, rules: [{}]"),
    ];
    let mesh = YamlMesh::start(&objects.concat()).await;
    assert_eq!(decisions(&mesh, "ratings", "/admin").await, "++++ ----");
    let denied = "rbac_access_denied_matched_policy[ns[bookinfo]-policy[test]-rule[0]]";
    is_logged(&log, "200 via_upstream - denied ns[bookinfo]-policy[next]-rule[0] denied true").await;
    is_logged(&log, &format!("403 {denied} - ")).await;
    is_logged(&log, &format!("0 - {denied} ")).await;
    let metrics = ratings(&mesh).metrics().await;
    for (labels, expected) in [
        (r#"action="DENY",dry_run="false",policy="bookinfo/test",result="denied""#, 4),
        (r#"action="ALLOW",dry_run="false",policy="none",result="allowed""#, 4),
        (r#"action="DENY",dry_run="true",policy="bookinfo/next",result="denied""#, 8),
        (r#"action="ALLOW",dry_run="true",policy="none",result="denied""#, 8),
        (r#"action="AUDIT",dry_run="false",policy="bookinfo/audit",result="matched""#, 8),
    ] {
        assert_eq!(metric(&metrics, "isthmus_proxy_authorization_total", labels), expected, "{labels}");
    }
    assert_eq!(metric(&metrics, "istio_requests_total", "response_code=\"403\""), 2);
}
