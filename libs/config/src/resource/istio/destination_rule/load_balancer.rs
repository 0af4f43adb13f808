//! `loadBalancer` of a DestinationRule.

use std::{collections::BTreeMap, time::Duration};

use isthmus_mesh::duration;
use serde::Deserialize;
use serde_json::Value;

use crate::resource::istio::at_least_1ms;

/// The choice of locality and endpoint.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct LoadBalancer {
    /// An algorithm without settings.
    pub simple: Option<SimpleLb>,
    /// Consistent hashing.
    pub consistent_hash: Option<ConsistentHash>,
    /// Not supported, which a finding says.
    pub backend_utilization: Option<Value>,
    /// The localities that clients prefer.
    pub locality_lb_setting: Option<LocalityLbSetting>,
    /// Not supported, which a finding says.
    pub zone_aware_lb_setting: Option<Value>,
    /// The former name of `warmup.duration`.
    #[serde(deserialize_with = "at_least_1ms")]
    pub warmup_duration_secs: Option<Duration>,
    /// Less traffic for new endpoints.
    pub warmup: Option<Warmup>,
}

/// An algorithm without settings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum SimpleLb {
    /// The same as `LEAST_REQUEST`.
    #[default]
    Unspecified,
    /// The former name of `LEAST_REQUEST`.
    LeastConn,
    /// A random endpoint.
    Random,
    /// The address that the client called.
    Passthrough,
    /// Each endpoint in turn.
    RoundRobin,
    /// The less busy of two random endpoints.
    LeastRequest,
}

/// Consistent hashing: one key, and at most one kind of table.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct ConsistentHash {
    /// The key is this header.
    pub http_header_name: Option<String>,
    /// The key is this cookie.
    pub http_cookie: Option<HttpCookie>,
    /// The key is the client's address.
    pub use_source_ip: bool,
    /// The key is this parameter of the query.
    pub http_query_parameter_name: Option<String>,
    /// A ring, the default.
    pub ring_hash: Option<RingHash>,
    /// A Maglev table.
    pub maglev: Option<Maglev>,
    /// The former name of `ringHash.minimumRingSize`.
    pub minimum_ring_size: u32,
}

/// A hash ring.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct RingHash {
    /// The least number of its points; 1024 by default.
    pub minimum_ring_size: u32,
}

/// A Maglev table.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Maglev {
    /// Its size, a prime; 65537 by default.
    pub table_size: u32,
}

/// A cookie as the key.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct HttpCookie {
    /// Its name.
    pub name: String,
    /// The path of a new cookie.
    pub path: String,
    /// If set, a missing cookie is made with this lifetime; 0: for the session.
    #[serde(deserialize_with = "duration::optional")]
    pub ttl: Option<Duration>,
    /// Further attributes of a new cookie.
    pub attributes: Vec<CookieAttribute>,
}

/// An attribute of a cookie.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct CookieAttribute {
    /// Its name.
    pub name: String,
    /// Its value, if it has one.
    pub value: String,
}

/// Less traffic for new endpoints.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Warmup {
    /// The time until the full weight. It is required.
    #[serde(deserialize_with = "at_least_1ms")]
    pub duration: Option<Duration>,
    /// The least percentage of the weight; 10 by default.
    #[serde(default)]
    pub minimum_percent: Option<f64>,
    /// The shape of the rise; 1 by default, which is linear.
    #[serde(default)]
    pub aggression: Option<f64>,
}

/// The localities that clients prefer.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct LocalityLbSetting {
    /// Fixed percentages.
    pub distribute: Vec<Distribute>,
    /// The region that follows the client's own.
    pub failover: Vec<RegionFailover>,
    /// Labels that order the endpoints, as `key` or `key=value`.
    pub failover_priority: Vec<String>,
    /// If false, all endpoints are alike.
    pub enabled: Option<bool>,
}

/// Where the requests from some localities go.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Distribute {
    /// The localities of the clients.
    pub from: String,
    /// Percentages by the localities of the endpoints.
    pub to: BTreeMap<String, u32>,
}

/// The region that follows another one.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct RegionFailover {
    /// The client's region.
    pub from: String,
    /// The next one.
    pub to: String,
}
