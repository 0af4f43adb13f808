//! Decides which failures and latencies of sessions the load report counts against a cluster, and so the limits of a
//! FailoverPolicy.
//!
//! Control compares the reports of different proxies, but all users of an ingress or a front end are in one report. So
//! the proxy leaves out what a single client keeps failing at, for as long as the cluster serves other clients.

use std::time::Duration;

use isthmus_mesh::request::{
    internal::sessions::{ServedKeys, Session},
    remarks::Remarks,
};

use super::{
    client::{Client, Run, Sender},
    latency::Latencies,
    recent::Recent,
};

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
    failures: Run,
    is_last_result_failure: bool,
    /// True if two clients have failed with no success since the first of them.
    fails_several: bool,
    latencies: Latencies,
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
        let client = match self.sender(session, now) {
            Sender::One(client) => client,
            // Only the sessions of users can show a fault.
            Sender::Stranger => return !self.serves_others(now),
            Sender::Many => return true,
        };
        self.keys.remove(session.key);
        self.failures.add(client);
        self.fails_several |= self.failures.has_just_begun() && self.is_last_result_failure;
        self.is_last_result_failure = true;
        self.failures.is_short() || !self.serves_others(now)
    }

    /// Notes the latency of an attempt, and returns the latency that counts. It is called before [`Self::serve`].
    pub(crate) fn counted_latency(&mut self, session: Session, latency: Duration, now: Duration) -> Duration {
        match self.sender(session, now) {
            Sender::One(client) => {
                // A health check has no key, and may be fast while all users wait.
                if session.counted_key() != Remarks::NEW_SESSION {
                    self.latencies.add_witness(client, latency, now);
                }
                self.latencies.count(client, latency, now)
            }
            Sender::Stranger => self.latencies.count_stranger(latency, now),
            Sender::Many => latency,
        }
    }

    fn sender(&self, session: Session, now: Duration) -> Sender {
        if self.callers.at(now).count() >= MANY_CALLERS {
            Sender::One(Client::Caller(session.caller))
        } else if self.has_returning_sessions() && !self.served.contains(session) {
            Sender::Stranger
        } else if session.key == Remarks::NEW_SESSION {
            Sender::Many
        } else {
            Sender::One(Client::Key(session.key))
        }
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

    const FAST: Duration = Duration::from_millis(10);
    const SLOW: Duration = Duration::from_secs(2);

    /// Serves a request, and returns true if it counts as slow.
    fn is_slow(cluster: &mut ClusterSessions, session: Session, latency: Duration, now: Duration) -> bool {
        let counted = cluster.counted_latency(session, latency, now);
        cluster.serve(session, now);
        counted > FAST
    }

    /// Lets caller 0 get 100 slow responses, each after a response to key 1. Returns how many of the 100 count as slow.
    fn slow_beside(mut cluster: ClusterSessions, of_other: Duration, key: impl Fn(u64) -> u64) -> usize {
        let counts = |request: &u64| {
            is_slow(&mut cluster, session(1, 1), of_other, NOW);
            is_slow(&mut cluster, session(0, key(*request)), SLOW, NOW)
        };
        (0..100).filter(counts).count()
    }

    #[test]
    fn the_slow_responses_of_one_client_stop_counting_while_others_are_fast() {
        assert_eq!(slow_beside(serving(1), FAST, |_| 30), 3);
        assert_eq!(slow_beside(serving(1), FAST, |request| 1_000 + request), 0, "it invents keys");
        assert_eq!(slow_beside(serving(10), FAST, |request| 10 + request % 2 * 10), 3, "it has several sessions");
    }

    #[test]
    fn all_slow_responses_count_if_another_client_waits_too() {
        assert_eq!(slow_beside(serving(1), SLOW, |_| 30), 100);
        assert_eq!(slow_beside(serving(1), SLOW, |request| 1_000 + request), 100);
        let mut cluster = serving(1);
        is_slow(&mut cluster, session(0, 1), SLOW, NOW);
        assert!((0..100).all(|_| is_slow(&mut cluster, session(0, 2), SLOW, NOW)), "one client sends most requests");
    }

    #[test]
    fn all_slow_responses_count_if_only_health_checks_have_been_fast_lately() {
        let later = Duration::from_secs(60);
        let mut cluster = serving(1);
        is_slow(&mut cluster, session(0, 1), FAST, NOW);
        for _ in 0..100 {
            is_slow(&mut cluster, session(0, Remarks::NEW_SESSION), FAST, later);
            assert!(is_slow(&mut cluster, session(0, 2), SLOW, later));
        }
    }
}
