//! Tells whether an application is so broken that its sessions have to leave it.
//!
//! No other pod has the state of a session, so a move costs its user a login or a cart. One user who reloads a broken page
//! must not cause that, although the requests of all users may come from the same caller and be for the same route. A
//! client's proxy cannot judge alone, because with a hash of the source address it sees just one session.

use std::time::Duration;

use crate::request::{
    internal::sessions::{Session, SessionLog},
    offer::Decline,
    remarks::Remarks,
    route_latency::is_overdue,
};

/// A shorter wait may be a pause of the application's runtime.
const MIN_WAIT: Duration = Duration::from_secs(2);
/// A pod with few sessions never has enough of them to prove that it hangs. So a single session may leave, alone, once this
/// many of its requests have got no answer while no other session was served.
const UNANSWERED_OF_ONE: u32 = 16;

/// The sessions that were served, and those that have called since.
#[derive(Clone, Debug, Default)]
pub(super) struct Sessions(SessionLog<State>);

#[derive(Clone, Copy, Debug)]
enum State {
    Waits { since: Duration, usual: Duration },
    Failed { unanswered: u32 },
}

impl Sessions {
    /// Notes that a request waits for the application. Its caller may never give up, so the wait itself has to count.
    pub(super) fn wait(&mut self, session: Session, usual: Duration, now: Duration) {
        self.0.entry(session, State::Waits { since: now, usual });
    }

    /// Notes that the application has begun a response, and so does not hang.
    pub(super) fn end_waits(&mut self) {
        self.0.retain(|state| matches!(state, State::Failed { .. }));
    }

    /// Notes that the application has served a session.
    pub(super) fn succeed(&mut self, session: Session) {
        self.0.serve(session);
    }

    /// Notes that a request has got an error, or no answer at all.
    pub(super) fn fail(&mut self, session: Session, is_unanswered: bool) {
        let Some(state) = self.0.entry(session, State::Failed { unanswered: 0 }) else { return };
        let earlier = if let State::Failed { unanswered } = *state { unanswered } else { 0 };
        *state = State::Failed { unanswered: earlier.saturating_add(u32::from(is_unanswered)) };
    }

    /// Returns true if a session whose request is declined should go elsewhere.
    pub(super) fn may_leave(&self, session: Session, decline: &Decline, now: Duration) -> bool {
        let is_failure = |state: &State| match *state {
            State::Waits { since, usual } => {
                let waited = now.saturating_sub(since);
                waited >= MIN_WAIT && is_overdue(waited, usual)
            }
            State::Failed { .. } => true,
        };
        let own = self.0.state(session);
        let is_broken = self.0.evidence(is_failure).is_some_and(|evidence| {
            // What a single caller meets moves only its own sessions. It may be a front end, and have all of them.
            let concerns_caller = evidence.only_caller.is_none_or(|caller| caller == session.caller);
            // Keys that may be invented move a session only if it has no state here, or has met the fault itself.
            let concerns_session =
                evidence.hits_served_sessions || !self.0.has_served(session) || own.is_some_and(is_failure);
            concerns_caller && concerns_session
        });
        let is_stuck = matches!(own, Some(State::Failed { unanswered: UNANSWERED_OF_ONE.. }));
        // All new visitors share one number, so that does not stand for a single session.
        let may_leave_alone = session.counted_key() != Remarks::NEW_SESSION && decline.answers_nothing();
        is_broken || may_leave_alone && is_stuck
    }
}

#[cfg(test)]
mod tests;
