//! Tells whether an application is so broken that its sessions have to leave it.
//!
//! No other pod has the state of a session, so a move costs its user a login or a cart. One user who reloads a broken page
//! must not cause that, although the requests of all users may come from the same caller and be for the same route. A
//! client's proxy cannot judge alone, because with a hash of the source address it sees just one session.

use std::time::Duration;

use crate::request::{offer::Decline, route_latency::is_overdue};

/// The different sessions that have to go unserved in a row.
const BROKEN_FROM: usize = 5;
/// The sessions that are remembered. Those that only wait must leave room for those that fail.
const MAX_SESSIONS: usize = 4 * BROKEN_FROM;
/// A shorter wait may be a pause of the application's runtime.
const MIN_WAIT: Duration = Duration::from_secs(2);
/// A pod with few sessions never has enough of them to prove that it hangs. So a single session may leave, alone, once this
/// many of its requests have got no answer while no other session was served.
const UNANSWERED_OF_ONE: u32 = 16;

/// The sessions that have called since the last one was served.
#[derive(Clone, Debug, Default)]
pub(super) struct Sessions(Vec<Unserved>);

#[derive(Clone, Copy, Debug)]
struct Unserved {
    session: u64,
    state: State,
}

#[derive(Clone, Copy, Debug)]
enum State {
    Waits { since: Duration, usual: Duration },
    Failed { unanswered: u32 },
}

impl Sessions {
    /// Notes that a request waits for the application. Its caller may never give up, so the wait itself has to count.
    pub(super) fn wait(&mut self, session: u64, usual: Duration, now: Duration) {
        self.entry(session, State::Waits { since: now, usual });
    }

    /// Notes that the application has begun a response, and so does not hang.
    pub(super) fn end_waits(&mut self) {
        self.0.retain(|one| matches!(one.state, State::Failed { .. }));
    }

    /// Notes that the application has served a session.
    pub(super) fn succeed(&mut self) {
        self.0.clear();
    }

    /// Notes that a request has got an error, or no answer at all.
    pub(super) fn fail(&mut self, session: u64, is_unanswered: bool) {
        let Some(state) = self.entry(session, State::Failed { unanswered: 0 }) else { return };
        let earlier = if let State::Failed { unanswered } = *state { unanswered } else { 0 };
        *state = State::Failed { unanswered: earlier.saturating_add(u32::from(is_unanswered)) };
    }

    /// Returns true if a session whose request is declined should go elsewhere.
    pub(super) fn may_leave(&self, session: u64, decline: &Decline, now: Duration) -> bool {
        let is_failed = |one: &&Unserved| match one.state {
            State::Waits { since, usual } => {
                let waited = now.saturating_sub(since);
                waited >= MIN_WAIT && is_overdue(waited, usual)
            }
            State::Failed { .. } => true,
        };
        let is_stuck = |one: &Unserved| {
            one.session == session && matches!(one.state, State::Failed { unanswered: UNANSWERED_OF_ONE.. })
        };
        // All new visitors share one number, so that does not stand for a single session.
        let may_leave_alone = session != super::Remarks::NEW_SESSION && decline.answers_nothing();
        self.0.iter().filter(is_failed).count() >= BROKEN_FROM || may_leave_alone && self.0.iter().any(is_stuck)
    }

    fn entry(&mut self, session: u64, state: State) -> Option<&mut State> {
        if self.0.len() < MAX_SESSIONS && self.0.iter().all(|one| one.session != session) {
            self.0.push(Unserved { session, state });
        }
        self.0.iter_mut().find(|one| one.session == session).map(|one| &mut one.state)
    }
}

#[cfg(test)]
mod tests;
