//! The sessions on one route, at one pod.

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
    /// The caller of the next requests.
    caller: CallerId,
    /// True if the next requests get their cookie only now.
    is_new_session: bool,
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
        let arrival = Arrival { caller: self.caller, is_foreign: false, route, is_upload: false, offer };
        let remarks =
            Remarks { session: Some(session), is_new_session: self.is_new_session, is_final, ..Remarks::default() };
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

#[test]
fn invented_keys_move_no_session_that_the_pod_has_served() {
    for ending in [Ending::Error, Ending::Unanswered] {
        let mut pod = Pod::healthy();
        pod.is_new_session = true;
        assert!(pod.serves(77, Ending::Success));
        pod.is_new_session = false;
        for invented in 1_000..1_100 {
            pod.serves(invented, ending);
        }
        assert!((1..30).chain([77]).all(|session| pod.deliver(session).is_some()), "{ending:?}");
    }
}

#[test]
fn a_session_leaves_at_its_first_failure_if_the_pod_has_failed_five_new_ones() {
    let mut pod = Pod::healthy();
    assert_eq!((1_000..1_100).find(|session| !pod.serves(*session, Ending::Error)), Some(1_005));
    assert!(pod.serves(1, Ending::Error));
    assert!(pod.deliver(1).is_none());
}

#[test]
fn the_sessions_of_one_caller_move_those_of_another_only_once_that_fails_too() {
    let mut pod = Pod::healthy();
    pod.caller = CallerId(2);
    // The requests hang, and so fill the queue that all callers share.
    assert!((0..100).any(|request| {
        pod.now += PATIENCE / 10;
        pod.deliver(1 + request % 5).is_none()
    }));
    pod.caller = CallerId(3);
    assert!(pod.offer(20, false).is_err());
    assert!(pod.deliver(20).is_some());
    pod.now += PATIENCE * 3;
    assert!(pod.deliver(21).is_none());
}
