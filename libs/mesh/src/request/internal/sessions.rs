//! Weighs the sessions that an endpoint has failed. The client's proxy and the server's proxy both judge by this.
//!
//! A client can invent any number of keys, so five failed keys need not be five users. Two things tell them apart: a key
//! that was only just invented has never been served, and all keys of one client come from one caller. Neither is enough
//! alone, because a client can get its keys served first, and because all users of a front end share one caller.

use std::collections::BTreeSet;

use crate::request::remarks::Remarks;

/// The different sessions that have to go unserved in a row.
const BROKEN_FROM: usize = 5;
/// The unserved sessions of one caller that are remembered. Those that only wait must leave room for those that fail.
const MAX_OF_CALLER: usize = 4 * BROKEN_FROM;
/// The same for all callers. Both limits hold separately for keys that were served before and for other keys, so that
/// invented keys take no room from the sessions of users.
const MAX_OF_ALL: usize = 2 * MAX_OF_CALLER;
/// A served key is remembered until at least this many other keys have been served.
const SERVED_KEYS: usize = 1024;

/// Whose request it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Session {
    /// The workload, or the visitor of an ingress.
    pub caller: u64,
    /// The hash of its key, or [`Remarks::NEW_SESSION`] if it has no key.
    pub key: u64,
    /// True if the proxy has made the key for this request, as a new cookie.
    pub is_new: bool,
}

impl Session {
    /// Returns the key under which its failures count. A client that keeps no cookies has a new key for each request.
    #[must_use]
    pub fn counted_key(self) -> u64 {
        if self.is_new { Remarks::NEW_SESSION } else { self.key }
    }
}

/// The keys that were served last.
#[derive(Clone, Debug, Default)]
pub struct ServedKeys {
    recent: BTreeSet<u64>,
    earlier: BTreeSet<u64>,
}

impl ServedKeys {
    /// Notes that a session was served.
    pub fn add(&mut self, session: Session) {
        if session.key != Remarks::NEW_SESSION && self.recent.insert(session.key) && self.recent.len() >= SERVED_KEYS {
            self.earlier = std::mem::take(&mut self.recent);
        }
    }

    /// Returns true if a session has been served before.
    #[must_use]
    pub fn contains(&self, session: Session) -> bool {
        self.recent.contains(&session.key) || self.earlier.contains(&session.key)
    }
}

/// The sessions that an endpoint has served, and those that it has left unserved since the last success. `T` is what has
/// become of an unserved session.
#[derive(Clone, Debug)]
pub struct SessionLog<T> {
    served: ServedKeys,
    unserved: Vec<Unserved<T>>,
}

#[derive(Clone, Copy, Debug)]
struct Unserved<T> {
    caller: u64,
    key: u64,
    was_served: bool,
    state: T,
}

/// What the failed sessions of an endpoint show.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Evidence {
    /// True if five of them had been served before, or all that the endpoint has served if those are fewer.
    pub hits_served_sessions: bool,
    /// `None`: they have come from several callers.
    pub only_caller: Option<u64>,
}

impl<T> Default for SessionLog<T> {
    fn default() -> Self {
        Self { served: ServedKeys::default(), unserved: vec![] }
    }
}

impl<T> SessionLog<T> {
    /// Notes that a session was served, which ends the run of failures.
    pub fn serve(&mut self, session: Session) {
        self.served.add(session);
        self.unserved.clear();
    }

    /// Returns true if a session has been served before.
    #[must_use]
    pub fn has_served(&self, session: Session) -> bool {
        self.served.contains(session)
    }

    /// Returns the state of a session that has gone unserved since the last success.
    #[must_use]
    pub fn state(&self, session: Session) -> Option<&T> {
        self.unserved.get(self.position(session)?).map(|one| &one.state)
    }

    /// Returns the state of an unserved session, which is `initial` at first. `None`: there is no room for the session.
    pub fn entry(&mut self, session: Session, initial: T) -> Option<&mut T> {
        if self.position(session).is_none() {
            let was_served = self.has_served(session);
            let alike = || self.unserved.iter().filter(|one| one.was_served == was_served);
            let of_caller = alike().filter(|one| one.caller == session.caller).count();
            if of_caller < MAX_OF_CALLER && alike().count() < MAX_OF_ALL {
                let key = session.counted_key();
                self.unserved.push(Unserved { caller: session.caller, key, was_served, state: initial });
            }
        }
        let position = self.position(session)?;
        self.unserved.get_mut(position).map(|one| &mut one.state)
    }

    /// Forgets the unserved sessions whose state fails this test.
    pub fn retain(&mut self, is_kept: impl Fn(&T) -> bool) {
        self.unserved.retain(|one| is_kept(&one.state));
    }

    /// Weighs the unserved sessions whose state counts as a failure. `None`: they are too few to show anything.
    pub fn evidence(&self, is_failure: impl Fn(&T) -> bool) -> Option<Evidence> {
        let failed: Vec<_> = self.unserved.iter().filter(|one| is_failure(&one.state)).collect();
        let keys: BTreeSet<_> = failed.iter().map(|one| one.key).collect();
        if keys.len() < BROKEN_FROM {
            return None;
        }
        let served_keys: BTreeSet<_> = failed.iter().filter(|one| one.was_served).map(|one| one.key).collect();
        let all_served = self.served.recent.len().max(self.served.earlier.len());
        let caller = failed.first()?.caller;
        Some(Evidence {
            hits_served_sessions: served_keys.len() >= BROKEN_FROM.min(all_served),
            only_caller: failed.iter().all(|one| one.caller == caller).then_some(caller),
        })
    }

    fn position(&self, session: Session) -> Option<usize> {
        self.unserved.iter().position(|one| one.caller == session.caller && one.key == session.counted_key())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn session(caller: u64, key: u64) -> Session {
        Session { caller, key, is_new: false }
    }

    #[test]
    fn a_key_that_keeps_returning_outlasts_any_number_of_others() {
        let mut served = ServedKeys::default();
        for key in 2..10_000 {
            served.add(session(0, if key % 500 == 0 { 1 } else { key }));
        }
        assert_eq!([1, 2, 9_001].map(|key| served.contains(session(0, key))), [true, false, true]);
    }

    #[test]
    fn invented_keys_leave_room_for_served_sessions_and_for_other_callers() {
        let mut log = SessionLog::default();
        log.serve(session(1, 1));
        for key in 100..1_000 {
            log.entry(session(1, key), ());
        }
        assert_eq!(log.evidence(|()| true), Some(Evidence { hits_served_sessions: false, only_caller: Some(1) }));
        log.entry(session(1, 1), ());
        log.entry(session(2, 2), ());
        assert_eq!(log.evidence(|()| true), Some(Evidence { hits_served_sessions: true, only_caller: None }));
    }
}
