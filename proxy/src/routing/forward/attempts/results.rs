//! What follows from the result of an attempt: whether it is retried, and what the client gets.

use std::ops::ControlFlow;

use isthmus_mesh::request::{
    response_flag::ResponseFlag,
    retry::{AttemptEnd, Retry, is_in_policy},
};

use super::Attempts;
use crate::{
    clock::now,
    protocol::{
        mesh_headers::{NEW_CONNECTION, RETRIED},
        response::{ending_of, error_detail},
    },
    routing::forward::{
        Outcome, TriedUpstreams,
        attempt_error::{AttemptError, DirectConnection},
        debug_log::{self, NoRetry},
        retry_state::{end_of, sidecar_failure},
    },
};

impl Attempts<'_> {
    /// Returns the outcome for the client, or the kind of the next attempt.
    pub(super) fn decide_retry(
        &mut self,
        mut result: Result<Outcome, AttemptError>,
        tried: &mut TriedUpstreams,
    ) -> ControlFlow<Outcome, Retry> {
        let target = self.target;
        let request = self.request;
        let broken = broken_connection(&result);
        if let Ok(Outcome { response: Ok(response), .. }) = &mut result
            && ending_of(response).is_failure()
        {
            // These are for this proxy alone.
            self.retry_state.is_retried_upstream |= response.headers.remove(RETRIED);
            response.headers.remove(NEW_CONNECTION);
        }
        let end = match &result {
            Ok(outcome) => {
                outcome.response.as_ref().ok().map(|response| end_of(response, &request.head.headers, target.retries))
            }
            // The request has left an overdue tunnel before anything failed, so it counts as a hedge and not as a
            // retry.
            Err(error) if error.is_diverted() => {
                self.count_hedge("diverted");
                error.end()
            }
            Err(error) => {
                if let Some(trace) = target.trace() {
                    trace.fail_attempt(&error.detail);
                }
                self.worker.telemetry.borrow().metrics.retries.with_label_values(&[error.flag.as_str()]).inc();
                error.end()
            }
        };
        let decision = match end {
            // The mesh retries a 503 by itself only in order to reach another endpoint, which a session must not.
            Some(end @ AttemptEnd::Response(_))
                if self.hash.is_some() && !is_in_policy(target.retries, end, self.is_safe) =>
            {
                Err(NoRetry::NotInPolicy)
            }
            Some(end) => self.retry_state.after(target, request, end, broken, self.is_safe),
            None => Err(NoRetry::NeverRetried),
        };
        debug_log::retry(target, self.retry_state.attempts, end, decision);
        if let Ok(retry) = decision {
            if end == Some(AttemptEnd::TimedOut) {
                self.offers.renew_after_timeout(request, self.tally);
            }
            if let Some(upload) = target.upload {
                upload.await_retry();
            }
            match result {
                Ok(outcome) => {
                    tried.is_last_closed = end == Some(AttemptEnd::Undelivered);
                    self.keep(outcome);
                }
                Err(error) => self.last_error = Some(error),
            }
            return ControlFlow::Continue(retry);
        }
        request.body.stop_buffering();
        let outcome = match result {
            Ok(outcome) => Outcome { flag: self.retry_state.denial, ..outcome },
            Err(error) => Outcome::from_error(error),
        };
        if self.retry_state.is_retried() && outcome.response.as_ref().map_or(true, |it| ending_of(it).is_failure()) {
            self.worker.shared.admissions.note_failed_retries(now());
        }
        ControlFlow::Break(outcome)
    }

    /// Keeps a response that is retried, in case no later attempt gets one. The response of an application is kept as
    /// it is. Of the error response of another sidecar, only the reason is kept.
    fn keep(&mut self, mut outcome: Outcome) {
        let Ok(response) = &outcome.response else { return };
        let failure = sidecar_failure(response);
        let reason = failure.map_or(response.status.as_str(), |flag| flag.as_str());
        let mut error = AttemptError::retryable_response(&outcome.upstream, reason, error_detail(response));
        // A broken response gives 502 and a full pool gives `UO`, as they do for a request that is not retried.
        if let Some(flag @ (ResponseFlag::UpstreamConnectionTermination | ResponseFlag::UpstreamOverflow)) = failure {
            error.flag = flag;
        }
        if let Some(trace) = self.target.trace() {
            trace.fail_attempt(&error.detail);
        }
        self.last_error = Some(error);
        if failure.is_none() {
            // A response that has arrived in full no longer counts as an open request of its endpoint.
            if !response.body.is_stream() {
                outcome.guard = None;
            }
            self.last_response = Some(Box::new(outcome));
        }
    }

    /// Returns the outcome for the client when no upstream is left.
    pub(super) fn failure(&mut self) -> Outcome {
        Outcome { is_undelivered: !self.retry_state.may_be_delivered, ..self.last_outcome() }
    }

    fn last_outcome(&mut self) -> Outcome {
        if self.retry_state.is_retried() {
            self.worker.shared.admissions.note_failed_retries(now());
        }
        if self.retry_state.attempts == 0 && !self.offers.was_declined {
            self.target.record_refusal();
        }
        // The client gets the last response of an application rather than an error of the proxy.
        if let Some(outcome) = self.last_response.take() {
            let flag = (self.retry_state.attempts > 1).then_some(ResponseFlag::UpstreamRetryLimitExceeded);
            return Outcome { flag, ..*outcome };
        }
        let last_error = self.last_error.as_ref().map(|error| error.detail.as_str());
        if let Some(detail) = self.restrictions.rate_limited.describe(&self.target.state.service.name, last_error) {
            return Outcome::failed(ResponseFlag::UpstreamOverflow, detail);
        }
        Outcome::from_error(self.last_error.take().unwrap_or_else(AttemptError::no_endpoint))
    }
}

/// Returns the connection that an application has ended before its response, as this proxy or the application's sidecar has
/// seen it.
fn broken_connection(result: &Result<Outcome, AttemptError>) -> Option<DirectConnection> {
    let response = match result {
        Ok(outcome) => outcome.response.as_ref().ok()?,
        Err(error) => return error.direct,
    };
    sidecar_failure(response)?;
    Some(if response.headers.contains(NEW_CONNECTION) { DirectConnection::New } else { DirectConnection::Reused })
}
