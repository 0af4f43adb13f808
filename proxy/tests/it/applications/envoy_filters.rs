//! Translated EnvoyFilters: local and global rate limits, changes of headers, and local replies.

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::{body::Incoming, server::conn::http2, service::service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::net::TcpListener;

use super::{
    rate_limits::statuses,
    routes::{assert_answer, routes},
};
use crate::support::yaml::YamlMesh;

const ROUTES: &str = "
  http:
  - {name: canary, match: [{headers: {x-canary: {}}, uri: {exact: /}}], route: [{V2}]}
  - {name: api, match: [{uri: {prefix: /api}}], route: [{V1}]}
  - {match: [{method: {exact: GET}}], route: [{V1}]}";

async fn start(app: &str, patches: &str) -> YamlMesh {
    let head = "---\napiVersion: networking.istio.io/v1alpha3\nkind: EnvoyFilter\nmetadata: {name: a, namespace: isthmus-system}";
    let spec = format!("\nspec:\n  workloadSelector: {{labels: {{app: {app}}}}}\n  configPatches:{patches}");
    let mesh = YamlMesh::start(&[&routes(ROUTES), head, &spec].concat()).await;
    assert_eq!(mesh.compiled[0].findings, []);
    mesh
}

const LOCAL: &str = "
  - applyTo: HTTP_FILTER
    match: {context: SIDECAR_INBOUND}
    patch: {operation: INSERT_BEFORE, value: {name: limit, typed_config: {'@type': v3.LocalRateLimit, stat_prefix: a}}}
  - applyTo: HTTP_ROUTE
    match: {routeConfiguration: {vhost: {name: 'inbound|http|9080', route: {action: ANY}}}}
    patch:
      operation: MERGE
      value:
        route: {rate_limits: [{actions: [{request_headers: {header_name: ':path', descriptor_key: path}}]}]}
        typed_per_filter_config:
          limit:
            '@type': type.googleapis.com/udpa.type.v1.TypedStruct
            type_url: v3.LocalRateLimit
            value:
              token_bucket: {max_tokens: 3, fill_interval: 3600s}
              descriptors: [{entries: [{key: path, value: /rare}], token_bucket: {max_tokens: 1, fill_interval: 3600s}}]
              filter_enabled: {runtime_key: a, default_value: {numerator: 100, denominator: HUNDRED}}
              filter_enforced: {default_value: {numerator: 100}}
              response_headers_to_add: [{append: false, header: {key: x-limited, value: 'true'}}]";

#[tokio::test]
async fn a_local_limit_takes_its_buckets_from_the_route() {
    let mesh = start("details", LOCAL).await;
    let clients = mesh.clients("details");
    assert_eq!(statuses(&clients[0], &["/rare", "/rare", "/a", "/api", "/b"]).await, [200, 429, 200, 200, 429]);
    for client in &clients {
        let reply = client.get("/", &[]).await;
        assert_answer(client, &reply, (429, "14"), "local_rate_limited");
        assert_eq!(reply.header("x-limited"), "true");
    }
}

const GLOBAL: &str = "
  - applyTo: HTTP_FILTER
    patch:
      operation: INSERT_BEFORE
      value:
        name: envoy.filters.http.ratelimit
        typed_config:
          '@type': v3.RateLimit
          domain: d
          failure_mode_deny: true
          timeout: 30s
          enable_x_ratelimit_headers: DRAFT_VERSION_03
          rate_limit_service: {grpc_service: {envoy_grpc: {cluster_name: 'outbound|PORT||127.0.0.1'}}}
  - applyTo: VIRTUAL_HOST
    match: {routeConfiguration: {vhost: {name: 'details.bookinfo.svc.cluster.local:9080'}}}
    patch: {operation: MERGE, value: {rate_limits: [{actions: [{request_headers: {header_name: ':path', descriptor_key: k}}]}]}}
  - applyTo: HTTP_ROUTE
    match: {routeConfiguration: {vhost: {route: {name: api}}}}
    patch:
      operation: MERGE
      value:
        route:
          rate_limits:
          - actions:
            - header_value_match:
                descriptor_key: k
                descriptor_value: /n
                headers: [{name: ':path', safe_regex_match: {regex: '/api/[1-9]'}}]";

/// Allows the descriptor `k=/y` with 4 of 5 requests left, refuses `k=/n`, and fails for anything else.
async fn decide(request: http::Request<Incoming>) -> hyper::Result<http::Response<Full<Bytes>>> {
    assert_eq!(request.uri().path(), "/envoy.service.ratelimit.v3.RateLimitService/ShouldRateLimit");
    let question = request.into_body().collect().await?.to_bytes();
    let (status, answer): (_, &[u8]) = match question.strip_prefix(b"\0\0\0\0\x0e\n\x01d\x12\x09\n\x07\n\x01k\x12\x02")
    {
        Some(b"/y") => (0, b"\0\0\0\0\x0c\x08\x01\x12\x08\x08\x01\x12\x02\x08\x05\x18\x04"),
        Some(b"/n") => (0, b"\0\0\0\0\x02\x08\x02"),
        _ => (13, b""),
    };
    Ok(http::Response::builder().header("grpc-status", status).body(answer.into()).unwrap())
}

#[tokio::test]
async fn a_global_limit_asks_the_rate_limit_service() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mesh = start("curl", &GLOBAL.replace("PORT", &listener.local_addr().unwrap().port().to_string())).await;
    tokio::spawn(async move {
        while let Ok((tcp, _)) = listener.accept().await {
            tokio::spawn(
                http2::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(tcp), service_fn(decide)),
            );
        }
    });
    let client = &mesh.clients("details")[0];
    assert_eq!(statuses(client, &["/y", "/n", "/broken", "/api/1", "/api/0"]).await, [200, 429, 500, 429, 200]);
    let reply = client.get("/y", &[]).await;
    assert_eq!(["x-ratelimit-limit", "x-ratelimit-remaining"].map(|name| reply.header(name)), ["5", "4"]);
    assert_eq!(statuses(&mesh.clients("ratings")[0], &["/n"]).await, [200]);
}

const HEADERS_AND_REPLIES: &str = "
  - applyTo: HTTP_FILTER
    patch:
      operation: INSERT_FIRST
      value:
        name: lua
        typed_config:
          '@type': v3.Lua
          inlineCode: function envoy_on_request(r) r:headers():add('x-canary', '5%') end
  - applyTo: ROUTE_CONFIGURATION
    patch:
      operation: MERGE
      value: {response_headers_to_add: [{header: {key: X-Served-By, value: proxy}, append_action: ADD_IF_ABSENT}]}
  - applyTo: HTTP_ROUTE
    patch:
      operation: INSERT_FIRST
      value: {match: {prefix: /admin}, direct_response: {status: 403, body: {inline_string: private}}}
  - applyTo: NETWORK_FILTER
    patch:
      operation: MERGE
      value:
        typed_config:
          '@type': v3.HttpConnectionManager
          local_reply_config:
            mappers:
            - filter: {status_code_filter: {comparison: {op: EQ, value: {default_value: 404, runtime_key: a}}}}
              status_code: 410
              body: {inline_string: gone}
              body_format_override: {json_format: {code: '%RESPONSE_CODE%', text: '%LOCAL_REPLY_BODY%'}}";

#[tokio::test]
async fn headers_and_local_replies_are_changed() {
    let mesh = start("curl", HEADERS_AND_REPLIES).await;
    for client in mesh.clients("details") {
        let reply = client.get("/", &[("x-status", "404")]).await;
        assert_eq!([reply.received().header("x-canary"), reply.header("x-served-by")], ["5%", "details-v2"]);
        let reply = client.get("/admin/users", &[]).await;
        assert_answer(&client, &reply, (403, "7"), "private");
        assert_eq!(reply.header("x-served-by"), "proxy");
    }
    let reply = mesh.clients("details")[0].send("PUT", "/nowhere", &[], "").await;
    assert_eq!((reply.status, &*reply.body), (410, r#"{"code":410,"text":"gone"}"#));
}
