//! Routes for requests and connections. VirtualServices and the routes of the Gateway API both compile to them.

mod action;
mod matching;
mod reduced;
mod retries;

use std::time::Duration;

use serde::{Deserialize, Serialize};

pub use self::{
    action::{
        Abort, AbortStatus, Actions, Cors, Delay, DirectResponse, HeaderChanges, HeaderOperations, Mirror, PathRewrite,
        Redirect, RedirectPort,
    },
    matching::{ClaimMatch, HttpMatch, SourceMatch, StreamMatch, StringMatch},
    retries::{Retries, RetryOn},
};
use super::is_default;
use crate::name::{HostScope, ServiceName};
pub use crate::re2::Pattern;

/// A rule for HTTP requests. In a list of routes, the first one that matches wins.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct HttpRoute {
    /// The route's name in the access log.
    pub name: String,
    /// The route matches if any of these does. Empty: it matches all requests.
    pub matches: Vec<HttpMatch>,
    /// The destinations with their weights. Empty for a redirect or a direct response.
    pub destinations: Vec<WeightedDestination>,
    /// The time from the request's arrival, or the end of an injected delay, to the end of the response; `None`: no limit.
    pub timeout: Option<Duration>,
    /// Retries.
    pub retries: Retries,
    /// What happens besides forwarding, or instead of it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub actions: Option<Box<Actions>>,
    /// The object and rule that it comes from, such as `VirtualService bookinfo/reviews spec.http[1]`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub origin: String,
}

/// A rule for connections that are not read as HTTP. Rules with server names come first, and the first match wins.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct StreamRoute {
    /// The route matches if any of these does. Empty: it matches all connections.
    pub matches: Vec<StreamMatch>,
    /// The destinations with their weights.
    pub destinations: Vec<WeightedDestination>,
    /// As in [`HttpRoute`].
    pub origin: String,
}

impl StreamRoute {
    /// Returns the server names of all its conditions.
    pub fn server_names(&self) -> impl Iterator<Item = &str> {
        self.matches.iter().flat_map(|rule| &rule.sni_hosts).map(String::as_str)
    }
}

/// A destination with its weight.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct WeightedDestination {
    /// The service.
    pub service: ServiceName,
    /// One of the service's subsets.
    pub subset: Option<String>,
    /// The service's port. `None`: its only port or, if it has several, the one that the client connected to.
    pub port: Option<u16>,
    /// The weight, relative to the sum of the route's weights.
    pub weight: u32,
    /// The scope of the name that the route gives. `None` for a short name: at a sidecar the name that the client called
    /// decides, and an ingress uses all clusters.
    #[serde(default, skip_serializing_if = "is_default")]
    pub scope: Option<HostScope>,
    /// Changes of headers for this destination. They are made after those of the route.
    #[serde(default, skip_serializing_if = "is_default")]
    pub headers: Option<Box<HeaderChanges>>,
    /// Why the destination cannot be used. Its share of the requests fails.
    #[serde(default, skip_serializing_if = "is_default")]
    pub error: Option<DestinationError>,
    /// The exported or imported service of which a rollout has made the destination a part. The failover of that service
    /// chooses the cluster, and the destination stands for the local one.
    #[serde(default, skip_serializing_if = "is_default")]
    pub part_of: Option<Box<ServiceName>>,
    /// True if it is the stable part. Only that spills to other clusters: their answers would hide a bad canary from its
    /// analysis. Releases up to 0.3 do not send it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_stable_part: bool,
}

/// The response for a destination that does not exist or is not permitted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DestinationError {
    /// 503 for a VirtualService, 500 for an HTTPRoute.
    pub status: u16,
    /// The text of the finding.
    pub reason: String,
}

impl WeightedDestination {
    /// Returns all of a service as a destination of weight 1.
    #[must_use]
    pub fn new(service: ServiceName) -> Self {
        Self {
            service,
            subset: None,
            port: None,
            weight: 1,
            scope: None,
            headers: None,
            error: None,
            part_of: None,
            is_stable_part: false,
        }
    }
}
