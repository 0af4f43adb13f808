//! Learns how the streamed responses of each route go on after their head, and tells a hang there from an idle stream.
//!
//! Only responses that end by themselves teach anything. A subscription that its callers always cancel has no usual silence,
//! so it may be silent for ever.

use std::time::Duration;

use super::route_latency::{RouteClass, RouteLatencies, Wait};
use crate::ending::Ending;

/// A response is at the pace of its reader once this many bytes have passed, because buffers may be full by then.
pub const FLOWING_BYTES: u64 = 64 << 10;
/// Longer responses are subscriptions, whose number says nothing about a queue.
const MAX_DURATION: Duration = Duration::from_secs(60);

/// What has become of the body of a response that began well.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum BodyEvent {
    /// [`FLOWING_BYTES`] have passed. One of the other events follows.
    Flowing,
    /// It has ended.
    Ended {
        /// How it has ended.
        ending: Ending,
        /// The longest time for which the application has sent nothing.
        silence: Duration,
    },
    /// Its caller has left.
    Abandoned {
        /// For how long the application had sent nothing by then.
        silence: Duration,
    },
}

/// The body of one response.
#[derive(Clone, Copy, Debug)]
pub struct OpenBody {
    route: RouteClass,
    began: Duration,
    is_flowing: bool,
    /// True if its caller was still sending when it began, so that the application may be waiting for that caller.
    is_duplex: bool,
    /// False if its caller has brought its end about.
    teaches: bool,
    /// True if it has probably waited behind other requests.
    pub(super) has_queued: bool,
}

impl OpenBody {
    /// Begins with the head of a response.
    #[must_use]
    pub fn new(route: RouteClass, wait: Wait, now: Duration) -> Self {
        let is_duplex = matches!(wait, Wait::WhileSending(_));
        Self { route, began: now, is_flowing: false, is_duplex, teaches: true, has_queued: false }
    }

    /// Notes that the caller has sent all of its request. A conversation that ends after that went at the caller's pace.
    pub fn note_complete_request(&mut self) {
        self.teaches = !self.is_duplex;
    }

    pub(super) fn is_duplex(&self) -> bool {
        self.is_duplex
    }

    pub(super) fn age(&self, now: Duration) -> Duration {
        now.saturating_sub(self.began)
    }
}

/// The usual bodies of the routes of one service.
#[derive(Clone, Debug, Default)]
pub(super) struct UsualBodies {
    /// From the head until a body ends or flows.
    durations: RouteLatencies,
    silences: RouteLatencies,
}

impl UsualBodies {
    /// Returns how long a body usually takes until it ends or flows.
    pub(super) fn duration(&self, route: RouteClass) -> Option<Duration> {
        self.durations.usual(route).filter(|usual| *usual <= MAX_DURATION)
    }

    /// Learns from an event. Returns how the request has ended, unless it goes on.
    pub(super) fn observe(&mut self, body: &mut OpenBody, event: BodyEvent, now: Duration) -> Option<Ending> {
        let OpenBody { route, is_flowing, is_duplex, teaches, has_queued, .. } = *body;
        let age = Wait::AfterRequest(body.age(now));
        // The length of a conversation says nothing about a queue.
        let is_timed = !is_flowing && !is_duplex;
        match event {
            BodyEvent::Flowing => {
                body.is_flowing = true;
                if is_timed {
                    self.durations.answered(route, age, has_queued, now);
                }
                None
            }
            BodyEvent::Ended { ending: Ending::Success, silence } => {
                if is_timed {
                    self.durations.answered(route, age, has_queued, now);
                }
                if teaches {
                    self.silences.answered(route, Wait::AfterRequest(silence), has_queued, now);
                }
                Some(Ending::Success)
            }
            BodyEvent::Ended { ending, .. } => Some(ending),
            BodyEvent::Abandoned { silence } => {
                if is_timed {
                    self.durations.abandoned(route, age, false, now);
                }
                let is_overdue = self.silences.abandoned(route, Wait::AfterRequest(silence), false, now);
                Some(if is_overdue { Ending::Unanswered } else { Ending::Success })
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn observe(bodies: &mut UsualBodies, path: &str, event: BodyEvent) -> Option<Ending> {
        let route = RouteClass::of(path.as_bytes());
        let mut body = OpenBody::new(route, Wait::AfterRequest(Duration::ZERO), Duration::ZERO);
        bodies.observe(&mut body, event, 5 * SECOND)
    }

    #[test]
    fn a_silent_conversation_hangs_only_where_the_application_usually_ends_it() {
        for (is_ended_by_caller, expected) in [(false, Ending::Unanswered), (true, Ending::Success)] {
            let mut bodies = UsualBodies::default();
            let route = RouteClass::of(b"/chat");
            let begin = || OpenBody::new(route, Wait::WhileSending(Duration::ZERO), Duration::ZERO);
            for _ in 0..40 {
                let mut body = begin();
                if is_ended_by_caller {
                    body.note_complete_request();
                }
                bodies.observe(&mut body, BodyEvent::Ended { ending: Ending::Success, silence: SECOND / 10 }, SECOND);
            }
            assert_eq!(
                bodies.observe(&mut begin(), BodyEvent::Abandoned { silence: 2 * SECOND }, SECOND),
                Some(expected)
            );
            assert_eq!(bodies.duration(route), None);
        }
    }

    #[test]
    fn a_silence_is_a_hang_only_where_responses_usually_end_without_one() {
        let mut bodies = UsualBodies::default();
        let abandoned = |silence| BodyEvent::Abandoned { silence };
        for _ in 0..40 {
            observe(&mut bodies, "/chat", BodyEvent::Ended { ending: Ending::Success, silence: SECOND / 10 });
            assert_eq!(observe(&mut bodies, "/events", abandoned(60 * SECOND)), Some(Ending::Success));
        }
        assert_eq!(
            observe(&mut bodies, "/chat", abandoned(SECOND / 10)),
            Some(Ending::Success),
            "a user has stopped it"
        );
        assert_eq!(observe(&mut bodies, "/chat", abandoned(2 * SECOND)), Some(Ending::Unanswered));
        assert_eq!(bodies.duration(RouteClass::of(b"/chat")), Some(5 * SECOND));
        assert_eq!(bodies.duration(RouteClass::of(b"/events")), None);
    }
}
