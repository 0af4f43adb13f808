//! Limits what a stream keeps for repairs if its peer is of release 0.4.0. Such a stream has no window, and forgets bytes.

use std::ops::Range;

use isthmus_http::memory;

use super::account::{Account, Total};

const MAX_OF_STREAM: usize = 16 << 20;
const MAX_OF_WORKLOAD: usize = 32 << 20;
/// A few stalled readers fill [`MAX_OF_WORKLOAD`]. This much more is for streams whose readers keep up.
const RESERVE: usize = 8 << 20;
/// A stream that wants more than this gets nothing of the reserve.
const MAX_IN_RESERVE: usize = 2 << 20;
/// A stream may always keep this much, so downloads do not cost a database session beside them its repair.
const FLOOR: usize = 32 << 10;

pub(super) struct Retention {
    pub(super) account: Account,
    /// What the stream had sent when it last outgrew the reserve. It stays out until the peer has acknowledged that much.
    overflow_offset: u64,
}

impl Retention {
    pub(super) fn new(total: Total) -> Self {
        Self { account: Account::new(total, FLOOR), overflow_offset: 0 }
    }

    /// Returns how much the stream may keep, if that is less than it wants.
    pub(super) fn limit(&mut self, wanted: usize, unacknowledged: Range<u64>) -> Option<usize> {
        if wanted <= FLOOR {
            return None;
        }
        if memory::is_tight() {
            return Some(FLOOR);
        }
        let of_others = self.account.of_others();
        let room_within = |total: usize| FLOOR + total.saturating_sub(of_others);
        let limit = MAX_OF_STREAM.min(room_within(MAX_OF_WORKLOAD));
        // A stream that does not grow keeps its bytes, also while other streams use the reserve.
        if wanted <= limit.max(FLOOR + self.account.own()) {
            return None;
        }
        if unacknowledged.start >= self.overflow_offset {
            if wanted <= MAX_IN_RESERVE.min(room_within(MAX_OF_WORKLOAD + RESERVE)) {
                return None;
            }
            self.overflow_offset = unacknowledged.end;
        }
        Some(limit)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering::Relaxed;

    use super::*;

    #[test]
    fn streams_share_the_limit_of_their_workload_and_keep_their_floors() {
        let total = Total::default();
        let mut streams = [(); 4].map(|()| Retention::new(total.clone()));
        for (stream, limit) in streams.iter_mut().zip([MAX_OF_STREAM, MAX_OF_STREAM, 3 * FLOOR, FLOOR]) {
            assert_eq!(stream.limit(usize::MAX, 0..0), Some(limit));
            stream.account.set(limit);
        }
        drop(streams);
        assert_eq!(total.load(Relaxed), 0);
    }

    /// Sends so many bytes that nobody acknowledges.
    fn stalled(total: &Total, bytes: usize) -> Retention {
        let mut stream = Retention::new(total.clone());
        let mut kept = 0;
        for sent in (FLOOR..=bytes).step_by(FLOOR) {
            let wanted = kept + FLOOR;
            kept = stream.limit(wanted, 0..sent as u64).unwrap_or(wanted);
            stream.account.set(kept);
        }
        stream
    }

    #[test]
    fn stalled_readers_leave_the_reserve_to_a_reader_that_keeps_up() {
        let total = Total::default();
        let mut neighbours = [(); 50].map(|()| stalled(&total, 4 << 20));
        let download = stalled(&total, 1 << 20);
        assert_eq!(FLOOR + download.account.own(), 1 << 20);
        assert_eq!(neighbours[0].limit(4 << 20, 0..(4 << 20)), None, "the download takes nothing away");
        assert_eq!(neighbours[49].limit(1 << 20, 0..(5 << 20)), Some(FLOOR));
        assert_eq!(neighbours[49].limit(1 << 20, (4 << 20)..(5 << 20)), None, "its reader has caught up");
    }

    #[test]
    fn the_reserve_is_bounded() {
        let total = Total::default();
        let _streams = [(); 100].map(|()| stalled(&total, 1 << 20));
        assert!(total.load(Relaxed) <= MAX_OF_WORKLOAD + RESERVE);
    }
}
