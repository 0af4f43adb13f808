//! The attempts of one request: which priority and endpoint comes next.

mod hedging;

use std::{ops::ControlFlow, pin::pin, rc::Rc, sync::Arc};

use isthmus_core::{
    name::ClusterName,
    request::{
        priority::Scope,
        response_flag::{ResponseFlag, is_safe},
        retry::Retry,
    },
};

use self::hedging::Winner;
use super::{
    Candidates, Outcome, OutgoingRequest, PriorityOrder, RateLimited, Silence, Target, TriedUpstreams,
    attempt_error::AttemptError,
    local,
    order::Turn,
    prewarm,
    remote::RemoteAttempt,
    retry_state::{RetryState, end_of, sidecar_failure},
    wait_for_path::path_recovers,
};
use crate::{
    response::error_detail,
    snapshot::Priorities,
    upstream::{
        cluster::{Attempt, Call, PendingStatus, UpstreamCluster},
        path::PathState,
    },
    worker::Worker,
};

/// What became of a request in one priority.
#[expect(clippy::large_enum_variant, reason = "a box would cost each request an allocation")]
enum Tried {
    /// The client gets this outcome.
    Final(Outcome),
    /// The next priority may be tried.
    Failed,
    /// The next priority may be tried, and this one later: no stream could be opened, perhaps because its path is silent.
    Silent,
    RateLimited,
}

/// The result of an attempt, or what became of its priority without one.
type Attempted = ControlFlow<Tried, Result<Outcome, AttemptError>>;

/// The state of one request over its attempts.
pub(super) struct Attempts<'a> {
    worker: &'a Rc<Worker>,
    target: &'a Target<'a>,
    priorities: &'a Priorities,
    call: Call<'a>,
    request: &'a OutgoingRequest,
    hash: Option<u64>,
    /// True if the request may be sent again after an upstream has processed it: its method is safe, and it has no body.
    is_safe: bool,
    retry_state: RetryState,
    last_error: Option<AttemptError>,
    /// The response of an application, which the client gets if no further attempt reaches one.
    last_response: Option<Box<Outcome>>,
    rate_limited: RateLimited,
}

impl<'a> Attempts<'a> {
    pub(super) fn new(
        worker: &'a Rc<Worker>,
        target: &'a Target<'a>,
        priorities: &'a Priorities,
        request: &'a OutgoingRequest,
        hash: Option<u64>,
    ) -> Self {
        let is_safe = request.body.is_empty() && is_safe(request.head.method.as_str());
        let call = Call::request(worker.number, target.deadline);
        let (retry_state, last_error, last_response, rate_limited) = Default::default();
        Self {
            worker,
            target,
            priorities,
            call,
            request,
            hash,
            is_safe,
            retry_state,
            last_error,
            last_response,
            rate_limited,
        }
    }

    /// Tries the chosen priority and then its fallbacks, and all of them again while the route's policy asks for it.
    pub(super) async fn run(&mut self, chosen: usize) -> Outcome {
        let Self { worker, priorities, .. } = *self;
        let list = &priorities.list;
        let mut may_wait = true;
        loop {
            let mut order = PriorityOrder::new(&worker.shared, list, chosen, self.hash);
            while let Some(index) = order.advance() {
                if self.retry_state.attempts == 0 && self.rate_limited.blocks_fallback(list, chosen, index) {
                    continue;
                }
                match self.try_priority(index, &order).await {
                    Tried::Final(outcome) => {
                        prewarm::open_fallback_connection(worker, self.target, priorities, chosen);
                        return outcome;
                    }
                    Tried::Silent => order.postpone(index),
                    Tried::Failed | Tried::RateLimited => {}
                }
            }
            let has_new_path = std::mem::take(&mut may_wait) && path_recovers(worker, list).await;
            if !has_new_path && !self.retry_state.next_round(self.target, self.is_safe) {
                return self.failure();
            }
        }
    }

    /// Tries up to three endpoints of a priority, and makes the retries that `retryOn` asks for.
    async fn try_priority(&mut self, index: usize, order: &PriorityOrder<'_>) -> Tried {
        let Self { target, priorities, .. } = *self;
        let Some((priority, _)) = priorities.get(index) else { return Tried::Failed };
        let (mut tried, mut was_stale) = (TriedUpstreams::default(), false);
        let mut remaining = priority.usable.clamp(if matches!(priority.scope, Scope::Remote(_)) { 2 } else { 1 }, 3);
        let mut silence = None;
        while remaining > 0 {
            let result = match self.attempt(index, order, &mut tried).await {
                ControlFlow::Break(tried) => return tried,
                ControlFlow::Continue(result) => result,
            };
            // A lost path or a stale connection is not the fault of the endpoints.
            let is_stale = result.as_ref().is_err_and(AttemptError::is_stale_connection);
            let is_excused = is_stale || result.as_ref().is_err_and(|error| error.path_lost);
            if is_stale && !std::mem::replace(&mut was_stale, true) {
                tried.local.pop();
            }
            silence = result.as_ref().err().and_then(|error| error.silence);
            let is_requested = match self.decide_retry(result) {
                ControlFlow::Break(outcome) => return Tried::Final(outcome),
                ControlFlow::Continue(retry) => retry == Retry::Requested,
            };
            // After a brief silence, another local gateway may work. A resend has no time for that: other priorities wait.
            if silence.is_some_and(|silence| silence != Silence::Brief || order.turn == Turn::Resend) {
                break;
            }
            if is_requested && target.retries.remote_localities && priorities.list.fallbacks(index).next().is_some() {
                break;
            }
            if is_requested && (target.retries.allow_previous_hosts || self.hash.is_some()) {
                (tried.local, tried.remote) = Default::default();
            }
            tried.may_repeat = is_requested;
            remaining -= u32::from(!is_excused && !is_requested);
        }
        if matches!(silence, Some(Silence::Overdue | Silence::Brief)) { Tried::Silent } else { Tried::Failed }
    }

    /// Makes one attempt and counts it, unless the priority is at its rate limit or has no endpoint left.
    async fn attempt(&mut self, index: usize, order: &PriorityOrder<'_>, tried: &mut TriedUpstreams) -> Attempted {
        let Self { worker, target, priorities, hash, .. } = *self;
        let Some((priority, upstream_cluster)) = priorities.get(index) else {
            return ControlFlow::Break(Tried::Failed);
        };
        let candidates = Candidates { target, priority, balancer: priorities.balancers.get(index), hash };
        if let Some(pause) = self.retry_state.pause.take() {
            tokio::time::sleep(pause).await;
        }
        let counted = match upstream_cluster.start_attempt(worker.number, target.deadline) {
            Ok(counted) => counted,
            Err(limit) => {
                self.rate_limited.add(target, &upstream_cluster.cluster, limit);
                return ControlFlow::Break(Tried::RateLimited);
            }
        };
        let counted = if target.is_mirror {
            counted.discard();
            None
        } else {
            Some((counted, self.call.cluster.replace(upstream_cluster)))
        };
        // It counts from its start, because its hedges begin before its end.
        self.retry_state.attempts += 1;
        let attempted = match &priority.scope {
            Scope::Remote(cluster) => self.attempt_remote(&candidates, cluster, index, order, tried).await,
            _ => ControlFlow::Continue(local::attempt(worker, &candidates, tried, self.request).await),
        };
        let ControlFlow::Continue(mut result) = attempted else {
            // A hedge has won. The cancelled attempt has neither an error nor a latency.
            counted.into_iter().for_each(|(counted, _)| counted.discard());
            return attempted;
        };
        let is_made = !result.as_ref().is_err_and(AttemptError::is_without_endpoint);
        if let Some((counted, earlier)) = counted {
            record_attempt(counted, &mut result, upstream_cluster, worker.number);
            self.call.cluster = if is_made { self.call.cluster } else { earlier };
        }
        self.retry_state.attempts -= u32::from(!is_made);
        if is_made { ControlFlow::Continue(result) } else { ControlFlow::Break(Tried::Failed) }
    }

    /// Makes an attempt in a remote cluster. A safe request is hedged if its tunnel falls silent.
    async fn attempt_remote(
        &mut self,
        candidates: &Candidates<'a>,
        cluster: &'a ClusterName,
        index: usize,
        order: &PriorityOrder<'_>,
        tried: &mut TriedUpstreams,
    ) -> Attempted {
        let Self { worker, request, is_safe, .. } = *self;
        let attempt = match RemoteAttempt::connect(worker, candidates, cluster, tried, order, &request.head).await {
            Ok(attempt) => attempt,
            Err(error) => return ControlFlow::Continue(Err(error)),
        };
        let winner = {
            let mut sending = pin!(attempt.send(request));
            let result = tokio::select! {
                biased;
                result = &mut sending => Some(result),
                () = attempt.path_becomes(PathState::Overdue), if is_safe => None,
            };
            match result {
                Some(result) => Winner::First(result),
                // Boxed, because it is rare, and because a hedge may be hedged in turn.
                None => Box::pin(self.hedge(&attempt, sending, index, order)).await,
            }
        };
        match winner {
            Winner::First(result) => ControlFlow::Continue(attempt.finish(result, tried)),
            Winner::Hedge(outcome) => ControlFlow::Break(Tried::Final(*outcome)),
        }
    }

    /// Returns the outcome for the client, or the kind of the next attempt.
    fn decide_retry(&mut self, result: Result<Outcome, AttemptError>) -> ControlFlow<Outcome, Retry> {
        let target = self.target;
        let request = self.request;
        let end = match &result {
            Ok(outcome) => {
                outcome.response.as_ref().ok().map(|response| end_of(response, &request.head.headers, target.retries))
            }
            Err(error) if error.is_diverted() => {
                self.count_hedge("diverted");
                error.end()
            }
            Err(error) => {
                target.trace().inspect(|trace| trace.fail_attempt(&error.detail));
                self.worker.telemetry.borrow().metrics.retries.with_label_values(&[error.flag.as_str()]).inc();
                error.end()
            }
        };
        if let Some(retry) = end.and_then(|end| self.retry_state.after(target, request, end, self.is_safe)) {
            match result {
                Ok(outcome) => self.keep(outcome),
                Err(error) => self.last_error = Some(error),
            }
            return ControlFlow::Continue(retry);
        }
        request.body.stop_buffering();
        let is_error = |outcome: &Outcome| outcome.is_error().unwrap_or_default();
        self.call.set_failed(result.as_ref().map_or_else(|error| !error.is_client_gone(), is_error));
        ControlFlow::Break(
            result.map_or_else(Outcome::from_error, |outcome| Outcome { flag: self.retry_state.denial, ..outcome }),
        )
    }

    /// Keeps a response that is retried: that of an application as it is, that of a sidecar as its reason.
    fn keep(&mut self, mut outcome: Outcome) {
        let Ok(response) = &outcome.response else { return };
        let failure = sidecar_failure(response);
        let reason = failure.map_or(response.status.as_str(), |flag| flag.as_str());
        let error = AttemptError::retryable_response(&outcome.upstream, reason, error_detail(response));
        self.target.trace().inspect(|trace| trace.fail_attempt(&error.detail));
        self.last_error = Some(error);
        if failure.is_none() {
            outcome.guard.take_if(|_| !response.body.is_stream());
            self.last_response = Some(Box::new(outcome));
        }
    }

    /// Returns the outcome for the client when no upstream is left.
    fn failure(&mut self) -> Outcome {
        self.call.set_failed(true);
        if self.retry_state.attempts == 0 {
            self.target.record_refusal();
        }
        if let Some(outcome) = self.last_response.take() {
            let flag = (self.retry_state.attempts > 1).then_some(ResponseFlag::UpstreamRetryLimitExceeded);
            return Outcome { flag, ..*outcome };
        }
        let last_error = self.last_error.as_ref().map(|error| error.detail.as_str());
        if let Some(detail) = self.rate_limited.describe(&self.target.state.service.name, last_error) {
            return Outcome::failed(ResponseFlag::UpstreamOverflow, detail);
        }
        Outcome::from_error(self.last_error.take().unwrap_or_else(AttemptError::no_endpoint))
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
        Err(error) if error.is_stale_connection() || error.is_without_endpoint() || error.is_overflow => {
            attempt.discard()
        }
        Err(error) if error.is_diverted() => attempt.discard(),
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
