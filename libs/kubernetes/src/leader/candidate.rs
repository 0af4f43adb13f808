//! The decisions of one candidate, without I/O. Clocks of different machines are never compared: a Lease has expired if
//! this candidate has seen it unchanged for its whole duration. A leader steps down well before others can regard its
//! Lease as expired.

use std::time::Duration;

/// Validity of a Lease.
pub const LEASE_DURATION: Duration = Duration::from_secs(15);
/// A leader steps down if it has not renewed its Lease for this long; shorter than [`LEASE_DURATION`], which the others
/// wait for.
pub const RENEW_DEADLINE: Duration = Duration::from_secs(10);

/// The content of a Lease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseRecord {
    /// Identity of the holder; empty if there is none.
    pub holder: String,
    /// Changes with every write.
    pub resource_version: String,
    /// Its validity.
    pub duration: Duration,
    /// How often the holder has changed.
    pub transitions: i32,
}

/// What to do next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseAction {
    /// Write the Lease, with this number of transitions. It is held once the API server has accepted the write.
    Write(i32),
    /// Leave it to its holder.
    Wait,
}

/// One candidate.
#[derive(Clone, Debug)]
pub struct Candidate {
    name: String,
    /// The last observed record, and since when it is unchanged.
    observed: Option<(LeaseRecord, Duration)>,
    /// When the leadership of this candidate ends.
    leader_until: Option<Duration>,
}

impl Candidate {
    /// Creates a candidate; no other process may ever have the same identity.
    #[must_use]
    pub fn new(name: String) -> Self {
        Self { name, observed: None, leader_until: None }
    }

    /// Its identity.
    #[must_use]
    pub fn identity(&self) -> &str {
        &self.name
    }

    /// Decides about the Lease as read at `now`; `None` if it does not exist.
    pub fn observe(&mut self, record: Option<LeaseRecord>, now: Duration) -> LeaseAction {
        let Some(record) = record else { return LeaseAction::Write(0) };
        if record.holder == self.name {
            return LeaseAction::Write(record.transitions);
        }
        self.leader_until = None;
        let acquire = LeaseAction::Write(record.transitions.saturating_add(1));
        if record.holder.is_empty() {
            return acquire;
        }
        match &self.observed {
            Some((previous, since)) if *previous == record => {
                if now.saturating_sub(*since) >= record.duration.max(LEASE_DURATION) {
                    acquire
                } else {
                    LeaseAction::Wait
                }
            }
            _ => {
                self.observed = Some((record, now));
                LeaseAction::Wait
            }
        }
    }

    /// The API server has accepted the write that began at `sent_at`.
    pub fn on_written(&mut self, sent_at: Duration) {
        self.leader_until = Some(sent_at + RENEW_DEADLINE);
    }

    /// The Lease was released.
    pub fn on_released(&mut self) {
        self.leader_until = None;
    }

    /// When the leadership ends; `None` if this is not the leader.
    #[must_use]
    pub fn leader_until(&self, now: Duration) -> Option<Duration> {
        self.leader_until.filter(|until| now < *until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn seconds(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn held_by(holder: &str, version: &str) -> Option<LeaseRecord> {
        Some(LeaseRecord {
            holder: holder.into(),
            resource_version: version.into(),
            duration: LEASE_DURATION,
            transitions: 3,
        })
    }

    #[test]
    fn a_lease_expires_when_it_is_unchanged_for_its_whole_duration() {
        let mut b = Candidate::new("b".into());
        assert_eq!(b.observe(held_by("a", "1"), seconds(100)), LeaseAction::Wait);
        assert_eq!(b.observe(held_by("a", "2"), seconds(110)), LeaseAction::Wait);
        assert_eq!(b.observe(held_by("a", "2"), seconds(124)), LeaseAction::Wait, "it was renewed at 110 s");
        assert_eq!(b.observe(held_by("a", "2"), seconds(125)), LeaseAction::Write(4));
        b.on_written(seconds(125));
        assert!(b.leader_until(seconds(134)).is_some() && b.leader_until(seconds(135)).is_none());
        assert_eq!(b.observe(held_by("b", "3"), seconds(127)), LeaseAction::Write(3), "the leader renews its Lease");
    }

    #[test]
    fn a_free_lease_is_acquired_at_once_and_a_lost_one_ends_the_leadership() {
        let mut b = Candidate::new("b".into());
        assert_eq!(b.observe(None, seconds(0)), LeaseAction::Write(0));
        b.on_written(seconds(0));
        assert_eq!(b.observe(held_by("", "1"), seconds(1)), LeaseAction::Write(4));
        b.on_written(seconds(1));
        assert_eq!(b.observe(held_by("a", "2"), seconds(2)), LeaseAction::Wait);
        assert_eq!(b.leader_until(seconds(2)), None);
    }

    proptest! {
        /// Candidates read and write at random times, some pause for long, and writes arrive late: at no time do two of
        /// them regard themselves as the leader.
        #[test]
        fn there_is_never_more_than_one_leader(steps in proptest::collection::vec((0usize..3, 0u64..9, 0u64..4), 1..200)) {
            let mut candidates = ["a", "b", "c"].map(|name| Candidate::new(name.into()));
            let mut lease: Option<LeaseRecord> = None;
            let mut now = Duration::ZERO;
            for (version, (index, pause, delay)) in steps.into_iter().enumerate() {
                now += seconds(pause);
                let observed = lease.clone();
                let sent_at = now;
                if let LeaseAction::Write(transitions) = candidates[index].observe(observed, now) {
                    now += seconds(delay);
                    // The API server accepts a write only for the version that was read, and no other candidate changed it here.
                    let holder = candidates[index].identity().to_owned();
                    lease = Some(LeaseRecord { holder, resource_version: version.to_string(), duration: LEASE_DURATION, transitions });
                    candidates[index].on_written(sent_at);
                }
                let leaders = candidates.iter().filter(|candidate| candidate.leader_until(now).is_some()).count();
                prop_assert!(leaders <= 1, "{candidates:?}");
            }
        }
    }
}
