//! The kind VirtualService.

mod action;
mod matching;
mod validation;

use std::time::Duration;

use serde::Deserialize;

pub use self::{action::*, matching::*};
use super::at_least_1ms;

/// The name in `gateways` that stands for all sidecars.
pub const MESH: &str = "mesh";

/// `spec` of a VirtualService.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct VirtualServiceSpec {
    /// The hosts whose requests it routes: short, full or wildcard names. A delegate has none.
    pub hosts: Vec<String>,
    /// The Gateways that apply it, and [`MESH`]. Empty: only sidecars.
    pub gateways: Vec<String>,
    /// Rules for HTTP. The first match wins.
    pub http: Vec<HttpRoute>,
    /// Rules for TLS that is not decrypted.
    pub tls: Vec<StreamRoute>,
    /// Rules for all other connections.
    pub tcp: Vec<StreamRoute>,
    /// The namespaces whose sidecars and gateways apply it; `.` is its own. Empty: all.
    pub export_to: Vec<String>,
}

impl VirtualServiceSpec {
    /// Returns true if its rules are for other VirtualServices to delegate to.
    #[must_use]
    pub fn is_delegate(&self) -> bool {
        self.hosts.is_empty()
    }

    /// Returns the VirtualServices that it delegates to.
    pub fn delegates(&self) -> impl Iterator<Item = &Delegate> {
        self.http.iter().filter_map(|rule| rule.delegate.as_ref())
    }

    /// Returns true if a gateway (`namespace/name` or [`MESH`]) applies this VirtualService, which is in `namespace`.
    #[must_use]
    pub fn is_bound_to(&self, gateway: &str, namespace: &str) -> bool {
        match self.gateways.as_slice() {
            [] => gateway == MESH,
            names => names.iter().any(|name| gateway_name(name, namespace) == gateway),
        }
    }
}

/// Returns an entry of `gateways` as `namespace/name` or [`MESH`]. Istio also takes `name.namespace.svc.cluster.local`.
#[must_use]
pub fn gateway_name(written: &str, namespace: &str) -> String {
    let mut labels = written.split('.');
    match (written.split_once('/'), labels.next(), labels.next()) {
        (Some((".", name)), ..) => format!("{namespace}/{name}"),
        (Some(_), ..) | (None, Some(MESH), None) => written.to_owned(),
        (None, Some(name), Some(namespace)) => format!("{namespace}/{name}"),
        (None, ..) => format!("{namespace}/{written}"),
    }
}

/// A rule for HTTP.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct HttpRoute {
    /// The name in the access log.
    pub name: String,
    /// The rule matches if any of these does. Empty: it matches all requests.
    #[serde(rename = "match")]
    pub matches: Vec<HttpMatch>,
    /// The destinations.
    pub route: Vec<RouteDestination>,
    /// A redirect, instead of destinations.
    pub redirect: Option<HttpRedirect>,
    /// A fixed response, instead of destinations.
    pub direct_response: Option<DirectResponse>,
    /// The VirtualService whose rules stand in for this one.
    pub delegate: Option<Delegate>,
    /// Changes of path and authority.
    pub rewrite: Option<HttpRewrite>,
    /// Timeout of the whole request.
    #[serde(deserialize_with = "at_least_1ms")]
    pub timeout: Option<Duration>,
    /// Retries.
    pub retries: Option<HttpRetry>,
    /// Injected delays and failures.
    pub fault: Option<Fault>,
    /// A destination for copies of requests.
    pub mirror: Option<Destination>,
    /// The requests that `mirror` gets; by default all.
    pub mirror_percentage: Option<Percent>,
    /// The deprecated form of `mirrorPercentage`.
    pub mirror_percent: Option<u32>,
    /// Several destinations for copies.
    pub mirrors: Vec<HttpMirror>,
    /// Cross-origin resource sharing.
    pub cors_policy: Option<CorsPolicy>,
    /// Changes of headers.
    pub headers: Option<Headers>,
}

/// A rule of `tls` or `tcp`.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct StreamRoute {
    /// The rule matches if any of these does.
    #[serde(rename = "match")]
    pub matches: Vec<StreamMatch>,
    /// The destinations.
    pub route: Vec<RouteDestination>,
}

/// A destination with its weight.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct RouteDestination {
    /// The destination.
    pub destination: Destination,
    /// The weight. A single destination needs none.
    pub weight: Option<u32>,
    /// Changes of headers for this destination.
    pub headers: Option<Headers>,
}

/// A service, or a part of it.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Destination {
    /// `name`, `name.namespace`, a full service name, or the host of a ServiceEntry.
    pub host: String,
    /// The name of one of its subsets.
    pub subset: Option<String>,
    /// One of its ports.
    pub port: Option<PortSelector>,
}

/// A port by number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct PortSelector {
    /// The number.
    pub number: u16,
}

/// A VirtualService without hosts.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Delegate {
    /// Its name.
    pub name: String,
    /// Its namespace; by default that of the one that delegates.
    pub namespace: Option<String>,
}

impl Delegate {
    /// Returns `namespace/name`, for a rule in `namespace`.
    #[must_use]
    pub fn full_name(&self, namespace: &str) -> String {
        format!("{}/{}", self.namespace.as_deref().unwrap_or(namespace), self.name)
    }
}

/// Retries of a route.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct HttpRetry {
    /// Maximum number of attempts after the first.
    pub attempts: u32,
    /// Timeout of each attempt.
    #[serde(deserialize_with = "at_least_1ms")]
    pub per_try_timeout: Option<Duration>,
    /// Envoy's retry conditions and HTTP statuses, separated by commas.
    pub retry_on: String,
    /// If true, a retry prefers another locality.
    pub retry_remote_localities: Option<bool>,
    /// If false, a retry may go to an endpoint that has failed it.
    pub retry_ignore_previous_hosts: Option<bool>,
    /// The base of the exponential back-off.
    #[serde(deserialize_with = "at_least_1ms")]
    pub backoff: Option<Duration>,
}

impl HttpRetry {
    /// Returns the entries of `retryOn`.
    pub fn conditions(&self) -> impl Iterator<Item = &str> {
        self.retry_on.split(',').map(str::trim).filter(|word| !word.is_empty())
    }
}
