//! `connectionPool` of a DestinationRule.

use std::time::Duration;

use isthmus_mesh::duration;
use serde::Deserialize;

use crate::resource::istio::at_least_1ms;

/// Limits of connections and requests.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct ConnectionPool {
    /// For all connections.
    pub tcp: TcpSettings,
    /// For HTTP.
    pub http: HttpSettings,
}

/// Settings for all connections.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct TcpSettings {
    /// Limit of the TCP and HTTP/1.1 connections.
    pub max_connections: u32,
    /// Timeout for opening a connection; 10 s by default.
    #[serde(deserialize_with = "at_least_1ms")]
    pub connect_timeout: Option<Duration>,
    /// TCP keepalive.
    pub tcp_keepalive: Option<TcpKeepalive>,
    /// Limit of the age of a connection.
    #[serde(deserialize_with = "at_least_1ms")]
    pub max_connection_duration: Option<Duration>,
    /// Limit of the time without bytes; 0: none.
    #[serde(deserialize_with = "duration::optional")]
    pub idle_timeout: Option<Duration>,
}

/// TCP keepalive.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct TcpKeepalive {
    /// Unanswered probes after which the connection is closed.
    pub probes: u32,
    /// The idle time before the first probe.
    #[serde(deserialize_with = "at_least_1ms")]
    pub time: Option<Duration>,
    /// The time between probes.
    #[serde(deserialize_with = "at_least_1ms")]
    pub interval: Option<Duration>,
}

/// Settings for HTTP.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct HttpSettings {
    /// Limit of the requests that wait for a connection, of any version.
    pub http1_max_pending_requests: u32,
    /// Limit of the requests in flight, of any version.
    pub http2_max_requests: u32,
    /// Limit of the requests of one connection.
    pub max_requests_per_connection: u32,
    /// Limit of the retries in flight.
    pub max_retries: u32,
    /// Limit of the time without requests.
    #[serde(deserialize_with = "at_least_1ms")]
    pub idle_timeout: Option<Duration>,
    /// Whether HTTP/1.1 requests travel over HTTP/2.
    pub h2_upgrade_policy: H2UpgradePolicy,
    /// If true, they never do.
    pub use_client_protocol: bool,
    /// Limit of the requests in flight on one HTTP/2 connection.
    pub max_concurrent_streams: u32,
    /// HTTP/2 pings.
    pub http2_keep_alive: Option<Http2KeepAlive>,
}

/// Whether HTTP/1.1 requests travel over HTTP/2.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum H2UpgradePolicy {
    /// As the mesh decides.
    #[default]
    Default,
    /// Never.
    DoNotUpgrade,
    /// Always.
    Upgrade,
}

/// HTTP/2 pings. Both fields are required.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Http2KeepAlive {
    /// The time between pings.
    #[serde(deserialize_with = "at_least_1ms")]
    pub interval: Option<Duration>,
    /// Limit for the answer.
    #[serde(deserialize_with = "at_least_1ms")]
    pub timeout: Option<Duration>,
}
