//! Decides in the server's sidecar whether an [offer](super::offer) is delivered to the application or declined.
//!
//! The sidecar of a pod sees the requests of all its callers, so it can tell that the pod is behind or failing when each of
//! 300 callers hardly has a request in flight. It needs no stated capacity and no report from the application. A wrong
//! decision costs a detour, and never a request, because the client comes back if nobody else is better.
//!
//! | module | question |
//! | --- | --- |
//! | `queue` | Do more requests wait than the application works on? |
//! | `failures`, `history` | Do the requests of this caller fail? |
//!
//! Time is an argument: the reading of any monotonic clock.

mod failures;
mod history;
mod queue;
#[cfg(test)]
mod tests;

use std::time::Duration;

use self::{
    failures::Failures,
    queue::{Place, Queues},
};
use super::{
    offer::{Cause, Decline, Offer, fails_clearly_less},
    route_latency::{RouteClass, RouteLatencies, Wait},
};
use crate::ending::Ending;

/// An endpoint is clearly faster than another if that one takes this many times as long.
const CLEARLY_SLOWER: f64 = 1.3;
/// Fewer failures than this percentage are not worth the search for a better cluster.
const MIN_PERCENT_TO_LEAVE: u8 = 20;

/// The workload that sends a request, such as a hash of its identity.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct CallerId(pub u64);

/// What the decision depends on in a request.
#[derive(Clone, Copy, Debug)]
pub struct Arrival {
    /// Who sends it.
    pub caller: CallerId,
    /// True if the caller is in another cluster.
    pub is_foreign: bool,
    /// `None`: its latency says nothing about the application, as that of a tunnel.
    pub route: Option<RouteClass>,
    /// True if its body may take long. It waits for the application only from [`Admission::uploaded`] on.
    pub is_upload: bool,
    /// `None`: it has to be delivered.
    pub offer: Option<Offer>,
}

/// A request that was delivered. It is handed back with [`Admission::answered`] or [`Admission::abandoned`].
#[derive(Clone, Copy, Debug)]
pub struct Ticket {
    caller: CallerId,
    route: Option<RouteClass>,
    is_offer: bool,
    /// The usual latency of its route. `None`: it never counts as a waiting request.
    usual: Option<Duration>,
    began: Duration,
    /// `None`: it does not count as a waiting request.
    place: Option<Place>,
}

impl Ticket {
    /// Returns when the request was delivered.
    #[must_use]
    pub fn began(&self) -> Duration {
        self.began
    }
}

/// The state of one port of an application.
#[derive(Clone, Debug, Default)]
pub struct Admission {
    routes: RouteLatencies,
    queues: Queues,
    failures: Failures,
    /// The usual latency of the last request that had one.
    last_usual: Option<Duration>,
}

impl Admission {
    /// Returns why an offer should go elsewhere, or `None` if the request is to be delivered.
    pub fn decline(&mut self, arrival: &Arrival, now: Duration) -> Option<Decline> {
        let offer = arrival.offer?;
        let usual = arrival.route.and_then(|route| self.routes.usual(route));
        if usual.is_none() && arrival.route.is_some_and(|route| self.routes.seems_to_hang(route, now)) {
            return Some(Decline { cause: Cause::Hanging, failure_percent: 100, wait: Duration::ZERO });
        }
        // A route without a history would wait in the same queue as the requests before it.
        let usual = usual.or(offer.usual).or(self.last_usual);
        let standing = self.failures.standing(arrival.caller, now);
        let of_queue = usual.and_then(|usual| self.queues.decline(usual, arrival.is_foreign, now));
        if standing.is_paused {
            let cause = match standing.last_failure {
                Ending::Unanswered if usual.is_some_and(|usual| self.queues.answers_slowly(usual, now)) => {
                    Cause::Overloaded
                }
                Ending::Unanswered => Cause::Hanging,
                // A pod that also has no room must not pass for the lesser evil.
                _ => of_queue.map_or(Cause::Failing, |decline| decline.cause),
            };
            let failure_percent = standing.percent.max(1);
            return Some(Decline { cause, failure_percent, wait: of_queue.map_or(Duration::ZERO, |it| it.wait) });
        }
        if of_queue.is_some() {
            return of_queue;
        }
        let first_choice = offer.first_choice?;
        // A fault that all endpoints share, such as a slow database or the caller's quota, is no reason to move.
        let is_better = match first_choice.failure_percent {
            0 => self.is_faster(first_choice.wait, usual, now),
            100 => fails_clearly_less(standing.percent, 100),
            1..MIN_PERCENT_TO_LEAVE if arrival.is_foreign && first_choice.wait.is_zero() => false,
            // The first choice still serves some requests, so the gain is too small for the risk of overloading a cluster.
            _ if arrival.is_foreign && usual.is_some_and(|usual| self.queues.is_busy(usual, now)) => false,
            percent => {
                let own_percent = self.failures.expected_percent(arrival.caller, now);
                let spares_queue = !first_choice.wait.is_zero() && own_percent <= percent;
                fails_clearly_less(own_percent, percent)
                    || spares_queue && self.is_faster(first_choice.wait, usual, now)
            }
        };
        (!is_better).then_some(Decline { cause: Cause::NoBetter, failure_percent: 0, wait: Duration::ZERO })
    }

    /// Returns true unless recent answers say that a request would take about as long here.
    fn is_faster(&mut self, others_wait: Duration, usual: Option<Duration>, now: Duration) -> bool {
        let wait = usual.and_then(|usual| self.queues.expected_wait(usual, now));
        wait.is_none_or(|wait| wait.mul_f64(CLEARLY_SLOWER) < others_wait)
    }

    /// Counts a request that is delivered. `random` is from 0 to 1.
    pub fn deliver(&mut self, arrival: &Arrival, now: Duration, random: f64) -> Ticket {
        let Arrival { caller, route, offer, .. } = *arrival;
        let is_offer = offer.is_some();
        let is_of_failing_caller = self.failures.begin(caller, is_offer, now, random);
        // Requests that hang because of what one caller asks for would make the pod look full to all other callers.
        let counted_route = route.filter(|_| !is_of_failing_caller);
        // A new pod that hangs from the start learns no latency of its own, so it goes by the client's.
        let usual = counted_route.and_then(|route| self.routes.usual(route).or_else(|| offer?.usual));
        self.last_usual = usual.or(self.last_usual);
        let mut ticket = Ticket { caller, route, is_offer, usual, began: now, place: None };
        if !arrival.is_upload {
            self.uploaded(&mut ticket, now);
        }
        ticket
    }

    /// Notes that the application has a whole request, which it has not answered yet.
    pub fn uploaded(&mut self, ticket: &mut Ticket, now: Duration) {
        ticket.place = ticket.usual.and_then(|usual| self.queues.enter(usual, now));
    }

    /// Counts the head of a response. The request is not judged before [`Self::ended`], because its body may still fail.
    pub fn answered(&mut self, ticket: &Ticket, ending: Ending, wait: Wait, now: Duration) {
        let is_success = ending == Ending::Success;
        if let Some(place) = &ticket.place {
            self.queues.answered(place, wait.duration(), ending, now);
        }
        if let Some(route) = ticket.route.filter(|_| is_success) {
            // If requests come although they were declined, their latency may be the new normal, and is learnt slowly.
            let has_queued = ticket.is_offer && ticket.place.is_some_and(|place| place.has_queued);
            self.routes.answered(route, wait, has_queued, now);
        }
    }

    /// Counts how a request that was answered has ended. `random` is from 0 to 1.
    pub fn ended(&mut self, ticket: &Ticket, ending: Ending, now: Duration, random: f64) {
        self.failures.record(ticket.caller, ending, ticket.began, now, random);
    }

    /// Counts a request whose caller has given up before the response. `random` is from 0 to 1.
    pub fn abandoned(&mut self, ticket: &Ticket, wait: Wait, now: Duration, random: f64) {
        // A route that was never answered may be a long poll. It is judged by itself, and leaves its caller's record clean.
        let is_overdue = ticket.route.is_some_and(|route| self.routes.abandoned(route, wait, false, now));
        if let Some(place) = &ticket.place {
            self.queues.abandoned(place, wait.duration(), is_overdue, now);
        }
        if is_overdue {
            self.ended(ticket, Ending::Unanswered, now, random);
        }
    }

    /// Forgets a request that has not reached the application after all.
    pub fn withdraw(&mut self, ticket: &Ticket, now: Duration) {
        if let Some(place) = &ticket.place {
            self.queues.abandoned(place, Duration::ZERO, false, now);
        }
    }
}
