//! The one definition of how a request went. Balancing, failover and the dashboard all count by it.

/// How a request ended for its caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// Any response that is none of the following.
    Success,
    /// 429 or RESOURCE_EXHAUSTED. It may be the quota of the caller, so it is no error of the service. But another endpoint
    /// may have room, so it counts for [admission](crate::request::admission).
    Throttled,
    /// A 5xx, an equivalent gRPC status, or a response that broke off or never began.
    Error,
    /// The route's timeout passed, or the caller gave up on an [overdue](crate::request::route_latency) request.
    Unanswered,
}

impl Ending {
    /// Classifies a response by its status, or by its gRPC status if it has one.
    #[must_use]
    pub fn of_response(status: u16, grpc_status: Option<u8>) -> Self {
        match equivalent_status(status, grpc_status) {
            429 => Self::Throttled,
            500..600 => Self::Error,
            _ => Self::Success,
        }
    }

    /// Returns true if it counts against the service.
    #[must_use]
    pub fn is_failure(self) -> bool {
        matches!(self, Self::Error | Self::Unanswered)
    }
}

/// Returns the HTTP status that a gRPC status stands for (`google/rpc/code.proto`), if that blames the server. Otherwise
/// it returns the HTTP status.
#[must_use]
pub fn equivalent_status(status: u16, grpc_status: Option<u8>) -> u16 {
    match grpc_status {
        Some(8) => 429,
        Some(2 | 13 | 15) => 500,
        Some(12) => 501,
        Some(14) => 503,
        Some(4) => 504,
        _ => status,
    }
}

/// Returns true if a response rejects its request: with a 4xx other than 429, or with an equivalent gRPC status. That is no
/// failure of the service, unless another cluster accepts the same requests.
#[must_use]
pub fn is_rejection(status: u16, grpc_status: Option<u8>) -> bool {
    matches!(status, 400..=428 | 430..=499) || matches!(grpc_status, Some(3 | 5 | 6 | 7 | 9 | 10 | 11 | 16))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_grpc_status_counts_like_its_http_status() {
        let of_grpc = |ending| (0..=16).filter(move |status| Ending::of_response(200, Some(*status)) == ending);
        assert_eq!(Vec::from_iter(of_grpc(Ending::Error)), [2, 4, 12, 13, 14, 15]);
        assert_eq!(Vec::from_iter(of_grpc(Ending::Throttled)), [8]);
        let of_http = [200, 404, 429, 503].map(|status| Ending::of_response(status, None));
        assert_eq!(of_http, [Ending::Success, Ending::Success, Ending::Throttled, Ending::Error]);
    }
}
