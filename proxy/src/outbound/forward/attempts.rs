//! The attempts of one request: which priority and endpoint comes next, and whether a retry is allowed.

use std::{rc::Rc, sync::Arc};

use isthmus_core::request::{
    priority::{Priority, Scope},
    response_flag::{ResponseFlag, Retryable, is_safe},
};
use isthmus_http::Response;

use super::{Outcome, OutgoingRequest, RateLimited, Target, attempt_error::AttemptError, local, remote};
use crate::{
    clock::now,
    response::{RESPONSE_FLAGS, error_detail},
    snapshot::Priorities,
    upstream::{
        cluster::{Attempt, Call, PendingStatus, UpstreamCluster},
        endpoint_stats::EndpointStats,
    },
    worker::Worker,
};

/// Limit of the attempts of one request over all priorities, including those that sent nothing.
const MAX_ATTEMPTS: usize = 12;

/// The upstreams that one request was sent to in a priority.
#[derive(Default)]
pub(super) struct TriedUpstreams {
    /// Local endpoints, by index.
    pub(super) local: Vec<usize>,
    pub(super) remote: Vec<Arc<EndpointStats>>,
    /// Remote gateways to which the path was lost during an attempt.
    pub(super) lost_gateways: Vec<String>,
}

/// The state of one request over its attempts.
pub(super) struct Attempts<'a> {
    call: Call<'a>,
    request: OutgoingRequest,
    /// True if the request may be sent again after an upstream has processed it: its method is safe, and it has no body.
    is_safe: bool,
    /// True if the request can still be sent.
    is_open: bool,
    /// Attempts that sent something, without those whose path was lost.
    sent_attempts: u32,
    attempts: usize,
    last_error: Option<AttemptError>,
    rate_limited: RateLimited,
}

impl<'a> Attempts<'a> {
    pub(super) fn new(request: OutgoingRequest, call: Call<'a>) -> Self {
        let is_safe = request.body.is_empty() && is_safe(request.head.method.as_str());
        let rate_limited = RateLimited::default();
        Self { call, request, is_safe, is_open: true, sent_attempts: 0, attempts: 0, last_error: None, rate_limited }
    }

    /// Returns true if the request can still be sent.
    pub(super) fn is_open(&self) -> bool {
        self.is_open
    }

    /// Tries the chosen priority and then its fallbacks. `None`: no upstream responded, and the request may wait for
    /// another round.
    pub(super) async fn try_priorities(
        &mut self,
        worker: &Rc<Worker>,
        target: &Target<'_>,
        priorities: &'a Priorities,
        chosen: usize,
    ) -> Option<Outcome> {
        for index in std::iter::once(chosen).chain(priorities.list.fallbacks(chosen)) {
            if self.attempts == 0 && self.rate_limited.blocks_fallback(&priorities.list, chosen, index) {
                continue;
            }
            if let Some(outcome) = self.try_priority(worker, target, priorities, index).await {
                return Some(outcome);
            }
        }
        None
    }

    /// Tries up to three endpoints of a priority. `None`: the next priority may be tried.
    async fn try_priority(
        &mut self,
        worker: &Rc<Worker>,
        target: &Target<'_>,
        priorities: &'a Priorities,
        index: usize,
    ) -> Option<Outcome> {
        let (priority, upstream_cluster) = priorities.get(index)?;
        let mut tried = TriedUpstreams::default();
        let mut remaining = match priority.scope {
            Scope::Remote(_) => (priority.usable as usize).clamp(2, 3),
            _ => priority.endpoints.len().clamp(1, 3),
        };
        while remaining > 0 {
            remaining -= 1;
            let counted = match upstream_cluster.start_attempt(worker.number, target.deadline) {
                Ok(counted) => counted,
                Err(limit) => {
                    self.rate_limited.add(target, &upstream_cluster.cluster, limit);
                    return None;
                }
            };
            self.attempts += 1;
            self.call.cluster = Some(upstream_cluster);
            let mut result = attempt(worker, target, priority, &mut tried, &self.request, self.is_safe).await;
            record_attempt(counted, &mut result, upstream_cluster, worker.number);
            match result {
                Ok(outcome) => match self.retry_after_response(target, &outcome) {
                    None => {
                        self.request.body.settle();
                        self.call.set_failed(outcome.is_error().unwrap_or_default());
                        return Some(outcome);
                    }
                    Some(error) => {
                        target.trace().inspect(|trace| trace.fail_attempt(&error.detail));
                        self.last_error = Some(error);
                    }
                },
                Err(error) => {
                    target.trace().inspect(|trace| trace.fail_attempt(&error.detail));
                    self.sent_attempts += u32::from(error.is_sent && !error.path_lost);
                    // A lost path or a stale connection is not the fault of the endpoints.
                    remaining += usize::from(error.path_lost || error.is_stale_connection());
                    worker.telemetry.borrow().metrics.retries.with_label_values(&[error.flag.as_str()]).inc();
                    if !self.may_retry_after_error(target, &error) {
                        self.is_open = false;
                        self.call.set_failed(!error.is_client_gone());
                        return Some(Outcome::from_error(error));
                    }
                    self.last_error = Some(error);
                }
            }
        }
        None
    }

    /// Returns why a response should be retried, because another upstream may have a better one. `None`: it goes to the
    /// client.
    fn retry_after_response(&mut self, target: &Target<'_>, outcome: &Outcome) -> Option<AttemptError> {
        let response = outcome.response.as_ref().ok()?;
        let reason = retry_reason(response)?;
        // If the other sidecar did not reach its application, the request can be sent again whatever its method, and
        // does not count against the budget.
        let is_undelivered = reason == ResponseFlag::UpstreamConnectionFailure.as_str();
        let can_repeat = self.is_safe && !self.request.exchange.is_half_closed();
        let can_resend = is_undelivered && self.request.body.is_whole();
        if !can_repeat && !can_resend {
            return None;
        }
        self.sent_attempts += u32::from(!is_undelivered);
        let has_budget = || is_undelivered || target.state.retry_budget.lock().withdraw(now());
        if self.sent_attempts > target.retries || self.attempts >= MAX_ATTEMPTS || !has_budget() {
            return None;
        }
        Some(AttemptError::retryable_response(&outcome.upstream, reason, error_detail(response)))
    }

    /// Returns true if the request may be sent again after an error.
    fn may_retry_after_error(&self, target: &Target<'_>, error: &AttemptError) -> bool {
        if self.attempts >= MAX_ATTEMPTS || error.is_client_gone() {
            return false;
        }
        if !error.is_sent {
            return self.request.body.is_whole();
        }
        // A client that has closed its half may have left.
        if !self.is_safe || self.request.exchange.is_half_closed() || error.flag.retryable() == Retryable::Never {
            return false;
        }
        // A lost path fails all its requests at once, and the service is not the cause: such a retry counts neither as
        // one nor against the budget. Tunnels are found to be lost one by one, so a request may lose its path several
        // times.
        let has_budget =
            || self.sent_attempts <= target.retries.max(1) && target.state.retry_budget.lock().withdraw(now());
        error.path_lost || has_budget()
    }

    /// Returns the error for the client after the last attempt.
    pub(super) fn into_failure(mut self, target: &Target<'_>) -> Outcome {
        self.call.set_failed(true);
        if self.attempts == 0 {
            target.state.record_refusal();
        }
        let last_error = self.last_error.as_ref().map(|error| error.detail.as_str());
        if let Some(detail) = self.rate_limited.describe(&target.state.service.name, last_error) {
            return Outcome::failed(ResponseFlag::UpstreamOverflow, detail);
        }
        Outcome::from_error(self.last_error.unwrap_or_else(AttemptError::no_endpoint))
    }
}

async fn attempt(
    worker: &Rc<Worker>,
    target: &Target<'_>,
    priority: &Priority,
    tried: &mut TriedUpstreams,
    request: &OutgoingRequest,
    is_safe: bool,
) -> Result<Outcome, AttemptError> {
    match &priority.scope {
        Scope::Remote(cluster) => remote::attempt(worker, target, priority, cluster, tried, request, is_safe).await,
        _ => local::attempt(worker, target, priority, tried, request).await,
    }
}

/// Counts the result of an attempt for its cluster. If the gRPC status follows in the trailers, the outcome gets a
/// [`PendingStatus`] that counts it later.
fn record_attempt(
    attempt: Attempt<'_>,
    result: &mut Result<Outcome, AttemptError>,
    upstream_cluster: &Arc<UpstreamCluster>,
    worker: usize,
) {
    match result {
        Err(error) if error.is_stale_connection() => attempt.discard(),
        // Counted like a request that the client cancels.
        Err(error) if error.is_client_gone() => drop(attempt),
        Err(_) => attempt.finish(true),
        Ok(outcome) => {
            let is_error = outcome.is_error();
            attempt.finish(is_error.unwrap_or_default());
            outcome.pending_status =
                is_error.is_none().then(|| PendingStatus { upstream_cluster: Arc::clone(upstream_cluster), worker });
        }
    }
}

/// Returns why a response to a safe request should be retried: it is a 503, or the error response of a sidecar whose
/// flag allows a retry.
fn retry_reason(response: &Response) -> Option<&str> {
    let flag = Some(response.headers.text_of(RESPONSE_FLAGS));
    flag.filter(|flag| ResponseFlag::parse(flag).is_some_and(|flag| flag.retryable() != Retryable::Never))
        .or_else(|| (response.status == 503).then_some("503"))
}
