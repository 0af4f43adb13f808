//! HTTPRoute, GRPCRoute, TLSRoute and TCPRoute. One type has the fields of all four; validation rejects those that a kind
//! does not have.

use std::time::Duration;

use serde::{Deserialize, de::IgnoredAny};

use super::{
    fields::{Hostname, at_most, failed},
    filter::{self, Filter},
    reference::{ParentRef, Reference},
};

/// The largest weight of a backend.
const MAX_WEIGHT: u32 = 1_000_000;
/// The most `hostnames` of a TLSRoute.
const MAX_TLS_HOSTNAMES: usize = 1024;
/// The most `hostnames` of an HTTPRoute or GRPCRoute.
const MAX_HOSTNAMES: usize = 16;

/// The kind of a route. At a Service, rules of equal rank are tried in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RouteKind {
    /// GRPCRoute.
    Grpc,
    /// HTTPRoute.
    Http,
    /// TLSRoute.
    Tls,
    /// TCPRoute.
    Tcp,
}

impl RouteKind {
    /// Returns the name, as in an object's `kind`.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Grpc => "GRPCRoute",
            Self::Http => "HTTPRoute",
            Self::Tls => "TLSRoute",
            Self::Tcp => "TCPRoute",
        }
    }

    /// Returns true if it routes connections, not requests.
    #[must_use]
    pub fn is_stream(self) -> bool {
        matches!(self, Self::Tls | Self::Tcp)
    }
}

/// `spec` of a route.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct RouteSpec {
    /// The Gateways and Services that it attaches to.
    #[serde(deserialize_with = "at_most::<_, _, 32>")]
    pub parent_refs: Vec<ParentRef>,
    /// Its hosts at a Gateway. Empty: those of the listener.
    #[serde(deserialize_with = "at_most::<_, _, MAX_TLS_HOSTNAMES>")]
    pub hostnames: Vec<Hostname>,
    /// Its rules.
    #[serde(deserialize_with = "at_most::<_, _, 16>")]
    pub rules: Vec<Rule>,
    /// Not supported.
    pub use_default_gateways: Option<String>,
}

/// A rule.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Rule {
    /// Its name in the access log.
    pub name: Option<String>,
    /// Conditions of which one must hold. Empty: all requests.
    #[serde(deserialize_with = "at_most::<_, _, 64>")]
    pub matches: Vec<Match>,
    /// What happens to its requests.
    #[serde(deserialize_with = "at_most::<_, _, 16>")]
    pub filters: Vec<Filter>,
    /// Its destinations.
    #[serde(deserialize_with = "at_most::<_, _, 16>")]
    pub backend_refs: Vec<BackendRef>,
    /// Its timeouts.
    pub timeouts: Timeouts,
    /// `None`: the default retries of the mesh.
    pub retry: Option<Retry>,
    /// Not supported.
    pub session_persistence: Option<IgnoredAny>,
}

/// A condition: all fields that are set must match.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Match {
    /// The path.
    pub path: Option<PathMatch>,
    /// The method.
    pub method: Option<Method>,
    /// Headers. Of two with the same name, the first counts.
    #[serde(deserialize_with = "at_most::<_, _, 16>")]
    pub headers: Vec<ValueMatch>,
    /// Query parameters, likewise.
    #[serde(deserialize_with = "at_most::<_, _, 16>")]
    pub query_params: Vec<ValueMatch>,
}

/// A condition on the path.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct PathMatch {
    /// How it is compared.
    #[serde(rename = "type")]
    pub kind: PathMatchType,
    /// `None`: `/`.
    pub value: Option<String>,
}

/// How a path is compared.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
pub enum PathMatchType {
    /// It is equal.
    Exact,
    /// It begins with these segments.
    #[default]
    PathPrefix,
    /// All of it matches an expression of RE2.
    RegularExpression,
}

/// A condition on the method.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(untagged, expecting = "write an HTTP method, or in a GRPCRoute a map with type, service and method")]
pub enum Method {
    /// In an HTTPRoute.
    Http(String),
    /// In a GRPCRoute.
    Grpc(GrpcMethod),
}

/// A condition on a gRPC call.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct GrpcMethod {
    /// How both names are compared.
    #[serde(rename = "type")]
    pub kind: MatchType,
    /// Empty: any service.
    pub service: String,
    /// Empty: any method.
    pub method: String,
}

/// A condition on a header or query parameter.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct ValueMatch {
    /// How it is compared.
    #[serde(default, rename = "type")]
    pub kind: MatchType,
    /// Its name.
    pub name: String,
    /// Its value.
    pub value: String,
}

/// How a value is compared.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
pub enum MatchType {
    /// It is equal.
    #[default]
    Exact,
    /// All of it matches an expression of RE2.
    RegularExpression,
}

/// A destination.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct BackendRef {
    #[serde(default)]
    group: String,
    kind: Option<String>,
    name: String,
    namespace: Option<String>,
    port: Option<u16>,
    /// `None`: 1.
    pub weight: Option<u32>,
    /// What happens to the requests that go there.
    #[serde(default, deserialize_with = "at_most::<_, _, 16>")]
    pub filters: Vec<Filter>,
}

impl BackendRef {
    /// Returns the object and port that it refers to.
    #[must_use]
    pub fn reference(&self) -> Reference {
        let Self { group, kind, name, namespace, port, .. } = self.clone();
        Reference { group, kind, name, namespace, port }
    }
}

/// Timeouts. Zero is no limit.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Timeouts {
    /// For the request with all attempts.
    #[serde(deserialize_with = "isthmus_mesh::duration::optional")]
    pub request: Option<Duration>,
    /// For each attempt.
    #[serde(deserialize_with = "isthmus_mesh::duration::optional")]
    pub backend_request: Option<Duration>,
}

/// Retries.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Retry {
    /// The statuses that are retried, besides failed connections.
    pub codes: Vec<u16>,
    /// The most attempts after the first.
    pub attempts: Option<u32>,
    /// The base of the delay between attempts.
    #[serde(deserialize_with = "isthmus_mesh::duration::optional")]
    pub backoff: Option<Duration>,
}

impl RouteSpec {
    pub(super) fn validation_errors(&self, kind: RouteKind) -> Vec<(String, String)> {
        let has_hosts = kind == RouteKind::Tcp && !self.hostnames.is_empty();
        let count = self.hostnames.len();
        let too_many = format!("it has {count} items; the limit is {MAX_HOSTNAMES}");
        let checks = [
            (has_hosts, "hostnames", "a TCPRoute has none; use a TLSRoute"),
            (!kind.is_stream() && count > MAX_HOSTNAMES, "hostnames", too_many.as_str()),
        ];
        let mut errors = failed("spec", &checks);
        for (index, rule) in self.rules.iter().enumerate() {
            errors.extend(rule.validation_errors(&format!("spec.rules[{index}]"), kind));
        }
        errors
    }
}

impl Rule {
    fn validation_errors(&self, path: &str, kind: RouteKind) -> Vec<(String, String)> {
        let foreign = format!("a {} cannot have it in this form; remove it", kind.as_str());
        let (backends, foreign) = (&self.backend_refs, foreign.as_str());
        let has_filters = !self.filters.is_empty() || backends.iter().any(|backend| !backend.filters.is_empty());
        let redirects = self.filters.iter().any(|filter| filter.request_redirect.is_some());
        let checks = [
            (!self.matches.iter().all(|condition| condition.fits(kind)), "matches", foreign),
            (self.matches.iter().any(Match::has_relative_path), "matches", "a path must begin with a slash"),
            (kind.is_stream() && has_filters, "filters", foreign),
            (kind != RouteKind::Http && self.timeouts != Timeouts::default(), "timeouts", foreign),
            (kind != RouteKind::Http && self.retry.is_some(), "retry", foreign),
            (redirects && !backends.is_empty(), "backendRefs", "a rule that redirects has none; remove them"),
            (backends.iter().any(|to| to.weight > Some(MAX_WEIGHT)), "backendRefs", "the largest weight is 1000000"),
        ];
        let mut errors = failed(path, &checks);
        errors.extend(filter::validation_errors(path, &self.filters));
        for (index, backend) in backends.iter().enumerate() {
            errors.extend(filter::validation_errors(&format!("{path}.backendRefs[{index}]"), &backend.filters));
        }
        errors
    }
}

impl Match {
    fn fits(&self, kind: RouteKind) -> bool {
        match (kind, &self.method) {
            (RouteKind::Http, None | Some(Method::Http(_))) => true,
            (RouteKind::Grpc, None | Some(Method::Grpc(_))) => self.path.is_none() && self.query_params.is_empty(),
            _ => false,
        }
    }

    fn has_relative_path(&self) -> bool {
        let literal = self.path.as_ref().filter(|path| path.kind != PathMatchType::RegularExpression);
        literal.and_then(|path| path.value.as_ref()).is_some_and(|value| !value.starts_with('/'))
    }
}
