//! Converts the actions and retries of a VirtualService's rule, which was validated when it was parsed.

use std::collections::BTreeMap;

use isthmus_mesh::model::{
    Abort, AbortStatus, Actions, Cors, Delay, DirectResponse, HeaderChanges, HeaderOperations, Mirror, PathRewrite,
    Redirect, RedirectPort, Retries, RetryOn, StringMatch,
};

use super::matching;
use crate::resource::istio::{self, DerivePort, Percent, UnmatchedPreflights};

pub(super) fn convert(rule: &istio::HttpRoute, mirrors: Vec<Mirror>) -> Actions {
    let (fault, rewrite) = (rule.fault.as_ref(), rule.rewrite.as_ref());
    let response = |response: &istio::DirectResponse| DirectResponse {
        status: response.status,
        body: response.body.decode().unwrap_or_default(),
    };
    Actions {
        delay: fault.and_then(|fault| delay(fault.delay.as_ref()?)),
        abort: fault.and_then(|fault| abort(fault.abort.as_ref()?)),
        cors: rule.cors_policy.as_ref().map(cors),
        redirect: rule.redirect.as_ref().map(redirect),
        direct_response: rule.direct_response.as_ref().map(response),
        headers: rule.headers.as_ref().map(headers).unwrap_or_default(),
        rewrite_path: rewrite.and_then(rewrite_path),
        rewrite_authority: rewrite.and_then(|rewrite| non_empty(&rewrite.authority)),
        mirrors,
    }
}

/// In protobuf, an empty text is the same as none.
fn non_empty(text: &Option<String>) -> Option<String> {
    text.as_deref().filter(|text| !text.is_empty()).map(|text| text.trim().to_owned())
}

/// `uri: " "` is a common way to remove a prefix, so spaces at the ends do not count.
fn path(text: &Option<String>) -> Option<String> {
    non_empty(text).map(|text| percent_encoded(&text))
}

/// Encodes the bytes that a request line cannot have (RFC 3986, 2.1).
fn percent_encoded(text: &str) -> String {
    let encode = |byte: u8| if byte.is_ascii_graphic() { char::from(byte).to_string() } else { format!("%{byte:02X}") };
    text.bytes().map(encode).collect()
}

pub(super) fn percent(percentage: Option<Percent>, deprecated: Option<u32>) -> Option<f64> {
    percentage.map(|percentage| percentage.value).or(deprecated.map(f64::from))
}

fn delay(delay: &istio::FaultDelay) -> Option<Delay> {
    Some(Delay { duration: delay.fixed_delay?, percent: percent(delay.percentage, delay.percent)? })
}

fn abort(abort: &istio::FaultAbort) -> Option<Abort> {
    let grpc = abort.grpc_status.as_deref().and_then(istio::grpc_status).map(AbortStatus::Grpc);
    Some(Abort { status: abort.http_status.map(AbortStatus::Http).or(grpc)?, percent: abort.percentage?.value })
}

fn cors(policy: &istio::CorsPolicy) -> Cors {
    let deprecated = policy.allow_origin.iter().filter(|_| policy.allow_origins.is_empty()).cloned();
    let trimmed = |list: &[String]| list.iter().map(|text| text.trim().to_owned()).collect();
    Cors {
        allow_origins: policy
            .allow_origins
            .iter()
            .map(matching::text)
            .chain(deprecated.map(StringMatch::Exact))
            .collect(),
        allow_methods: trimmed(&policy.allow_methods),
        allow_headers: trimmed(&policy.allow_headers),
        expose_headers: trimmed(&policy.expose_headers),
        max_age: policy.max_age,
        allow_credentials: policy.allow_credentials,
        forward_unmatched: policy.unmatched_preflights != Some(UnmatchedPreflights::Ignore),
    }
}

fn redirect(redirect: &istio::HttpRedirect) -> Redirect {
    Redirect {
        status: redirect.redirect_code.filter(|code| *code != 0).unwrap_or(301),
        scheme: non_empty(&redirect.scheme).map(|scheme| scheme.to_ascii_lowercase()),
        authority: non_empty(&redirect.authority),
        port: match (redirect.port.filter(|port| *port != 0), redirect.derive_port) {
            (Some(port), _) => RedirectPort::Number(port),
            (_, Some(DerivePort::FromProtocolDefault)) => RedirectPort::Scheme,
            (_, Some(DerivePort::FromRequestPort)) => RedirectPort::Listener,
            (None, None) => RedirectPort::Authority,
        },
        path: path(&redirect.uri).map(PathRewrite::Whole).or(path(&redirect.prefix_rewrite).map(PathRewrite::Matched)),
    }
}

fn rewrite_path(rewrite: &istio::HttpRewrite) -> Option<PathRewrite> {
    match &rewrite.uri_regex_rewrite {
        Some(regex) => Some(PathRewrite::Regex {
            pattern: regex.pattern.clone()?,
            substitution: percent_encoded(regex.rewrite.trim()),
        }),
        None => path(&rewrite.uri).map(PathRewrite::Matched),
    }
}

pub(super) fn headers(headers: &istio::Headers) -> HeaderChanges {
    let name = |name: &String| name.to_ascii_lowercase().replace(":authority", "host");
    let values = |values: &BTreeMap<String, String>| {
        values.iter().map(|(key, value)| (name(key), value.trim().to_owned())).collect()
    };
    let [mut request, response] = [&headers.request, &headers.response].map(|operations| HeaderOperations {
        remove: operations.remove.iter().map(name).collect(),
        set: values(&operations.set),
        add: values(&operations.add),
    });
    // A request has one authority.
    request.set.extend(request.add.remove_entry("host"));
    HeaderChanges { request, response }
}

pub(super) fn retries(retries: &istio::HttpRetry) -> Retries {
    Retries {
        attempts: retries.attempts,
        per_try_timeout: retries.per_try_timeout,
        retry_on: retries.conditions().filter_map(retry_on).collect(),
        backoff: retries.backoff,
        remote_localities: retries.retry_remote_localities.unwrap_or(false),
        allow_previous_hosts: !retries.retry_ignore_previous_hosts.unwrap_or(true),
    }
}

fn retry_on(word: &str) -> Option<RetryOn> {
    Some(match word.to_ascii_lowercase().as_str() {
        "5xx" => RetryOn::ServerError,
        "gateway-error" => RetryOn::GatewayError,
        "reset" => RetryOn::Reset,
        "reset-before-request" => RetryOn::ResetBeforeRequest,
        // No upstream speaks HTTP/3, and failures to connect are retried anyway.
        "connect-failure" | "http3-post-connect-failure" => RetryOn::ConnectFailure,
        "retriable-4xx" => RetryOn::Status(409),
        "refused-stream" => RetryOn::RefusedStream,
        "retriable-status-codes" => RetryOn::RetriableStatusCodes,
        "retriable-headers" => RetryOn::RetriableHeaders,
        "envoy-ratelimited" => RetryOn::RateLimited,
        other => match other.parse() {
            Ok(status) => RetryOn::Status(status),
            Err(_) => RetryOn::Grpc(istio::grpc_status(&other.replace('-', "_"))?),
        },
    })
}
