//! The attempts of one request: which priority and endpoint comes next.

mod hedging;
mod results;
mod spilling;

use std::{ops::ControlFlow, pin::pin, rc::Rc, sync::Arc};

use isthmus_mesh::{
    name::ClusterName,
    request::{priority::Scope, response_flag::is_safe, retry::Retry},
};

use self::hedging::Winner;
use super::{
    Candidates, Outcome, OutgoingRequest, PriorityOrder, Restrictions, Silence, Target, TriedUpstreams,
    attempt_error::AttemptError,
    candidates::choose_part,
    local,
    offers::{Mark, Offers},
    order::Turn,
    prewarm,
    remote::RemoteAttempt,
    retry_state::{RetryState, sidecar_failure},
    tally::Tally,
};
use crate::{
    clock::now,
    snapshot::{Priorities, ServiceState},
    upstream::path::PathState,
    worker::Worker,
};

/// Failed attempts in one priority after which the next priority gets the request.
const MAX_FAILURES_PER_PRIORITY: u32 = 3;

/// What became of a request in one priority.
#[expect(clippy::large_enum_variant, reason = "a box would cost each request an allocation")]
enum Tried {
    /// The client gets this outcome.
    Final(Outcome),
    /// The next priority may be tried.
    Failed,
    /// The next priority may be tried, and this one later: no stream could be opened, perhaps because its path is
    /// silent.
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
    tally: &'a Tally<'a>,
    offers: Offers,
    request: &'a OutgoingRequest,
    hash: Option<u64>,
    /// True if the request may be sent again after an upstream has processed it: its method is safe, and it has no
    /// body.
    is_safe: bool,
    retry_state: RetryState,
    last_error: Option<AttemptError>,
    /// The response of an application, which the client gets if no further attempt reaches one.
    last_response: Option<Box<Outcome>>,
    restrictions: Restrictions,
}

impl<'a> Attempts<'a> {
    pub(super) fn new(
        worker: &'a Rc<Worker>,
        target: &'a Target<'a>,
        priorities: &'a Priorities,
        request: &'a OutgoingRequest,
        hash: Option<u64>,
        tally: &'a Tally<'a>,
        offers: Offers,
    ) -> Self {
        let is_safe = request.body.is_empty() && is_safe(request.head.method.as_str());

        Self {
            worker,
            target,
            priorities,
            tally,
            offers,
            request,
            hash,
            is_safe,
            retry_state: RetryState::default(),
            last_error: None,
            last_response: None,
            restrictions: Restrictions::default(),
        }
    }

    /// Tries the chosen priority and then its fallbacks, and all of them again while the route's policy asks for it.
    /// Continues with a newer state of the service if only that has an endpoint left to try.
    pub(super) async fn run(&mut self, mut chosen: usize) -> ControlFlow<Outcome, Arc<ServiceState>> {
        let Self { worker, priorities, .. } = *self;
        let mut order = PriorityOrder::new(&worker.shared, &priorities.list, chosen, self.hash);
        loop {
            while let Some(index) = order.advance(&self.restrictions) {
                match self.try_priority(index, &order).await {
                    Tried::Final(outcome) => {
                        prewarm::open_fallback_connection(worker, self.target, priorities, chosen);
                        return ControlFlow::Break(outcome);
                    }
                    Tried::Silent => order.postpone(index),
                    Tried::Failed | Tried::RateLimited => {}
                }
                self.restrictions.has_failed = self.retry_state.attempts > 0;
                // A decline is no failure, so it does not open the way to every fallback. Boxed, because it is rare.
                if let Some(from) = self.offers.spilling().map(|declines| declines.first_priority()) {
                    chosen = match Box::pin(self.spill(from)).await {
                        ControlFlow::Break(outcome) => return ControlFlow::Break(outcome),
                        ControlFlow::Continue(fallback) => fallback,
                    };
                    self.restrictions.has_failed = self.retry_state.attempts > 0;
                    order.restart(chosen);
                }
            }
            if self.retry_state.is_granted()
                && let Some(newer) = worker.shared.snapshot.load().successor(self.target.state)
            {
                return ControlFlow::Continue(newer);
            }
            if order.restart_with_new_path().await {
                continue;
            }
            if !self.retry_state.next_round(self.target, self.is_safe) {
                return ControlFlow::Break(self.failure());
            }
            order.restart(chosen);
        }
    }

    /// Makes the remaining attempts with a newer state of the service.
    pub(super) async fn resume(self, newer: Arc<ServiceState>) -> Outcome {
        let target = self.target.with_state(&newer);
        let mut attempts: Attempts<'_> = self;
        let Some((priorities, chosen)) = target.choose_priority(attempts.hash) else { return attempts.failure() };
        attempts.target = &target;
        attempts.priorities = priorities;
        match attempts.run(chosen).await {
            ControlFlow::Break(outcome) => outcome,
            ControlFlow::Continue(newer) => Box::pin(attempts.resume(newer)).await,
        }
    }

    /// Tries up to three endpoints of a priority, and makes the retries that `retryOn` asks for.
    async fn try_priority(&mut self, index: usize, order: &PriorityOrder<'_>) -> Tried {
        let Self { target, priorities, .. } = *self;
        let Some((priority, upstream_cluster)) = priorities.get(index) else { return Tried::Failed };
        let mut tried = TriedUpstreams::default();
        let mut was_stale = false;
        // A remote cluster gets two attempts even if it has one endpoint, because the fault may lie with a gateway.
        let min_attempts = if matches!(priority.scope, Scope::Remote(_)) { 2 } else { 1 };
        let mut remaining = priority.usable.clamp(min_attempts, MAX_FAILURES_PER_PRIORITY);
        let mut silence = None;
        while remaining > 0 {
            let result = match self.attempt(index, order, &mut tried).await {
                // All endpoints of one part are ejected, and the priority may have other parts.
                ControlFlow::Break(Tried::Failed) if tried.part.is_some() => {
                    tried.failed_parts.refused.extend(tried.part.take());
                    continue;
                }
                ControlFlow::Break(tried) => return tried,
                ControlFlow::Continue(result) => result,
            };
            if let Err(AttemptError { declined: Some(declined), .. }) = &result {
                match self.after_decline(declined, priority, &mut tried) {
                    ControlFlow::Break(tried) => return tried,
                    ControlFlow::Continue(()) => continue,
                }
            }
            let is_part_refused = tried.part.is_some_and(|part| note_part_failure(&mut tried, part, &result));
            // A lost path, a stale connection or an outdated split is not the fault of the endpoints.
            let is_stale = result.as_ref().is_err_and(AttemptError::is_stale_connection);
            let is_path_lost = result.as_ref().is_err_and(|error| error.path_lost);
            let is_excused = is_stale || is_part_refused || is_path_lost;
            // The endpoint of a stale connection may be picked again, but only once, so that it cannot use up all
            // attempts.
            let is_first_stale = is_stale && !was_stale;
            if is_first_stale {
                was_stale = true;
                // The endpoint of a session is forgotten below, also in a remote cluster.
                if self.hash.is_none() {
                    tried.local.pop();
                }
            }
            silence = result.as_ref().err().and_then(|error| error.silence);
            let retry = match self.decide_retry(result, &mut tried) {
                ControlFlow::Break(outcome) => return Tried::Final(outcome),
                ControlFlow::Continue(retry) => retry,
            };
            if retry.stays_in_cluster(target.retries, self.is_safe) {
                self.restrictions.begun_in = Some(upstream_cluster.cluster.clone());
            }
            let is_requested = retry == Retry::Requested;
            if is_requested && !self.is_safe && !target.retries.remote_localities {
                self.restrictions.spills_within = Some(upstream_cluster.cluster.clone());
            }
            // A silent cluster is left. The exception is a brief silence, after which another local gateway may work.
            // A resend does not try that gateway, because other priorities are waiting for their turn.
            if silence.is_some_and(|silence| silence != Silence::Brief || order.turn == Turn::Resend) {
                break;
            }
            // With `retryRemoteLocalities`, a retry goes to the next priority if there is one.
            if is_requested && target.retries.remote_localities && priorities.list.fallbacks(index).next().is_some() {
                break;
            }
            // The retry may return to the same endpoint if the route allows that, or if a hash binds the request to it.
            if is_requested && (target.retries.allow_previous_hosts || self.hash.is_some()) {
                tried.local.clear();
                tried.remote.clear();
            }
            tried.may_repeat = is_requested;
            // No other endpoint has the state of a session. So its request moves on only if it cannot be delivered, or
            // once its endpoint is ejected.
            let stays = self.hash.is_some() && (retry == Retry::Elsewhere || is_path_lost || is_first_stale);
            if stays {
                tried.forget_last();
            }
            // The retries that `retryOn` asks for, and those of a session, are limited by the route's `attempts` instead.
            if !is_excused && !is_requested && !stays {
                remaining -= 1;
            }
        }
        if matches!(silence, Some(Silence::Overdue | Silence::Brief)) { Tried::Silent } else { Tried::Failed }
    }

    /// Makes one attempt and counts it, unless the priority is at its rate limit or has no endpoint left.
    async fn attempt(&mut self, index: usize, order: &PriorityOrder<'_>, tried: &mut TriedUpstreams) -> Attempted {
        let Self { worker, target, priorities, hash, .. } = *self;
        let Some((priority, upstream_cluster)) = priorities.get(index) else {
            return ControlFlow::Break(Tried::Failed);
        };
        let parts = priorities.parts.get(index);
        if parts.is_some() && tried.declined == 0 {
            tried.part_seed = hash.or_else(|| Some(fastrand::u64(..)));
        }
        let part = choose_part(target, parts, &tried.failed_parts, tried.part_seed);
        tried.part = part.map(|(part, _)| part);
        let priority = part.map_or(priority, |(_, narrowed)| narrowed);
        let candidates = Candidates { target, priority, balancer: priorities.balancers.get(index), hash };
        if let Some(pause) = self.retry_state.pause.take() {
            tokio::time::sleep(pause).await;
        }
        let Some(attempt) = self.restrictions.start_attempt(target, upstream_cluster, worker.number) else {
            return ControlFlow::Break(Tried::RateLimited);
        };
        let began = attempt.began();
        let earlier = self.tally.begin_attempt(upstream_cluster, began);
        // The attempt counts from its start, because its hedges begin before it ends.
        self.retry_state.attempts += 1;
        let mark = self.offers.mark(priority, priorities.list.fails_when_full(), self.tally);
        // If a hedge wins, the cancelled attempt has neither an error nor a latency.
        let result = match &priority.scope {
            Scope::Remote(cluster) => self.attempt_remote(&candidates, cluster, index, order, tried, &mark).await?,
            _ => self.attempt_local(&candidates, tried, &mark).await,
        };
        match &result {
            // Nothing was attempted, so what was counted above is taken back.
            Err(error) if error.is_without_endpoint() => {
                self.tally.restore(earlier);
                self.retry_state.attempts -= 1;
                return ControlFlow::Break(Tried::Failed);
            }
            // The request counts for the cluster that takes it or, if it fails for want of room, for its first choice.
            Err(AttemptError { declined: Some(declined), .. }) => {
                self.tally.forget_attempt(earlier);
                self.offers.add(declined, index, priority, now().saturating_sub(began));
            }
            _ => self.tally.end_attempt(&result),
        }
        ControlFlow::Continue(result)
    }

    /// Makes an attempt at an endpoint of the local cluster.
    async fn attempt_local(
        &self,
        candidates: &Candidates<'a>,
        tried: &mut TriedUpstreams,
        mark: &Mark,
    ) -> Result<Outcome, AttemptError> {
        let state = self.target.state;
        // An ejected endpoint is better than none, but not than one that has merely declined.
        let is_allowed = |index: &usize| self.offers.spilling().is_none() || !self.target.is_ejected(*index);
        let of_login = self.hash.and_then(|_| local::endpoint_of_login(candidates, tried, self.request));
        let picked = of_login.or_else(|| candidates.pick_local(tried));
        let index = picked.filter(is_allowed).ok_or_else(AttemptError::no_endpoint)?;
        tried.local.push(index);
        if let Some(stats) = state.endpoint_stats.get(index) {
            self.tally.set_endpoint(stats);
        }
        let result = local::attempt(self.worker, candidates, index, self.request, mark, self.tally).await;
        if let Err(AttemptError { declined: Some(declined), .. }) = &result
            && let Some(endpoint) = state.endpoints.local.get(index)
        {
            self.tally.declined(endpoint.id.as_str(), &endpoint.locality.zone, declined);
        }
        result
    }

    /// Makes an attempt in a remote cluster. A safe request is hedged if its tunnel falls silent.
    async fn attempt_remote(
        &mut self,
        candidates: &Candidates<'a>,
        cluster: &'a ClusterName,
        index: usize,
        order: &PriorityOrder<'_>,
        tried: &mut TriedUpstreams,
        mark: &Mark,
    ) -> Attempted {
        let Self { worker, request, is_safe, .. } = *self;
        let attempt = match RemoteAttempt::connect(worker, candidates, cluster, tried, order, request).await {
            Ok(attempt) => attempt,
            Err(error) => return ControlFlow::Continue(Err(error)),
        };
        self.tally.set_endpoint(&attempt.connection.endpoint_stats);
        self.tally.set_connected(&attempt.connection.peer);
        let winner = {
            let mut sending = pin!(attempt.send(request, mark));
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
            Winner::First(result) => {
                if let Err(AttemptError { declined: Some(declined), .. }) = &result {
                    let accept = &attempt.connection.accept;
                    self.tally.declined(&accept.endpoint_id, &accept.zone, declined);
                }
                ControlFlow::Continue(attempt.finish(result, tried))
            }
            Winner::Hedge(outcome) => {
                attempt.log_cancelled();
                ControlFlow::Break(Tried::Final(*outcome))
            }
        }
    }
}

/// Notes that an attempt at a part has reached no application, if so. Returns true if a gateway has refused it.
fn note_part_failure(tried: &mut TriedUpstreams, part: usize, result: &Result<Outcome, AttemptError>) -> bool {
    let is_refused = result.as_ref().is_err_and(|error| error.is_refused);
    let is_unanswered = match result {
        Ok(outcome) => outcome.response.as_ref().is_ok_and(|response| sidecar_failure(response).is_some()),
        // These errors say nothing about the part, and avoiding it would change the shares.
        Err(error) => !error.is_stale_connection() && !error.path_lost,
    };
    if is_refused {
        tried.failed_parts.refused.push(part);
    } else if is_unanswered {
        tried.failed_parts.unanswered.push(part);
    }
    is_refused
}
