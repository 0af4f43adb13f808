//! Notices that one of two members is still working through the log.
//!
//! A new member knows a cluster only once it has applied its join, and refuses its statements until then. In a large mesh
//! that takes a while, and needs no remedy.

use std::time::Duration;

/// Follows how far two members have applied the log.
#[derive(Default)]
pub(crate) struct Replay {
    behind: u64,
    ahead: u64,
    last_seen: Duration,
}

impl Replay {
    /// Takes the last applied index of each member.
    pub(crate) fn observe(&mut self, local: u64, peer: u64, now: Duration) {
        let behind = local.min(peer);
        // Members that keep up differ only by the entries since the last round.
        if self.behind < behind && behind < self.ahead {
            self.last_seen = now;
        }
        self.behind = behind;
        self.ahead = local.max(peer);
    }

    /// Returns when a member was last seen advancing far behind the other, or zero.
    pub(crate) fn last_seen(&self) -> Duration {
        self.last_seen
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn last_seen(rounds: [(u64, u64); 3]) -> u64 {
        let mut replay = Replay::default();
        for (second, (local, peer)) in (1..).zip(rounds) {
            replay.observe(local, peer, Duration::from_secs(second));
        }
        replay.last_seen().as_secs()
    }

    #[test]
    fn neither_a_stuck_member_nor_a_busy_log_passes_for_a_replay() {
        assert_eq!(last_seen([(10, 900), (20, 900), (30, 900)]), 3);
        assert_eq!(last_seen([(900, 10), (900, 20), (910, 20)]), 2);
        assert_eq!(last_seen([(10, 11), (20, 22), (31, 30)]), 0);
    }
}
