//! The reason why a request failed, as one of Envoy's response flags: whether a retry is safe, and the status for the client
//! (docs/architecture/decisions.md, 5).

#[doc(hidden)]
#[allow(deprecated)]
pub use crate::compat::request::Blame;

/// Whether a failed request may be sent again to another endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Retryable {
    /// It may not.
    Never,
    /// Only if the method is safe (GET, HEAD or OPTIONS) and the client has received nothing of the response (RFC 9110,
    /// 9.2.1).
    IfSafe,
    /// Always: nothing of the request was sent.
    Always,
}

/// Why a request or a connection failed, in the terms of Envoy's response flags.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ResponseFlag {
    /// There is no healthy endpoint.
    NoHealthyUpstream,
    /// The connection to the endpoint could not be opened.
    UpstreamConnectionFailure,
    /// The connection closed before the response.
    UpstreamConnectionTermination,
    /// The endpoint reset the stream.
    UpstreamRemoteReset,
    /// The endpoint did not respond within the route's timeout.
    UpstreamRequestTimeout,
    /// All attempts failed.
    UpstreamRetryLimitExceeded,
    /// The gateway or the endpoint is overloaded.
    UpstreamOverflow,
    /// There is no such route or service.
    NoRouteFound,
    /// The client closed the connection.
    DownstreamConnectionTermination,
    /// The client's bytes are not a valid request.
    DownstreamProtocolError,
    /// The route leads to a service, subset or port that does not exist.
    NoClusterFound,
    /// The route delayed the request on purpose.
    DelayInjected,
    /// The route failed the request on purpose.
    FaultInjected,
    /// A rate limit rejected the request.
    RateLimited,
    /// A shared rate limit that fails closed could not be checked.
    RateLimitServiceError,
    /// An external authorizer denied the request, or could not be asked.
    UnauthorizedExternalService,
    /// The response ended before it was complete.
    UpstreamProtocolError,
}

impl ResponseFlag {
    const ALL: [Self; 17] = [
        Self::NoHealthyUpstream,
        Self::UpstreamConnectionFailure,
        Self::UpstreamConnectionTermination,
        Self::UpstreamRemoteReset,
        Self::UpstreamRequestTimeout,
        Self::UpstreamRetryLimitExceeded,
        Self::UpstreamOverflow,
        Self::NoRouteFound,
        Self::DownstreamConnectionTermination,
        Self::DownstreamProtocolError,
        Self::NoClusterFound,
        Self::DelayInjected,
        Self::FaultInjected,
        Self::RateLimited,
        Self::RateLimitServiceError,
        Self::UnauthorizedExternalService,
        Self::UpstreamProtocolError,
    ];

    /// Returns Envoy's short form, such as `UH`.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::NoHealthyUpstream => "UH",
            Self::UpstreamConnectionFailure => "UF",
            Self::UpstreamConnectionTermination => "UC",
            Self::UpstreamRemoteReset => "UR",
            Self::UpstreamRequestTimeout => "UT",
            Self::UpstreamRetryLimitExceeded => "URX",
            Self::UpstreamOverflow => "UO",
            Self::NoRouteFound => "NR",
            Self::DownstreamConnectionTermination => "DC",
            Self::DownstreamProtocolError => "DPE",
            Self::NoClusterFound => "NC",
            Self::DelayInjected => "DI",
            Self::FaultInjected => "FI",
            Self::RateLimited => "RL",
            Self::RateLimitServiceError => "RLSE",
            Self::UnauthorizedExternalService => "UAEX",
            Self::UpstreamProtocolError => "UPE",
        }
    }

    /// Parses Envoy's short form. `None` if this build does not know it.
    #[must_use]
    pub fn parse(flag: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|fault| fault.as_str() == flag)
    }

    /// Returns whether the request may be retried.
    #[must_use]
    pub fn retryable(self) -> Retryable {
        match self {
            Self::UpstreamConnectionFailure | Self::UpstreamOverflow => Retryable::Always,
            Self::UpstreamConnectionTermination | Self::UpstreamRemoteReset => Retryable::IfSafe,
            _ => Retryable::Never,
        }
    }

    /// Returns the HTTP status for the client if there is no response to pass on.
    #[must_use]
    pub fn status(self) -> u16 {
        match self {
            Self::UpstreamRequestTimeout => 504,
            Self::NoRouteFound => 404,
            Self::DownstreamProtocolError => 400,
            Self::RateLimited => 429,
            Self::RateLimitServiceError => 500,
            Self::UnauthorizedExternalService => 403,
            Self::UpstreamConnectionTermination | Self::UpstreamRemoteReset | Self::UpstreamProtocolError => 502,
            _ => 503,
        }
    }
}

/// Returns true if an HTTP method is safe (RFC 9110, 9.2.1).
#[must_use]
pub fn is_safe(method: &str) -> bool {
    matches!(method, "GET" | "HEAD" | "OPTIONS")
}
