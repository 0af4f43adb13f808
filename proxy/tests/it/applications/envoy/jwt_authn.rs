//! The filter `jwt_authn`, and an authorizer that waits for metadata, decide as they do in Envoy.

use axum::{Router, routing::get};
use http::{HeaderMap, StatusCode, Uri};
use serde_json::{Value, json};

use super::{
    inserted::{Proxies, SITE, script},
    process::{extension, merge, yaml},
};
use crate::applications::jwt::Signer;

const SETTINGS: &str = "
providers:
  a:
    issuer: a
    audiences: [shop]
    remote_jwks: {http_uri: {uri: 'http://site/keys', cluster: 'SITE', timeout: 30s}}
    claim_to_headers: [{header_name: x-user, claim_name: sub}]
    payload_in_metadata: user
  b:
    issuer: b
    local_jwks: {inline_string: 'KEYS'}
    from_headers: [{name: x-device}]
    forward: true
    forward_payload_header: x-payload
    pad_forward_payload_header: true
    clock_skew_seconds: 4000000000
requirement_map: {bank: {provider_and_audiences: {provider_name: a, audiences: [bank]}}}
rules:
- {match: {prefix: /open}}
- {match: {path_separated_prefix: /bank, case_sensitive: false}, requirement_name: bank}
- {match: {path: /any}, requires: {requires_any: {requirements: [{provider_name: a}, {provider_name: b}]}}}
- {match: {path: /all}, requires: {requires_all: {requirements: [{provider_name: a}, {provider_name: b}]}}}
- {match: {path: /maybe}, requires: {requires_any: {requirements: [{provider_name: a}, {allow_missing: {}}]}}}
- {match: {path: /missing}, requires: {allow_missing: {}}}
- {match: {prefix: /, query_parameters: [{name: try}]}, requires: {allow_missing_or_failed: {}}}
- {match: {prefix: /}, requires: {provider_name: a}}
";
const PREFLIGHT: [(&str, &str); 2] = [("origin", "http://a.test"), ("access-control-request-method", "GET")];

fn application() -> Router {
    let describe = |uri: Uri, headers: HeaderMap| async move {
        format!("{uri} {:?}", ["authorization", "x-device", "x-user", "x-payload"].map(|name| headers.get(name)))
    };
    Router::new()
        .route("/keys", get(|| async { Signer(1).jwks() }))
        .route("/check/{*rest}", get(|| async { StatusCode::PAYMENT_REQUIRED }))
        .fallback(describe)
}

fn filter(more: Value) -> Value {
    let settings = yaml(&SETTINGS.replace("SITE", SITE).replace("KEYS", &Signer(2).jwks()));
    extension("filters.http.jwt_authn.v3.JwtAuthentication", merge(settings, more))
}

fn bearer(changes: Value) -> String {
    format!("Bearer {}", Signer(1).token(&merge(json!({ "iss": "a", "aud": "shop", "sub": "ada" }), changes)))
}

#[tokio::test]
async fn each_kind_of_requirement_treats_each_kind_of_token_as_envoy_does() {
    let proxies = Proxies::start(&[filter(json!({}))], application()).await;
    let users = [json!({}), json!({ "aud": "bank" }), json!({ "exp": 1 }), json!({ "iss": "c" })].map(bearer);
    let device = Signer(2).token(&json!({ "iss": "b", "exp": 1 }));
    for target in ["/", "/open", "/Bank/a", "/banker", "/any", "/all", "/maybe", "/missing", "/?try"] {
        proxies.compare("GET", target, &[("x-user", "root"), ("x-payload", "e30")], b"").await;
        proxies.compare("GET", target, &[("x-device", &device)], b"").await;
        proxies.compare("GET", target, &[("x-device", &device), ("authorization", &users[0])], b"").await;
        for user in &users {
            proxies.compare("GET", target, &[("authorization", user)], b"").await;
        }
    }
    let in_query = format!("/?a=1&access_token={}", users[0].trim_start_matches("Bearer "));
    assert!(proxies.compare("GET", &in_query, &[], b"").await.body.contains("ada"));
    assert_eq!(proxies.compare("OPTIONS", "/", &PREFLIGHT, b"").await.status, 401);
    for client in &proxies.ours {
        for ambiguous in ["/open/..%2Fadmin", "/admin/..%2Fopen", "/open/..;/admin"] {
            assert_eq!(client.get(ambiguous, &[]).await.status, 401, "{ambiguous}");
        }
    }
}

#[tokio::test]
async fn preflight_requests_may_pass_and_denials_may_hide_their_reason() {
    let settings = json!({ "bypass_cors_preflight": true, "strip_failure_response": true });
    let proxies = Proxies::start(&[filter(settings)], application()).await;
    assert_eq!(proxies.compare("OPTIONS", "/", &PREFLIGHT, b"").await.status, 200);
    assert_eq!(proxies.compare("GET", "/", &[], b"").await.body, "");
}

#[tokio::test]
async fn the_metadata_of_scripts_and_tokens_turns_authorizers_on() {
    let authorizer = |condition: &str| {
        let server = json!({ "uri": "http://site", "cluster": SITE, "timeout": "30s" });
        let service = json!({ "server_uri": server, "path_prefix": "/check" });
        let settings = json!({ "http_service": service, "filter_enabled_metadata": yaml(condition) });
        extension("filters.http.ext_authz.v3.ExtAuthz", settings)
    };
    let flag = "function envoy_on_request(handle)
        handle:streamInfo():dynamicMetadata():set('flags', 'free', handle:headers():get(':path') ~= '/paid')
    end";
    let of_token = |claim: &str, value: &str| {
        let path = format!("[{{key: user}}, {{key: {claim}}}]");
        authorizer(&format!("{{filter: envoy.filters.http.jwt_authn, path: {path}, value: {{{value}}}}}"))
    };
    let filters = [
        script(flag),
        authorizer("{filter: flags, path: [{key: free}], value: {bool_match: true}, invert: true}"),
        filter(json!({})),
        of_token("groups", "list_match: {one_of: {string_match: {prefix: guest}}}"),
        of_token("age", "double_match: {range: {end: 18}}"),
        of_token("debt", "present_match: true"),
    ];
    let proxies = Proxies::start(&filters, application()).await;
    assert_eq!(proxies.compare("GET", "/paid", &[], b"").await.status, 402);
    assert_eq!(proxies.compare("GET", "/free", &[], b"").await.status, 401);
    for (claims, status) in [
        (json!({ "groups": ["staff"], "age": 18 }), 200),
        (json!({ "groups": ["staff", "guests"] }), 402),
        (json!({ "age": 17 }), 402),
        (json!({ "debt": 1 }), 402),
    ] {
        assert_eq!(proxies.compare("GET", "/free", &[("authorization", &bearer(claims))], b"").await.status, status);
    }
}
