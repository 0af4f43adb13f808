//! When a request is sent again.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::model::is_default;

/// Retries of a route. A request of which nothing was sent is always retried; these settings apply to the others.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Retries {
    /// Maximum number of attempts after the first.
    pub attempts: u32,
    /// Timeout of each attempt.
    pub per_try_timeout: Option<Duration>,
    /// The results after which a request of any method is retried. Empty: the default policy.
    #[serde(default, skip_serializing_if = "is_default")]
    pub retry_on: Vec<RetryOn>,
    /// The base of the exponential back-off; `None`: 25 ms.
    #[serde(default, skip_serializing_if = "is_default")]
    pub backoff: Option<Duration>,
    /// If true, a retry prefers another locality.
    #[serde(default, skip_serializing_if = "is_default")]
    pub remote_localities: bool,
    /// If true, a retry does not avoid the endpoints of earlier attempts.
    #[serde(default, skip_serializing_if = "is_default")]
    pub allow_previous_hosts: bool,
}

impl Retries {
    /// Istio's default of two retries.
    pub const DEFAULT: Self = Self {
        attempts: 2,
        per_try_timeout: None,
        retry_on: Vec::new(),
        backoff: None,
        remote_localities: false,
        allow_previous_hosts: false,
    };
}

impl Default for Retries {
    fn default() -> Self {
        Self::DEFAULT
    }
}

/// A result that is retried, as in Envoy's `x-envoy-retry-on` and `x-envoy-retry-grpc-on`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum RetryOn {
    /// Any 5xx, or no response.
    ServerError,
    /// 502, 503, 504, or no response.
    GatewayError,
    /// No response.
    Reset,
    /// A reset before the request was sent.
    ResetBeforeRequest,
    /// No connection.
    ConnectFailure,
    /// `REFUSED_STREAM`.
    RefusedStream,
    /// A response with `x-envoy-ratelimited`.
    RateLimited,
    /// A status that the request lists in `x-envoy-retriable-status-codes`.
    RetriableStatusCodes,
    /// A response with a header that the request lists in `x-envoy-retriable-header-names`.
    RetriableHeaders,
    /// This HTTP status.
    Status(u16),
    /// This gRPC status in the response's headers.
    Grpc(u8),
}
