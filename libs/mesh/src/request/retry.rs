//! Decides whether the result of an attempt leads to another one, and after which pause.

use std::time::Duration;

use crate::model::{Retries, RetryOn};

/// Istio's base of the back-off.
const DEFAULT_BACKOFF: Duration = Duration::from_millis(25);
/// The gRPC statuses of Istio's default policy: `cancelled` and `unavailable`.
const DEFAULT_GRPC_STATUSES: [u8; 2] = [1, 14];

/// What became of an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AttemptEnd {
    /// No application has processed the request.
    Undelivered,
    /// The path to the cluster was lost before the response.
    PathLost,
    /// The connection or the stream ended before the response.
    Reset,
    /// There was no response within `perTryTimeout`.
    TimedOut,
    /// The application responded.
    Response(Answer),
}

/// What a retry depends on in a response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Answer {
    /// The HTTP status.
    pub status: u16,
    /// The gRPC status in the headers.
    pub grpc_status: Option<u8>,
    /// True if it has `x-envoy-ratelimited`.
    pub is_rate_limited: bool,
    /// True if the request lists the status in `x-envoy-retriable-status-codes`.
    pub has_listed_status: bool,
    /// True if it has a header that the request lists in `x-envoy-retriable-header-names`.
    pub has_listed_header: bool,
}

/// The kind of the next attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retry {
    /// At once at another upstream. The service has no work from it that it would not have had, so it does not count.
    Free,
    /// At once at another upstream, within the route's attempts and the mesh's budget.
    Elsewhere,
    /// After a back-off, because `retryOn` asks for it.
    Requested,
}

impl Retry {
    /// Returns true if this and all further attempts have to stay in the cluster of the last attempt. Its application has
    /// begun the call, and whatever makes a second run harmless there, such as a database's constraint, may not reach further.
    #[must_use]
    pub fn stays_in_cluster(self, retries: &Retries, is_safe: bool) -> bool {
        self == Self::Elsewhere && !is_safe && !retries.remote_localities
    }
}

/// Returns the kind of the next attempt. `is_safe`: the request may be processed twice, by its method.
#[must_use]
pub fn decide(retries: &Retries, end: AttemptEnd, is_safe: bool) -> Option<Retry> {
    let is_default = retries.retry_on.is_empty();
    match end {
        AttemptEnd::Undelivered => Some(Retry::Free),
        AttemptEnd::PathLost if is_safe => Some(Retry::Free),
        _ if is_in_policy(retries, end, is_safe) => Some(if is_default { Retry::Elsewhere } else { Retry::Requested }),
        AttemptEnd::Reset if is_safe => Some(Retry::Elsewhere),
        AttemptEnd::Response(Answer { status: 503, .. }) if is_safe && is_default => Some(Retry::Elsewhere),
        _ => None,
    }
}

/// Returns true if the route's policy names this end of an attempt. Then it is retried also if all upstreams have been
/// tried.
#[must_use]
pub fn is_in_policy(retries: &Retries, end: AttemptEnd, is_safe: bool) -> bool {
    if retries.attempts == 0 {
        return false;
    }
    if !retries.retry_on.is_empty() {
        return retries.retry_on.iter().any(|condition| is_met(*condition, end));
    }
    match end {
        AttemptEnd::Undelivered => true,
        AttemptEnd::TimedOut => is_safe,
        AttemptEnd::Response(answer) => {
            answer.grpc_status.is_some_and(|status| DEFAULT_GRPC_STATUSES.contains(&status))
        }
        AttemptEnd::PathLost | AttemptEnd::Reset => false,
    }
}

fn is_met(condition: RetryOn, end: AttemptEnd) -> bool {
    let AttemptEnd::Response(answer) = end else {
        return match condition {
            RetryOn::ServerError | RetryOn::GatewayError | RetryOn::Reset => true,
            RetryOn::ResetBeforeRequest | RetryOn::ConnectFailure | RetryOn::RefusedStream => {
                end == AttemptEnd::Undelivered
            }
            _ => false,
        };
    };
    match condition {
        _ if answer.is_rate_limited => condition == RetryOn::RateLimited,
        RetryOn::ServerError => (500..600).contains(&answer.status),
        RetryOn::GatewayError => (502..=504).contains(&answer.status),
        RetryOn::RetriableStatusCodes => answer.has_listed_status,
        RetryOn::RetriableHeaders => answer.has_listed_header,
        RetryOn::Status(status) => answer.status == status,
        RetryOn::Grpc(status) => answer.grpc_status == Some(status),
        _ => false,
    }
}

/// Returns the pause before retry number `retry`, from 1: between the base and 2^`retry` times as much, but at most ten
/// times. `random` is from 0 to 1.
#[must_use]
pub fn backoff(retries: &Retries, retry: u32, random: f64) -> Duration {
    let base = retries.backoff.unwrap_or(DEFAULT_BACKOFF);
    let factor = 1.0 + f64::from(2u32.saturating_pow(retry).min(10) - 1) * random;
    Duration::try_from_secs_f64(base.as_secs_f64() * factor).unwrap_or(base)
}

/// The name of [`AttemptEnd`] in release 0.2.0.
#[doc(hidden)]
pub use self::AttemptEnd as Ending;

#[cfg(test)]
mod tests {
    use super::*;

    fn status(status: u16) -> AttemptEnd {
        AttemptEnd::Response(Answer { status, ..Answer::default() })
    }

    fn grpc(status: u8) -> AttemptEnd {
        AttemptEnd::Response(Answer { status: 200, grpc_status: Some(status), ..Answer::default() })
    }

    #[test]
    fn by_default_a_processed_request_is_sent_again_only_if_it_is_safe_or_grpc_says_so() {
        let both = |end| [true, false].map(|is_safe| decide(&Retries::DEFAULT, end, is_safe));
        for end in [AttemptEnd::Reset, AttemptEnd::TimedOut, status(503)] {
            assert_eq!(both(end), [Some(Retry::Elsewhere), None], "{end:?}");
        }
        assert_eq!([grpc(1), grpc(14)].map(both), [[Some(Retry::Elsewhere); 2]; 2]);
        assert_eq!([status(500), grpc(13)].map(both), [[None; 2]; 2]);
    }

    #[test]
    fn each_condition_retries_its_own_endings_and_keeps_the_retries_of_failover() {
        let limited = AttemptEnd::Response(Answer { status: 503, is_rate_limited: true, ..Answer::default() });
        let ends = [AttemptEnd::Reset, AttemptEnd::TimedOut, status(500), status(503), status(409), grpc(8), limited];
        for (condition, expected) in [
            (RetryOn::ServerError, "xxxx---"),
            (RetryOn::GatewayError, "xx-x---"),
            (RetryOn::Reset, "xx-----"),
            (RetryOn::ConnectFailure, "-------"),
            (RetryOn::Status(409), "----x--"),
            (RetryOn::Grpc(8), "-----x-"),
            (RetryOn::RateLimited, "------x"),
        ] {
            let retries = Retries { retry_on: vec![condition], ..Retries::DEFAULT };
            let marks = ends.map(|end| decide(&retries, end, false).map_or("-", |_| "x"));
            assert_eq!(marks.concat(), expected, "{condition:?}");
            assert_eq!(decide(&retries, AttemptEnd::Undelivered, false), Some(Retry::Free));
            assert_eq!(decide(&retries, AttemptEnd::PathLost, true), Some(Retry::Free));
        }
    }

    #[test]
    fn the_pause_doubles_up_to_ten_times_the_base() {
        let millis = |random| [1, 2, 3, 4, 99].map(|retry| backoff(&Retries::DEFAULT, retry, random).as_millis());
        assert_eq!((millis(0.0), millis(1.0)), ([25; 5], [50, 100, 200, 250, 250]));
    }
}
