//! Translates a provider of `jwt_authn` into a rule like those of a RequestAuthentication, with the same checks.

use std::time::Duration;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use isthmus_mesh::jwt::{ClaimHeader, JwtRule, Url, parse_key_set};

use super::{
    clusters::Clusters,
    node::{Node, Translated},
};
use crate::resource::istio::request_authentication::{JwtHeader, JwtRuleSpec};

/// The time within which a proxy fetches keys again.
const REFRESH_INTERVAL: Duration = Duration::from_secs(300);
/// The key of the metadata in which Istio's policies look for claims.
const KEY_OF_POLICIES: &str = "payload";

pub(super) fn translate(provider: &Node<'_>, clusters: &Clusters<'_>) -> Translated<JwtRule> {
    // Verified tokens are always cached, and the route is always chosen afterwards.
    provider.ignore(&["jwt_cache_config", "clear_route_cache"]);
    let local = provider.get("local_jwks");
    let remote = provider.get("remote_jwks");
    if local.is_absent() == remote.is_absent() {
        return provider.refuse("write either local_jwks or remote_jwks");
    }
    let spec = JwtRuleSpec {
        issuer: provider.get("issuer").text_or("")?,
        audiences: provider.get("audiences").each(Node::text)?,
        jwks: local.optional(local_keys)?.unwrap_or_default(),
        jwks_uri: remote.optional(|remote| url_of_keys(remote, clusters))?.unwrap_or_default(),
        timeout: remote.at("http_uri.timeout").optional(Node::duration)?,
        from_headers: provider.get("from_headers").each(token_header)?,
        from_params: provider.get("from_params").each(Node::text)?,
        from_cookies: provider.get("from_cookies").each(Node::text)?,
        forward_original_token: provider.get("forward").flag_or(false)?,
        output_payload_to_header: provider.get("forward_payload_header").text_or("")?,
        output_claim_to_headers: provider.get("claim_to_headers").each(claim_header)?,
        ..JwtRuleSpec::default()
    };
    if let Some((field, reason)) = spec.list_errors().into_iter().chain(spec.header_errors()).next() {
        return provider.get(name_in_envoy(field)).refuse(reason);
    }
    if let Some(cause) = spec.key_problem() {
        return remote.refuse(format!("{cause}; write local_jwks, or name a service"));
    }
    let payload_key = provider.get("payload_in_metadata");
    if payload_key.is(KEY_OF_POLICIES) {
        payload_key.note(
            "scripts see these claims, but AuthorizationPolicies and routes do not; if those need them, use a \
             RequestAuthentication",
        );
    }
    Ok(JwtRule {
        // To Envoy, 0 means the default.
        clock_skew: Some(provider.get("clock_skew_seconds").number_or(0)?).filter(|seconds| *seconds > 0),
        payload_key: payload_key.optional(Node::text)?.filter(|key| !key.is_empty()),
        pads_payload: provider.get("pad_forward_payload_header").flag_or(false)?,
        ..spec.rule()
    })
}

/// The other fields of a RequestAuthentication differ from Envoy's only by their camel case.
fn name_in_envoy(field: &str) -> &str {
    match field {
        "outputPayloadToHeader" => "forward_payload_header",
        "outputClaimToHeaders" => "claim_to_headers",
        _ => field,
    }
}

fn token_header(written: &Node<'_>) -> Translated<JwtHeader> {
    Ok(JwtHeader { name: written.get("name").text()?, prefix: written.get("value_prefix").text_or("")? })
}

fn claim_header(written: &Node<'_>) -> Translated<ClaimHeader> {
    Ok(ClaimHeader { header: written.get("header_name").text()?, claim: written.get("claim_name").text()? })
}

fn local_keys(source: &Node<'_>) -> Translated<String> {
    let outside = source.get("filename").or(source.get("environment_variable"));
    if !outside.is_absent() {
        return outside.refuse("the proxy reads no keys from there; write them into inline_string");
    }
    let encoded = source.get("inline_bytes");
    let json = if encoded.is_absent() {
        source.get("inline_string").text()?
    } else {
        let bytes = STANDARD.decode(encoded.text()?).or_else(|_| encoded.refuse("write Base64"))?;
        String::from_utf8_lossy(&bytes).into_owned()
    };
    parse_key_set(json.as_bytes()).or_else(|reason| source.refuse(reason))?;
    Ok(json)
}

/// As in Envoy, the cluster is the server, and the URI gives the path.
fn url_of_keys(remote: &Node<'_>, clusters: &Clusters<'_>) -> Translated<String> {
    // Keys are always fetched ahead of requests, and again after a failure.
    remote.ignore(&["async_fetch", "retry_policy"]);
    let lifetime = remote.get("cache_duration");
    if lifetime.optional(Node::duration)?.is_some_and(|lifetime| lifetime < REFRESH_INTERVAL) {
        lifetime.note("keys are fetched every 5 minutes, and when a token names an unknown key; write 300s");
    }
    let written = remote.at("http_uri.uri");
    let url = written.text()?.parse::<Url>().or_else(|reason| written.refuse(reason))?;
    let server = clusters.key_server(&remote.at("http_uri.cluster"), &url)?;
    let is_short_name = server.host.starts_with(&format!("{}.", url.host));
    if server.host != url.host && !is_short_name {
        written.note(format!("the request for the keys has the cluster's host, {}; write that here", server.host));
    }
    Ok(format!("{}://{}{}", if server.has_tls { "https" } else { "http" }, server.authority, url.target))
}
