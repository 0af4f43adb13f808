//! Counts a request that ends without a response, because its client gives up or the timeout of its route passes.

use std::time::Duration;

use isthmus_http::Method;
use isthmus_mesh::{ending::Ending, request::outlier::RequestResult};

use super::{Delivery, LastAttempt, Link, Tally};
use crate::{
    clock::{Expiry, now},
    upstream::path::PathState,
};

/// A connection that is not open after this time counts as one that cannot be made. A client that gives up sooner may have
/// interrupted a sound handshake, and can do so again and again, because each abort closes a connection of HTTP/1.1.
const MIN_CONNECT_WAIT: Duration = Duration::from_millis(100);

impl Tally<'_> {
    /// Counts a request whose client has given up, or whose route's timeout has passed.
    pub(in crate::routing::forward) fn give_up(&self) {
        if self.is_counted.replace(true) {
            return;
        }
        let now = now();
        let has_waited = self.request.head.method != Method::CONNECT && !self.target.is_mirror;
        let is_overdue = has_waited && self.target.state.experience.lock().abandoned(self.route, self.wait(now), now);
        let is_unanswered = is_overdue || self.is_timed_out();
        let last = self.last.borrow();
        if let Some(last) = &*last {
            self.abandon_attempt(last, is_unanswered, now);
        }
        self.record_request(last.as_ref(), if is_unanswered { Ending::Unanswered } else { Ending::Success }, now);
        if self.spill.borrow().is_some() {
            self.target.state.experience.lock().spilled(false, now);
        }
    }

    /// Counts an attempt for its cluster and its endpoint, unless it has ended before.
    fn abandon_attempt(&self, attempt: &LastAttempt, is_unanswered: bool, now: Duration) {
        let Some(began) = attempt.began else { return };
        // A silent tunnel says nothing about the endpoint.
        let is_silent =
            self.is_remote(attempt) && self.worker.shared.path_state(&attempt.cluster.cluster) >= PathState::Overdue;
        let is_unreachable = attempt.link == Link::Connecting && now.saturating_sub(began) >= MIN_CONNECT_WAIT;
        let delivery = if is_unreachable || is_silent { Delivery::Failed } else { self.delivery_by_link(attempt) };
        if is_unanswered && !is_silent && (self.is_timed_out() || is_unreachable || self.target.counts_aborts()) {
            self.observe(attempt, RequestResult::NoResponse, delivery);
        }
        self.record_attempt(attempt, is_unanswered, delivery, began);
    }

    fn is_timed_out(&self) -> bool {
        self.target.expiry.is_some_and(Expiry::is_set)
    }
}

impl Drop for Tally<'_> {
    fn drop(&mut self) {
        self.give_up();
    }
}
