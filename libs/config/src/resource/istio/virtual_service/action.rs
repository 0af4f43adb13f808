//! The actions of a VirtualService.

use std::{collections::BTreeMap, time::Duration};

use base64::{Engine, engine::general_purpose::STANDARD};
use isthmus_mesh::re2::Pattern;
use serde::Deserialize;

use super::{Destination, StringMatch, at_least_1ms};

/// The statuses of gRPC in the order of their numbers.
const GRPC_STATUSES: &str = "OK CANCELLED UNKNOWN INVALID_ARGUMENT DEADLINE_EXCEEDED NOT_FOUND ALREADY_EXISTS \
    PERMISSION_DENIED RESOURCE_EXHAUSTED FAILED_PRECONDITION ABORTED OUT_OF_RANGE UNIMPLEMENTED INTERNAL UNAVAILABLE \
    DATA_LOSS UNAUTHENTICATED";

/// Returns the number of a gRPC status such as `UNAVAILABLE`.
#[must_use]
pub fn grpc_status(name: &str) -> Option<u8> {
    GRPC_STATUSES.split(' ').zip(0..).find_map(|(status, number)| status.eq_ignore_ascii_case(name).then_some(number))
}

/// A redirect.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct HttpRedirect {
    /// Replaces the whole path.
    pub uri: Option<String>,
    /// Replaces the matched prefix of the path.
    pub prefix_rewrite: Option<String>,
    /// Replaces the authority.
    pub authority: Option<String>,
    /// Replaces the port.
    pub port: Option<u16>,
    /// Where the port comes from, instead of `port`.
    pub derive_port: Option<DerivePort>,
    /// Replaces the scheme.
    pub scheme: Option<String>,
    /// The status; by default 301.
    pub redirect_code: Option<u16>,
}

/// Where a redirect's port comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum DerivePort {
    /// 80 for HTTP, 443 for HTTPS.
    FromProtocolDefault,
    /// The port that the client connected to.
    FromRequestPort,
}

/// A fixed response.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct DirectResponse {
    /// Its status.
    pub status: u16,
    /// Its body.
    pub body: HttpBody,
}

/// A body: one of the fields, or none.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct HttpBody {
    /// Text.
    pub string: Option<String>,
    /// Base64.
    pub bytes: Option<String>,
}

impl HttpBody {
    /// Returns the bytes. `None` if they are not base64.
    #[must_use]
    pub fn decode(&self) -> Option<Vec<u8>> {
        match &self.bytes {
            Some(encoded) => STANDARD.decode(encoded.split_whitespace().collect::<String>()).ok(),
            None => Some(self.string.clone().unwrap_or_default().into_bytes()),
        }
    }
}

/// Changes of path and authority.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct HttpRewrite {
    /// Replaces the matched prefix, or else the whole path.
    pub uri: Option<String>,
    /// Replaces matches in the path.
    pub uri_regex_rewrite: Option<RegexRewrite>,
    /// Replaces the authority.
    pub authority: Option<String>,
}

/// A replacement by a regular expression.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct RegexRewrite {
    /// The expression.
    #[serde(rename = "match")]
    pub pattern: Option<Pattern>,
    /// The replacement, with `\1` for the first group.
    pub rewrite: String,
}

/// Fault injection.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Fault {
    /// Delays requests.
    pub delay: Option<FaultDelay>,
    /// Fails requests.
    pub abort: Option<FaultAbort>,
}

/// An injected delay.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct FaultDelay {
    /// Its length.
    #[serde(deserialize_with = "at_least_1ms")]
    pub fixed_delay: Option<Duration>,
    /// The requests that are delayed; by default none.
    pub percentage: Option<Percent>,
    /// The deprecated form of `percentage`.
    pub percent: Option<u32>,
    /// In Istio's schema, but never implemented there. It is refused.
    pub exponential_delay: Option<String>,
}

/// An injected failure.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct FaultAbort {
    /// The HTTP status.
    pub http_status: Option<u16>,
    /// The name of a gRPC status, instead.
    pub grpc_status: Option<String>,
    /// In Istio's schema, but never implemented there. It is refused.
    pub http2_error: Option<String>,
    /// The requests that fail; by default none.
    pub percentage: Option<Percent>,
}

/// A share of the requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Percent {
    /// 0 to 100.
    pub value: f64,
}

/// A destination for copies of requests.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct HttpMirror {
    /// The destination.
    pub destination: Destination,
    /// The requests that it gets; by default all.
    pub percentage: Option<Percent>,
}

/// Cross-origin resource sharing.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct CorsPolicy {
    /// The allowed origins.
    pub allow_origins: Vec<StringMatch>,
    /// The deprecated form of `allowOrigins`, with exact origins.
    pub allow_origin: Vec<String>,
    /// The allowed methods.
    pub allow_methods: Vec<String>,
    /// The allowed headers.
    pub allow_headers: Vec<String>,
    /// The response headers that scripts may read.
    pub expose_headers: Vec<String>,
    /// How long browsers may keep the answer to a preflight.
    #[serde(deserialize_with = "isthmus_mesh::duration::optional")]
    pub max_age: Option<Duration>,
    /// If true, requests may have credentials.
    pub allow_credentials: bool,
    /// What happens to preflights of other origins.
    pub unmatched_preflights: Option<UnmatchedPreflights>,
}

/// What happens to preflights of origins that are not allowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum UnmatchedPreflights {
    /// As `FORWARD`.
    Unspecified,
    /// The destination gets them.
    Forward,
    /// The proxy answers them, without CORS headers.
    Ignore,
}

/// Changes of headers.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Headers {
    /// For the request.
    pub request: HeaderOperations,
    /// For the response.
    pub response: HeaderOperations,
}

/// Changes of the headers of one message.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct HeaderOperations {
    /// Headers that are overwritten.
    pub set: BTreeMap<String, String>,
    /// Headers that get another value.
    pub add: BTreeMap<String, String>,
    /// Headers that are removed.
    pub remove: Vec<String>,
}
