//! What a route does with a request besides forwarding it.

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize};

use super::{Pattern, StringMatch, WeightedDestination};

/// The actions of a route, in the order in which they happen.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Actions {
    /// Delays requests.
    pub delay: Option<Delay>,
    /// Fails requests.
    pub abort: Option<Abort>,
    /// Answers preflights, and adds headers to responses.
    pub cors: Option<Cors>,
    /// Answers with a redirect.
    pub redirect: Option<Redirect>,
    /// Answers with a fixed response.
    pub direct_response: Option<DirectResponse>,
    /// Changes headers, also those of redirects and direct responses.
    pub headers: HeaderChanges,
    /// Changes the path.
    pub rewrite_path: Option<PathRewrite>,
    /// Replaces the authority.
    pub rewrite_authority: Option<String>,
    /// Sends copies, whose responses are dropped.
    pub mirrors: Vec<Mirror>,
}

/// An injected delay.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Delay {
    /// Its length.
    pub duration: Duration,
    /// The requests that it applies to, 0 to 100.
    pub percent: f64,
}

/// An injected failure.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Abort {
    /// The response.
    pub status: AbortStatus,
    /// The requests that it applies to, 0 to 100.
    pub percent: f64,
}

/// The status of an injected failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum AbortStatus {
    /// An HTTP status.
    Http(u16),
    /// A gRPC status.
    Grpc(u8),
}

/// Cross-origin resource sharing.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Cors {
    /// The allowed origins. One that matches the text `*` allows all, as in Envoy.
    pub allow_origins: Vec<StringMatch>,
    /// The allowed methods. `*` stands for the requested one.
    pub allow_methods: Vec<String>,
    /// The allowed headers. `*` stands for the requested ones.
    pub allow_headers: Vec<String>,
    /// The response headers that scripts may read.
    pub expose_headers: Vec<String>,
    /// How long browsers may keep the answer to a preflight.
    pub max_age: Option<Duration>,
    /// If true, requests may have credentials.
    pub allow_credentials: bool,
    /// If true, preflights of other origins are forwarded. Otherwise they get a 200 without CORS headers.
    pub forward_unmatched: bool,
}

/// A redirect. What it does not set is taken from the request.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Redirect {
    /// The status, 300 to 399.
    pub status: u16,
    /// The scheme.
    pub scheme: Option<String>,
    /// The host, with or without a port.
    pub authority: Option<String>,
    /// The port.
    pub port: RedirectPort,
    /// The path. The request's query stays, unless the new path has one.
    pub path: Option<PathRewrite>,
}

/// The port in a redirect's location. The default port of its scheme is left out.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum RedirectPort {
    /// The one in the authority, if any.
    #[default]
    Authority,
    /// The default port of the scheme.
    Scheme,
    /// The port that the client connected to.
    Listener,
    /// This port.
    Number(u16),
}

/// A fixed response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DirectResponse {
    /// Its status.
    pub status: u16,
    /// Its body.
    pub body: Vec<u8>,
}

/// A change of the path. The query stays.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum PathRewrite {
    /// Replaces the path.
    Whole(String),
    /// Replaces what `uri` matched: a prefix as text, a path prefix by segments, and otherwise the whole path. A condition
    /// without `uri` matches the prefix `/`.
    Matched(String),
    /// Replaces every match of an expression.
    Regex {
        /// The expression.
        pattern: Pattern,
        /// The replacement, in which `\0` to `\9` stand for groups.
        substitution: String,
    },
}

/// Changes of the headers of a request and its response.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HeaderChanges {
    /// For the request. Setting `host` replaces the authority.
    pub request: HeaderOperations,
    /// For the response.
    pub response: HeaderOperations,
}

/// Changes of headers, in this order. Names are in lower case. Values are formats as in Envoy: `%REQ(x)%` and other command
/// operators are replaced, and `%%` is a percent sign.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HeaderOperations {
    /// Headers that are removed.
    pub remove: Vec<String>,
    /// Headers that are overwritten.
    pub set: BTreeMap<String, String>,
    /// Headers that get another value.
    pub add: BTreeMap<String, String>,
}

/// A destination for copies of requests.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Mirror {
    /// The destination. Its weight has no meaning.
    pub destination: WeightedDestination,
    /// The requests that are copied, 0 to 100.
    pub percent: f64,
    /// If true, the host of the copy ends with `-shadow`.
    pub shadow_suffix: bool,
}
