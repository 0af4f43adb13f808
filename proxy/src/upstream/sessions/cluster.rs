//! Decides which failures of sessions the load report counts against a cluster, and so the limits of a FailoverPolicy.
//!
//! Control compares the reports of different proxies, but all users of an ingress or a front end are in one report. So
//! the proxy leaves out what a single client keeps failing at, for as long as the cluster serves other clients.

use std::time::Duration;

use isthmus_mesh::request::{
    internal::sessions::{ServedKeys, Session},
    remarks::Remarks,
};

use super::recent::Recent;

/// The failures of one client in a row that count. If a fault hits several clients at random, few of their runs are longer.
const COUNTED_IN_A_ROW: u32 = 3;
/// A proxy that serves this many callers sees the addresses of its users. With fewer, a caller may be a front end.
const MANY_CALLERS: usize = 3;

/// The sessions of one cluster.
#[derive(Debug, Default)]
pub(crate) struct ClusterSessions {
    served: ServedKeys,
    keys: Recent<2>,
    /// The callers of sessions that have returned. Health checks have no such sessions.
    callers: Recent<MANY_CALLERS>,
    /// A bit for each of the last successes, which is set if its session had been served before.
    returns: u64,
    /// The number of those bits.
    successes: u32,
    /// The client that has failed last, and its failures since that of another client.
    run: Option<(Client, u32)>,
    is_last_result_failure: bool,
    /// True if two clients have failed with no success since the first of them.
    fails_several: bool,
}

/// The closest that a proxy gets to one user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Client {
    Caller(u64),
    Key(u64),
}

impl ClusterSessions {
    pub(crate) fn serve(&mut self, session: Session, now: Duration) {
        let has_returned = self.served.contains(session);
        self.returns = (self.returns << 1) | u64::from(has_returned);
        self.successes = (self.successes + 1).min(u64::BITS);
        if has_returned {
            self.callers.add(session.caller, now);
        }
        if session.counted_key() != Remarks::NEW_SESSION {
            self.keys.add(session.key, now);
        }
        self.served.add(session);
        self.is_last_result_failure = false;
        self.fails_several = false;
    }

    /// Notes a failure, and returns true if it counts.
    pub(crate) fn fail(&mut self, session: Session, now: Duration) -> bool {
        let client = if self.callers.at(now).count() >= MANY_CALLERS {
            Client::Caller(session.caller)
        } else if self.has_returning_sessions() && !self.served.contains(session) {
            // One client can invent any number of such keys, so only the sessions of users can show a fault.
            return !self.serves_others(now);
        } else if session.key == Remarks::NEW_SESSION {
            // Most requests have no session here, so they stand for many clients.
            return true;
        } else {
            Client::Key(session.key)
        };
        self.keys.remove(session.key);
        let earlier = self.run.filter(|(last, _)| *last == client).map_or(0, |(_, failures)| failures);
        self.fails_several |= earlier == 0 && self.is_last_result_failure;
        self.is_last_result_failure = true;
        self.run = Some((client, earlier.saturating_add(1)));
        earlier < COUNTED_IN_A_ROW || !self.serves_others(now)
    }

    /// Returns true if a quarter of the requests are of sessions that were served before. The keys of a cache may all
    /// differ, and an unknown key is then no reason for doubt.
    fn has_returning_sessions(&self) -> bool {
        self.returns != 0 && self.returns.count_ones() * 4 >= self.successes
    }

    fn serves_others(&self, now: Duration) -> bool {
        !self.fails_several && self.keys.at(now).next().is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::ZERO;

    fn session(caller: u64, key: u64) -> Session {
        Session { caller, key, is_new: false }
    }

    /// Returns a cluster that has served the keys 1 to 30 twice, to this many callers.
    fn serving(callers: u64) -> ClusterSessions {
        let mut cluster = ClusterSessions::default();
        (1..=30).chain(1..=30).for_each(|key| cluster.serve(session(key % callers, key), NOW));
        cluster
    }

    /// Lets 100 requests of caller 0 fail, and returns how many of them count.
    fn counted(cluster: &mut ClusterSessions, key: impl Fn(u64) -> u64, now: Duration) -> usize {
        (0..100).filter(|request| cluster.fail(session(0, key(*request)), now)).count()
    }

    #[test]
    fn the_failures_of_one_client_stop_counting_while_others_are_served() {
        assert_eq!(counted(&mut serving(1), |_| 30, NOW), 3);
        assert_eq!(counted(&mut serving(1), |request| 1_000 + request, NOW), 0, "it invents keys");
        assert_eq!(counted(&mut serving(10), |request| 10 + request % 2 * 10, NOW), 3, "it has several sessions");
    }

    #[test]
    fn all_failures_count_if_two_sessions_of_the_only_caller_fail() {
        assert_eq!(counted(&mut serving(1), |request| 1 + request % 2, NOW), 100);
        assert_eq!(counted(&mut serving(1), |request| if request == 0 { 1 } else { 2 }, NOW), 100);
    }

    #[test]
    fn all_failures_count_if_nobody_else_is_served() {
        assert_eq!(counted(&mut ClusterSessions::default(), |_| 1, NOW), 100);
        assert_eq!(counted(&mut serving(1), |_| 1, Duration::from_secs(60)), 100);
        let mut cluster = ClusterSessions::default();
        (0..100).for_each(|_| cluster.serve(session(0, 1), NOW));
        assert_eq!(counted(&mut cluster, |_| 1, NOW), 100);
    }

    #[test]
    fn all_failures_count_if_keys_never_return() {
        let mut cluster = ClusterSessions::default();
        (1..=100).for_each(|key| cluster.serve(session(0, key), NOW));
        assert_eq!(counted(&mut cluster, |request| 1_000 + request, NOW), 100);
    }
}
