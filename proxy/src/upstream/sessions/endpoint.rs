//! Decides which failures of sessions the default outlier detection counts against an endpoint.

use std::time::Duration;

use isthmus_mesh::request::{
    internal::sessions::{Session, SessionLog},
    remarks::Remarks,
};

use super::recent::Recent;

/// An endpoint that has only failed for this time is ejected, even if all those sessions may be one client's. The sessions
/// that would prove its fault may never return.
const PATIENCE: Duration = Duration::from_secs(10);

/// This many sessions can prove a fault by their number.
const ENOUGH_KEYS: usize = 5;

/// The sessions of one endpoint.
#[derive(Debug, Default)]
pub(crate) struct EndpointSessions {
    log: SessionLog<()>,
    callers: Recent<2>,
    /// The keys that have counted since the last success or ejection.
    counted: Vec<u64>,
    failing_since: Option<Duration>,
    has_returning_sessions: bool,
    /// The first keys that were served, up to [`ENOUGH_KEYS`].
    first_keys: Vec<u64>,
}

impl EndpointSessions {
    pub(crate) fn serve(&mut self, session: Session, now: Duration) {
        // A health check has no key, and does not show that the endpoint serves another caller.
        if session.counted_key() != Remarks::NEW_SESSION {
            self.callers.add(session.caller, now);
        }
        self.has_returning_sessions = self.has_returning_sessions || self.log.has_served(session);
        let has_room = self.first_keys.len() < ENOUGH_KEYS;
        if has_room && session.key != Remarks::NEW_SESSION && !self.first_keys.contains(&session.key) {
            self.first_keys.push(session.key);
        }
        self.log.serve(session);
        self.end_failures();
    }

    /// Returns true if any key has been served more than once.
    pub(crate) fn has_returning_sessions(&self) -> bool {
        self.has_returning_sessions
    }

    /// Returns true if the endpoint has too few sessions to prove a fault by their number, and has long failed them all.
    /// An ejection then moves no session that is served.
    pub(crate) fn fails_its_few_sessions(&self, now: Duration) -> bool {
        (1..ENOUGH_KEYS).contains(&self.first_keys.len())
            && self.first_keys.iter().all(|key| self.counted.contains(key))
            && self.failing_since.is_some_and(|since| now.saturating_sub(since) >= PATIENCE)
    }

    /// Ends the run of failures.
    pub(crate) fn end_failures(&mut self) {
        self.log.retain(|()| false);
        self.counted.clear();
        self.failing_since = None;
    }

    /// Notes a failure, and returns true if it counts. `limit` failures in a row eject the endpoint. `is_guarded`: the
    /// sidecar of the endpoint sends sessions away by itself, so an ejection is only a shortcut.
    pub(crate) fn fail(&mut self, session: Session, limit: u32, is_guarded: bool, now: Duration) -> bool {
        self.log.entry(session, ());
        let since = *self.failing_since.get_or_insert(now);
        if self.counted.len() + 1 < limit as usize {
            let is_first = !self.counted.contains(&session.counted_key());
            if is_first {
                self.counted.push(session.counted_key());
            }
            return is_first;
        }
        // The next failure that counts ejects the endpoint.
        self.log.evidence(|()| true).is_some_and(|evidence| {
            let serves_others = |caller| self.callers.at(now).any(|served| served != caller);
            let is_proven = evidence.hits_served_sessions && !evidence.only_caller.is_some_and(serves_others);
            is_proven || !is_guarded && now.saturating_sub(since) >= PATIENCE
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn session(caller: u64, key: u64) -> Session {
        Session { caller, key, is_new: false }
    }

    /// Returns an endpoint that has served the keys 1 to 30 of caller 1.
    fn serving() -> EndpointSessions {
        let mut endpoint = EndpointSessions::default();
        (1..=30).for_each(|key| endpoint.serve(session(1, key), Duration::ZERO));
        endpoint
    }

    /// Lets the keys of a caller fail, and returns the key whose failure is the fifth that counts.
    fn ejecting(endpoint: &mut EndpointSessions, caller: u64, keys: impl Iterator<Item = u64>) -> Option<u64> {
        keys.filter(|key| endpoint.fail(session(caller, *key), 5, false, Duration::ZERO)).nth(4)
    }

    #[test]
    fn five_sessions_of_the_only_caller_eject_an_endpoint() {
        assert_eq!(ejecting(&mut serving(), 1, 1..30), Some(5));
        assert_eq!(ejecting(&mut EndpointSessions::default(), 1, 1..30), Some(5), "it has never worked");
    }

    #[test]
    fn invented_keys_eject_an_endpoint_only_if_it_serves_nobody_for_long_and_has_no_sidecar() {
        let mut endpoint = serving();
        assert_eq!(ejecting(&mut endpoint, 1, 100..200), None);
        assert_eq!(
            [true, false].map(|is_guarded| endpoint.fail(session(1, 200), 5, is_guarded, PATIENCE)),
            [false, true]
        );
    }

    #[test]
    fn an_endpoint_with_few_sessions_is_broken_once_it_has_long_failed_them_all() {
        let mut endpoint = EndpointSessions::default();
        (1..=2).for_each(|key| endpoint.serve(session(1, key), Duration::ZERO));
        endpoint.fail(session(1, 1), 5, false, Duration::ZERO);
        assert!(!endpoint.fails_its_few_sessions(PATIENCE));
        endpoint.fail(session(1, 2), 5, false, Duration::ZERO);
        assert_eq!([Duration::ZERO, PATIENCE].map(|now| endpoint.fails_its_few_sessions(now)), [false, true]);
    }

    #[test]
    fn sessions_return_once_a_key_is_served_again() {
        let mut endpoint = serving();
        (0..2).for_each(|_| endpoint.serve(session(1, Remarks::NEW_SESSION), Duration::ZERO));
        assert!(!endpoint.has_returning_sessions());
        [1, 100].into_iter().for_each(|key| endpoint.serve(session(1, key), Duration::ZERO));
        assert!(endpoint.has_returning_sessions());
    }

    #[test]
    fn the_served_keys_of_one_caller_eject_an_endpoint_only_once_another_caller_fails_too() {
        let mut endpoint = serving();
        (100..200).for_each(|key| endpoint.serve(session(2, key), Duration::ZERO));
        assert_eq!(ejecting(&mut endpoint, 2, 100..200), None);
        assert!(endpoint.fail(session(1, 1), 5, false, Duration::ZERO));
    }
}
