//! Keeps a leader from promoting a learner, although that leader does not know that the learner declines a vote.
//!
//! A leader promotes only a member that has acknowledged every entry older than a second ([`super::catch_up`]). So the
//! learner stores and applies all entries, but acknowledges an entry only once a later entry is older than that. No
//! write waits for a learner, and Raft is always safe with fewer acknowledgements.

use std::time::{Duration, Instant};

/// Well above the second that a leader allows, and the interval at which it looks.
const DELAY: Duration = Duration::from_secs(3);

/// What a learner has seen of the length of the leader's log.
#[derive(Debug, Default)]
pub(crate) struct Lag {
    /// An index that the log has had for at least [`DELAY`].
    settled: u64,
    /// The next such index, and when it was seen.
    next: Option<(u64, Instant)>,
}

impl Lag {
    /// Notes that the leader's log reaches `last_index`. Returns the first index that must not be acknowledged.
    pub(crate) fn limit(&mut self, now: Instant, last_index: u64) -> u64 {
        if let Some((index, _)) = self.next.take_if(|(_, seen)| now.duration_since(*seen) >= DELAY) {
            self.settled = self.settled.max(index);
        }
        self.next.get_or_insert((last_index, now));
        self.settled
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_follows_the_log_late_and_never_passes_its_last_entry() {
        let start = Instant::now();
        let mut lag = Lag::default();
        let limits = [(0, 10), (2, 11), (3, 12), (5, 12), (6, 12), (60, 12)]
            .map(|(seconds, index)| lag.limit(start + Duration::from_secs(seconds), index));
        assert_eq!(limits, [0, 0, 10, 10, 12, 12]);
    }
}
