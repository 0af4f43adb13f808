//! The sessions of one caller on one route, at one pod.

use std::time::Duration;

use crate::{
    ending::Ending,
    request::{
        admission::{Admission, Arrival, CallerId, Declined, Ticket},
        offer::Offer,
        remarks::Remarks,
        route_latency::{RouteClass, Wait},
    },
};

const LATENCY: Duration = Duration::from_millis(10);
const PATIENCE: Duration = Duration::from_secs(1);

#[derive(Default)]
struct Pod {
    admission: Admission,
    now: Duration,
}

impl Pod {
    /// Returns a pod that knows its usual latency.
    fn healthy() -> Self {
        let mut pod = Self::default();
        for session in 1..=50 {
            assert!(pod.serves(session, Ending::Success));
        }
        pod
    }

    fn offer(&mut self, session: u64, is_final: bool) -> Result<Ticket, Declined> {
        let route = Some(RouteClass::of(b"/cart"));
        let offer = Some(Offer::default());
        let arrival = Arrival { caller: CallerId(1), is_foreign: false, route, is_upload: false, offer };
        let remarks = Remarks { session: Some(session), is_final, ..Remarks::default() };
        self.admission.admit(&arrival, remarks, self.now, 0.5)
    }

    /// Does what a client's proxy does. `None`: the session goes elsewhere.
    fn deliver(&mut self, session: u64) -> Option<Ticket> {
        match self.offer(session, false) {
            Ok(ticket) => Some(ticket),
            Err(declined) if declined.remarks.ends_session => None,
            Err(_) => Some(self.offer(session, true).expect("a final offer is never declined")),
        }
    }

    /// Lets a request end in this way. Returns false if its session goes elsewhere.
    fn serves(&mut self, session: u64, ending: Ending) -> bool {
        let Some(ticket) = self.deliver(session) else { return false };
        if ending == Ending::Unanswered {
            self.now += PATIENCE;
            self.admission.abandoned(&ticket, Wait::AfterRequest(PATIENCE), self.now, 0.5);
        } else {
            self.now += LATENCY;
            self.admission.answered(&ticket, ending, Wait::AfterRequest(LATENCY), self.now);
            self.admission.ended(&ticket, ending, self.now, 0.5);
        }
        true
    }
}

#[test]
fn the_errors_of_one_session_move_nobody() {
    let mut pod = Pod::healthy();
    assert!((0..100).all(|_| pod.serves(1, Ending::Error)));
    assert!(pod.offer(2, false).is_err(), "the pod still tells that requests fail");
    assert!((1..30).all(|session| pod.deliver(session).is_some()));
}

#[test]
fn a_session_that_keeps_giving_up_moves_no_other_and_leaves_only_while_nobody_is_served() {
    let mut pod = Pod::healthy();
    assert_eq!((0..100).position(|_| !pod.serves(1, Ending::Unanswered)), Some(16));
    assert!((2..30).all(|session| pod.deliver(session).is_some()));
    assert!(pod.serves(2, Ending::Success) && pod.deliver(1).is_some());
}

#[test]
fn new_visitors_count_as_one_session_that_never_leaves_alone() {
    let mut pod = Pod::healthy();
    assert!((0..100).all(|_| pod.serves(Remarks::NEW_SESSION, Ending::Unanswered)));
}

#[test]
fn sessions_leave_a_pod_that_fails_five_of_them_and_return_once_it_serves_one() {
    for ending in [Ending::Error, Ending::Unanswered] {
        let mut pod = Pod::healthy();
        assert_eq!((1..100).find(|session| !pod.serves(*session, ending)), Some(6), "{ending:?}");
        pod.now += Duration::from_secs(10);
        assert!((1..30).all(|session| pod.serves(session, Ending::Success)), "{ending:?}");
    }
}

#[test]
fn sessions_leave_a_pod_that_hangs_although_nobody_gives_up() {
    let leaves = |sessions: u64| {
        let mut pod = Pod::healthy();
        (0..100).any(|request| {
            pod.now += PATIENCE / 10;
            pod.deliver(1 + request % sessions).is_none()
        })
    };
    assert_eq!([1, 4, 5, 30].map(leaves), [false, false, true, true]);
}
