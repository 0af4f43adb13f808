//! The events at level `debug` for attempts and for decisions on retries.
//!
//! Their fields are evaluated only if the level is on, and the functions are not `async`, so they add nothing to the
//! future of a request. The text of an error is left out where it could quote a header of the request.

use isthmus_mesh::{
    name::ClusterName,
    request::retry::{AttemptEnd, Retry},
};

use super::{Target, attempt_error::AttemptResult};
use crate::upstream::connect::ConnectError;

/// Why the result of an attempt goes to the client.
#[derive(Clone, Copy)]
pub(super) enum NoRetry {
    /// No policy retries this error: the client has left, or a limit of this proxy refused the attempt.
    NeverRetried,
    NotInPolicy,
    /// The client has logged in on its connection, and the application has responded.
    Login,
    BodyNotKept,
    ClientHalfClosed,
    /// The request has used its free attempts as well as its route's retries.
    TooManyAttempts,
    RouteLimit,
    /// A second application has broken its connection on this request.
    SecondCrash,
    Budget,
    CircuitBreaker,
}

/// Logs an attempt at an endpoint, with the status of its response or the flag of its error.
#[inline]
pub(super) fn attempt(target: &Target<'_>, cluster: &ClusterName, endpoint: &str, result: &AttemptResult) {
    tracing::debug!(
        service = %target.state.service.name,
        %cluster,
        ?endpoint,
        result = match result {
            Ok((response, _)) => response.status.as_str(),
            Err(error) if error.declined.is_some() => "declined",
            Err(error) => error.flag.as_str(),
        },
        "an attempt ended"
    );
}

/// Logs an attempt without a response or an error of its own: one of a TCP stream, or one that lost to its hedge.
pub(super) fn attempt_with_result(target: &Target<'_>, cluster: &ClusterName, endpoint: &str, result: &'static str) {
    tracing::debug!(service = %target.state.service.name, %cluster, ?endpoint, result, "an attempt ended");
}

/// Logs an attempt that got no stream to a remote cluster, and so has no endpoint.
pub(super) fn attempt_without_stream(target: &Target<'_>, cluster: &ClusterName, error: &ConnectError) {
    tracing::debug!(service = %target.state.service.name, %cluster, result = ?error.to_string(), "an attempt ended");
}

/// Logs whether another attempt follows, and why.
#[inline]
pub(super) fn retry(target: &Target<'_>, attempts: u32, end: Option<AttemptEnd>, decision: Result<Retry, NoRetry>) {
    tracing::debug!(
        service = %target.state.service.name,
        attempts,
        after = end.map(name_of_end),
        retry = decision.is_ok(),
        reason = reason_of(decision),
        "a retry was decided"
    );
}

/// Logs whether all upstreams are tried again, after each of them has failed.
pub(super) fn next_round(target: &Target<'_>, attempts: u32, is_granted: bool) {
    tracing::debug!(
        service = %target.state.service.name,
        attempts,
        retry = is_granted,
        reason = if is_granted {
            "no other upstream is left, and the policy allows another round"
        } else {
            "no other upstream is left, and no further round is allowed"
        },
        "a retry was decided"
    );
}

fn name_of_end(end: AttemptEnd) -> &'static str {
    match end {
        AttemptEnd::Undelivered => "undelivered",
        AttemptEnd::PathLost => "path lost",
        AttemptEnd::Reset => "reset",
        AttemptEnd::TimedOut => "timeout",
        AttemptEnd::Response(_) => "response",
    }
}

fn reason_of(decision: Result<Retry, NoRetry>) -> &'static str {
    match decision {
        Ok(Retry::Free) => "the request was not delivered, or it is safe and its path was lost",
        Ok(Retry::Elsewhere) => "the default rules retry this result at another upstream",
        Ok(Retry::Requested) => "retryOn names this result",
        Err(NoRetry::NeverRetried) => "the client has left, or a limit of this proxy refused the attempt",
        Err(NoRetry::NotInPolicy) => "no rule retries this result",
        Err(NoRetry::Login) => "the client has logged in on its connection",
        Err(NoRetry::BodyNotKept) => "the body of the request was not kept in full",
        Err(NoRetry::ClientHalfClosed) => "the client has closed its half of the connection",
        Err(NoRetry::TooManyAttempts) => "the request has reached the limit of all attempts",
        Err(NoRetry::RouteLimit) => "the route allows no further retry",
        Err(NoRetry::SecondCrash) => "two applications have broken their connections on this request",
        Err(NoRetry::Budget) => "the retry budget of the mesh allows no retry",
        Err(NoRetry::CircuitBreaker) => "maxRetries or retryBudget of the DestinationRule is reached",
    }
}
