//! Sends a safe request elsewhere as well while its tunnel is silent. The first attempt goes on, because the tunnel may
//! recover. The first response wins, and the other attempt is cancelled.
//!
//! Only the state of the tunnel starts a hedge, never the time that an application takes.

use std::{
    pin::{Pin, pin},
    time::Duration,
};

use isthmus_mesh::name::ClusterName;

use super::{Attempts, Tried};
use crate::{
    routing::forward::{
        Hop, Outcome,
        attempt_error::AttemptResult,
        order::{PriorityOrder, Turn},
        remote::RemoteAttempt,
        retry_state::sidecar_failure,
    },
    upstream::{
        circuit_breaker::{CircuitBreaker, Counted},
        path::PathState,
    },
};

/// The tunnels of a link recover from an outage one after the other. A request gives its own tunnel this time to follow
/// another, before it is sent to the same cluster again. It is also the pause before a hedge that has failed is
/// repeated.
const RECOVERY_TIME: Duration = Duration::from_millis(500);
/// Limit of the hedges of one attempt, including those that a rate limit refuses.
const MAX_HEDGES: usize = 10;
/// The error in the spans of the attempt that lost.
const CANCELLED: &str = "cancelled, because another attempt was answered first";

/// The attempt whose result counts.
pub(super) enum Winner {
    First(AttemptResult),
    /// The outcome is final.
    Hedge(Box<Outcome>),
}

/// Where the hedges of one attempt can go.
struct Destinations<'a> {
    first: &'a RemoteAttempt<'a>,
    /// The priority of the first attempt. It is `None` once a hedge to that priority has failed.
    own: Option<usize>,
    others: PriorityOrder<'a>,
    /// True if the cluster of the first attempt was out of reach a moment ago.
    is_recovering: bool,
    /// The priorities that were silent or at their rate limit.
    unavailable: Vec<usize>,
    /// Counts the hedge as a retry in flight.
    admission: Option<Counted>,
}

impl Destinations<'_> {
    /// Waits until a hedge is due and has somewhere to go. Returns its priority.
    async fn next(&mut self) -> usize {
        self.admission = None;
        let updates = &self.first.worker.shared.path_updates;
        loop {
            let (index, turn) = updates.wait_for(|| self.find()).await;
            if turn == Turn::Resend && self.is_recovering {
                tokio::time::sleep(RECOVERY_TIME).await;
                self.is_recovering = false;
            } else if self.admit() {
                self.others.turn = turn;
                self.others.take(index);
                return index;
            }
        }
    }

    /// Prefers the cluster of the first attempt if only one of its gateways or tunnels has failed.
    fn find(&mut self) -> Option<(usize, Turn)> {
        let state = self.first.path_state();
        let has_other_path = self.first.worker.shared.path_state(self.first.cluster) == PathState::Up;
        self.is_recovering |= !has_other_path;
        let own = self.own.filter(|_| state >= PathState::Suspect && has_other_path).map(|own| (own, Turn::Resend));
        let other = self.others.alternative_to(self.first.cluster, state).map(|other| (other, Turn::First));
        if self.is_recovering { other.or(own) } else { own.or(other) }
    }

    /// An overdue request is probably processed twice, so its hedge is within the DestinationRule's limit of retries.
    /// Beyond that limit the request waits until the tunnel is suspect.
    fn admit(&mut self) -> bool {
        let breaker = self.first.target.breaker.filter(|_| self.first.path_state() < PathState::Suspect);
        match breaker.map(CircuitBreaker::admit_retry).transpose() {
            Ok(admission) => {
                self.admission = admission;
                true
            }
            Err(_) => {
                self.others.moves_when_overdue = false;
                false
            }
        }
    }

    /// Notes that a hedge got no response. Returns true if the next one should come after a pause.
    fn record_failure(&mut self, index: usize, may_recover: bool) -> bool {
        if self.others.turn == Turn::Resend {
            self.own = self.own.filter(|_| may_recover);
            self.is_recovering = true;
            return false;
        }
        if may_recover {
            self.others.postpone(index);
        }
        let is_repeated = self.unavailable.contains(&index);
        self.unavailable.push(index);
        is_repeated
    }
}

impl Attempts<'_> {
    /// Waits for the response to an attempt at the priority `index` whose tunnel is silent, and hedges it meanwhile.
    pub(super) async fn hedge(
        &mut self,
        first: &RemoteAttempt<'_>,
        sending: Pin<&mut dyn Future<Output = AttemptResult>>,
        index: usize,
        order: &PriorityOrder<'_>,
    ) -> Winner {
        let mut others = order.fork();
        // A route without retries is hedged only once the tunnel is suspect.
        others.moves_when_overdue &= self.target.retries.attempts > 0;
        let destinations = Destinations {
            first,
            own: Some(index),
            others,
            is_recovering: false,
            unavailable: vec![],
            admission: None,
        };
        // A hedge overwrites what the records know of the first attempt, so that is saved in case the first attempt
        // wins.
        let counted = self.tally.last_attempt();
        let details = self.target.details.map(|details| (details, details.last_attempt()));
        let trace = self.target.trace().map(|trace| (trace, trace.select_attempt(None)));
        // A hedge is in a hurry, and asks nobody whether it is welcome.
        let makes_offers = std::mem::take(&mut self.offers.is_on);
        let are_possible = std::mem::take(&mut self.offers.are_possible);
        let winner = self.race(pin!(first.unless_lost(sending)), destinations).await;
        self.offers.is_on = makes_offers;
        self.offers.are_possible = are_possible;
        let has_first_won = matches!(winner, Winner::First(_));
        if let Some((trace, spans_of_first)) = trace {
            let spans_of_hedge = trace.select_attempt(spans_of_first);
            let won = if has_first_won { spans_of_first } else { spans_of_hedge };
            let lost = if has_first_won { spans_of_hedge } else { spans_of_first };
            trace.select_attempt(lost);
            trace.fail_attempt(CANCELLED);
            trace.select_attempt(won);
        }
        // The records of a request describe its last attempt, which is now the first one again.
        if has_first_won {
            self.tally.restore(counted);
            self.retry_state.denial = None;
            if let Some((details, attempt)) = details {
                details.restore_attempt(attempt);
            }
        }
        winner
    }

    async fn race(
        &mut self,
        mut sending: Pin<&mut dyn Future<Output = AttemptResult>>,
        mut destinations: Destinations<'_>,
    ) -> Winner {
        let mut should_pause = false;
        for _ in 0..MAX_HEDGES {
            let next = async {
                if should_pause {
                    tokio::time::sleep(RECOVERY_TIME).await;
                }
                destinations.next().await
            };
            let index = tokio::select! {
                biased;
                result = &mut sending => return Winner::First(result),
                index = next => index,
            };
            if !self.retry_state.may_hedge(self.target, self.request) {
                break;
            }
            self.record_hop(destinations.first.cluster, index);
            let (tried, result) = self.run_beside(sending.as_mut(), index, &destinations.others).await;
            match (tried, result) {
                (Some(Tried::Final(outcome)), _) if is_from_application(&outcome) => {
                    self.count_hedge("won");
                    return Winner::Hedge(Box::new(outcome));
                }
                (tried, Some(result)) => {
                    self.count_hedge(if tried.is_none() { "lost" } else { "failed" });
                    return Winner::First(result);
                }
                (tried, None) => {
                    self.count_hedge("failed");
                    let may_recover = matches!(tried, Some(Tried::Silent | Tried::RateLimited));
                    should_pause = destinations.record_failure(index, may_recover);
                }
            }
        }
        Winner::First(sending.await)
    }

    /// Tries a priority while the first attempt goes on. Returns what has ended of the two.
    async fn run_beside(
        &mut self,
        sending: Pin<&mut dyn Future<Output = AttemptResult>>,
        index: usize,
        order: &PriorityOrder<'_>,
    ) -> (Option<Tried>, Option<AttemptResult>) {
        let mut hedge = pin!(self.try_priority(index, order));
        tokio::select! {
            biased;
            result = sending => {
                // If the first attempt fails, the hedge is its retry.
                let is_over = result.as_ref().err().is_none_or(|error| error.is_client_gone());
                let tried = if is_over { None } else { Some(hedge.await) };
                (tried, Some(result))
            }
            tried = &mut hedge => (Some(tried), None),
        }
    }

    fn record_hop(&self, silent: &ClusterName, index: usize) {
        if let Some((priority, _)) = self.priorities.get(index) {
            let detail = || format!("the tunnel to {silent} is silent, so the request is sent here as well");
            self.target.hops.record(|| Hop::new("hedge", priority.scope.to_string(), detail()));
        }
    }

    pub(super) fn count_hedge(&self, result: &str) {
        self.worker.telemetry.borrow().metrics.hedges.with_label_values(&[result]).inc();
    }
}

/// The error of a proxy does not win, because the first attempt may still get a response.
fn is_from_application(outcome: &Outcome) -> bool {
    outcome.response.as_ref().is_ok_and(|response| sidecar_failure(response).is_none())
}
