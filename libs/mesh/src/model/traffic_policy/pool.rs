//! Limits of connections, requests and retries. Each holds for one proxy and one port of a service or subset.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::model::is_default;

/// `connectionPool` of a DestinationRule. `None` means that there is no limit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ConnectionPool {
    /// TCP and HTTP/1.1 connections in use.
    #[serde(default, skip_serializing_if = "is_default")]
    pub max_connections: Option<u32>,
    /// Requests that wait for a connection.
    #[serde(default, skip_serializing_if = "is_default")]
    pub max_pending_requests: Option<u32>,
    /// Requests in flight.
    #[serde(default, skip_serializing_if = "is_default")]
    pub max_requests: Option<u32>,
    /// Retries in flight.
    #[serde(default, skip_serializing_if = "is_default")]
    pub max_retries: Option<u32>,
    /// Requests after which a connection is closed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub max_requests_per_connection: Option<u32>,
    /// Requests in flight on one HTTP/2 connection.
    #[serde(default, skip_serializing_if = "is_default")]
    pub max_concurrent_streams: Option<u32>,
    /// The age at which a TCP connection is closed, and an HTTP connection takes no more requests.
    #[serde(default, skip_serializing_if = "is_default")]
    pub max_connection_duration: Option<Duration>,
    /// The time without bytes after which a TCP connection is closed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub tcp_idle_timeout: Option<Duration>,
    /// The time without requests after which an HTTP connection is closed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub http_idle_timeout: Option<Duration>,
    /// TCP keepalive.
    #[serde(default, skip_serializing_if = "is_default")]
    pub tcp_keepalive: Option<TcpKeepalive>,
    /// HTTP/2 pings.
    #[serde(default, skip_serializing_if = "is_default")]
    pub http2_keepalive: Option<Http2Keepalive>,
    /// True: HTTP/1.1 requests travel over HTTP/2. False: they never do. `None`: they may between clusters.
    #[serde(default, skip_serializing_if = "is_default")]
    pub http2_upgrade: Option<bool>,
    /// If true, an endpoint without a sidecar gets the HTTP version of the client, whatever its port declares.
    #[serde(default, skip_serializing_if = "crate::model::is_default")]
    pub use_client_protocol: bool,
}

/// TCP keepalive. `None` means the setting of the operating system.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TcpKeepalive {
    /// Unanswered probes after which the connection is closed.
    pub probes: Option<u32>,
    /// The idle time before the first probe.
    pub time: Option<Duration>,
    /// The time between probes.
    pub interval: Option<Duration>,
}

/// Pings on HTTP/2 connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Http2Keepalive {
    /// The time between pings.
    pub interval: Duration,
    /// The time without an answer after which the connection is closed.
    pub timeout: Duration,
}

/// The limit of retries in flight, relative to the requests. It takes the place of [`ConnectionPool::max_retries`].
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct RetryBudget {
    /// The percentage of the requests.
    pub percent: f64,
    /// Retries in flight that are always allowed.
    pub min_concurrency: u32,
    /// How long a request counts from its start. Zero: while it is in flight.
    pub interval: Duration,
}
