//! The `extensionProviders` that policies with the action CUSTOM ask: servers of Envoy's external authorization protocol.

use std::{
    collections::BTreeMap,
    num::{NonZeroU16, NonZeroU32},
    time::Duration,
};

use serde::{Deserialize, Serialize};

/// Istio's default.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(600);
/// The largest `maxRequestBytes`. A proxy holds that much in memory for each request that is being checked.
const MAX_BODY_BYTES: u32 = 16 << 20;

/// An external authorizer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Authorizer {
    /// It gets a copy of the request, and allows it with status 200.
    Http(Box<HttpAuthorizer>),
    /// It implements `envoy.service.auth.v3.Authorization`.
    Grpc(GrpcAuthorizer),
}

/// Istio's `envoyExtAuthzGrpc`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct GrpcAuthorizer {
    /// Its host, or `namespace/host`.
    pub service: String,
    /// Its port.
    #[serde(deserialize_with = "number")]
    pub port: NonZeroU16,
    /// The limit for one check.
    #[serde(default, with = "crate::duration::optional_text", skip_serializing_if = "Option::is_none")]
    pub timeout: Option<Duration>,
    /// True if requests pass when it fails.
    #[serde(default)]
    pub fail_open: bool,
    /// It has no effect: routes are always chosen after the check.
    #[serde(default)]
    pub clear_route_cache: bool,
    /// The status for clients when it fails.
    #[serde(default = "forbidden", deserialize_with = "number")]
    pub status_on_error: u16,
    /// How much of a body it gets. `None`: nothing.
    pub include_request_body_in_check: Option<BodySettings>,
}

/// Istio's `envoyExtAuthzHttp`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct HttpAuthorizer {
    /// Its host, or `namespace/host`.
    pub service: String,
    /// Its port.
    #[serde(deserialize_with = "number")]
    pub port: NonZeroU16,
    /// The limit for one check.
    #[serde(default, with = "crate::duration::optional_text", skip_serializing_if = "Option::is_none")]
    pub timeout: Option<Duration>,
    /// What is put before the path of the request.
    #[serde(default)]
    pub path_prefix: String,
    /// True if requests pass when it fails.
    #[serde(default)]
    pub fail_open: bool,
    /// It has no effect: routes are always chosen after the check.
    #[serde(default)]
    pub clear_route_cache: bool,
    /// The status for clients when it fails.
    #[serde(default = "forbidden", deserialize_with = "number")]
    pub status_on_error: u16,
    /// The former name of `includeRequestHeadersInCheck`, which counts if that is empty.
    #[serde(default)]
    pub include_headers_in_check: HeaderNames,
    /// The headers that it gets beside `host` and `authorization`.
    #[serde(default)]
    pub include_request_headers_in_check: HeaderNames,
    /// Headers that are set for it. Values may have command operators.
    #[serde(default)]
    pub include_additional_headers_in_check: BTreeMap<String, String>,
    /// How much of a body it gets. `None`: nothing.
    pub include_request_body_in_check: Option<BodySettings>,
    /// Its headers that replace those of an allowed request.
    #[serde(default)]
    pub headers_to_upstream_on_allow: HeaderNames,
    /// Its headers that a denied client gets. Empty: all.
    #[serde(default)]
    pub headers_to_downstream_on_deny: HeaderNames,
    /// Its headers that are added to the response to an allowed request.
    #[serde(default)]
    pub headers_to_downstream_on_allow: HeaderNames,
}

/// How much of the body of a request an authorizer gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct BodySettings {
    /// The most bytes.
    #[serde(deserialize_with = "number")]
    pub max_request_bytes: NonZeroU32,
    /// True if it gets the start of a longer body. Otherwise the client gets 413.
    #[serde(default)]
    pub allow_partial_message: bool,
    /// True if a gRPC authorizer gets `raw_body` instead of `body`.
    #[serde(default)]
    pub pack_as_bytes: bool,
}

/// Names of headers in any letter case, each exact, `prefix*` or `*suffix`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Vec<String>")]
pub struct HeaderNames(Vec<String>);

impl TryFrom<Vec<String>> for HeaderNames {
    type Error = &'static str;

    fn try_from(names: Vec<String>) -> Result<Self, Self::Error> {
        if names.iter().any(|name| name == "*") {
            return Err("\"*\" alone names no headers; write a name, \"prefix*\" or \"*suffix\"");
        }
        Ok(Self(names.iter().map(|name| name.to_ascii_lowercase()).collect()))
    }
}

impl HeaderNames {
    /// Returns true if there are none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns true if a name in lower case is among them.
    #[must_use]
    pub fn contains(&self, name: &str) -> bool {
        self.0.iter().any(|own| match (own.strip_prefix('*'), own.strip_suffix('*')) {
            (Some(suffix), _) => name.ends_with(suffix),
            (_, Some(prefix)) => name.starts_with(prefix),
            _ => name == own,
        })
    }
}

impl Authorizer {
    /// Returns its host and port.
    #[must_use]
    pub fn address(&self) -> (&str, u16) {
        let (service, port) = match self {
            Self::Http(http) => (&http.service, http.port),
            Self::Grpc(grpc) => (&grpc.service, grpc.port),
        };
        (service.split_once('/').map_or(service, |(_, host)| host), port.get())
    }

    /// Returns the limit for one check.
    #[must_use]
    pub fn timeout(&self) -> Duration {
        let timeout = match self {
            Self::Http(http) => http.timeout,
            Self::Grpc(grpc) => grpc.timeout,
        };
        timeout.filter(|timeout| !timeout.is_zero()).unwrap_or(DEFAULT_TIMEOUT)
    }

    /// Returns the status for clients when it fails. `None`: their requests pass.
    #[must_use]
    pub fn status_on_error(&self) -> Option<u16> {
        match self {
            Self::Http(http) => (!http.fail_open).then_some(http.status_on_error),
            Self::Grpc(grpc) => (!grpc.fail_open).then_some(grpc.status_on_error),
        }
    }

    /// Returns how much of a body it gets.
    #[must_use]
    pub fn body(&self) -> Option<BodySettings> {
        match self {
            Self::Http(http) => http.include_request_body_in_check,
            Self::Grpc(grpc) => grpc.include_request_body_in_check,
        }
    }

    /// Checks the ranges of numbers, and the prefix.
    ///
    /// # Errors
    /// Names the field and its range.
    pub fn validate(&self) -> Result<(), String> {
        if let Some(status) = self.status_on_error().filter(|status| !(200..600).contains(status)) {
            return Err(format!("statusOnError is {status}; write an HTTP status from 200 to 599"));
        }
        if self.body().is_some_and(|body| body.max_request_bytes.get() > MAX_BODY_BYTES) {
            return Err(format!("the limit of maxRequestBytes is {MAX_BODY_BYTES}; see allowPartialMessage"));
        }
        match self {
            Self::Http(http) if http.path_prefix.starts_with(|first| first != '/') => {
                Err(format!("the pathPrefix {:?} must begin with a slash", http.path_prefix))
            }
            _ => Ok(()),
        }
    }
}

fn forbidden() -> u16 {
    403
}

/// Reads a number with or without quotes, as protobuf's JSON does. Istio's samples quote ports.
fn number<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: serde::Deserializer<'de>,
    T: std::str::FromStr<Err = std::num::ParseIntError>,
{
    let value = serde_json::Value::deserialize(deserializer)?;
    let parsed = value.as_str().map_or_else(|| value.to_string().parse(), str::parse);
    parsed.map_err(|error| serde::de::Error::custom(format!("{value} is no valid number here: {error}")))
}
