//! Limits the bytes that streams keep for repairs.

use std::{
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

use isthmus_http::memory::{self, Charge};

const MAX_OF_STREAM: usize = 16 << 20;
const MAX_OF_WORKLOAD: usize = 32 << 20;
/// A few stalled readers fill [`MAX_OF_WORKLOAD`]. This much more is for streams whose readers keep up.
const RESERVE: usize = 8 << 20;
/// A stream that wants more than this gets nothing of the reserve.
const MAX_IN_RESERVE: usize = 2 << 20;
/// A stream may always keep this much, so downloads do not cost a database session beside them its repair.
const FLOOR: usize = 32 << 10;

/// What all streams of a workload keep beyond their floors.
#[derive(Clone, Default)]
pub(crate) struct KeptBytes(Arc<AtomicUsize>);

/// The part of one stream.
pub(super) struct Account {
    total: KeptBytes,
    own: usize,
    charge: Charge,
    /// What the stream had sent when it last outgrew the reserve. It stays out until the peer has acknowledged that much.
    overflow_offset: u64,
}

impl Account {
    pub(super) fn new(total: KeptBytes) -> Self {
        Self { total, own: 0, charge: Charge::new(0), overflow_offset: 0 }
    }

    /// Returns how much the stream may keep, if that is less than it wants.
    pub(super) fn limit(&mut self, wanted: usize, unacknowledged: Range<u64>) -> Option<usize> {
        if wanted <= FLOOR {
            return None;
        }
        if memory::is_tight() {
            return Some(FLOOR);
        }
        let of_others = self.total.0.load(Relaxed).saturating_sub(self.own);
        let room_within = |total: usize| FLOOR + total.saturating_sub(of_others);
        let limit = MAX_OF_STREAM.min(room_within(MAX_OF_WORKLOAD));
        // A stream that does not grow keeps its bytes, also while other streams use the reserve.
        if wanted <= limit.max(FLOOR + self.own) {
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

    pub(super) fn set(&mut self, kept: usize) {
        let own = kept.saturating_sub(FLOOR);
        if own != self.own {
            // The addition wraps, and so also subtracts.
            self.total.0.fetch_add(own.wrapping_sub(self.own), Relaxed);
            self.charge.set(own);
            self.own = own;
        }
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn streams_share_the_limit_of_their_workload_and_keep_their_floors() {
        let total = KeptBytes::default();
        let mut accounts = [(); 4].map(|()| Account::new(total.clone()));
        for (account, limit) in accounts.iter_mut().zip([MAX_OF_STREAM, MAX_OF_STREAM, 3 * FLOOR, FLOOR]) {
            assert_eq!(account.limit(usize::MAX, 0..0), Some(limit));
            account.set(limit);
        }
        drop(accounts);
        assert_eq!(total.0.load(Relaxed), 0);
    }

    /// Sends so many bytes that nobody acknowledges.
    fn stalled(total: &KeptBytes, bytes: usize) -> Account {
        let mut account = Account::new(total.clone());
        let mut kept = 0;
        for sent in (FLOOR..=bytes).step_by(FLOOR) {
            let wanted = kept + FLOOR;
            kept = account.limit(wanted, 0..sent as u64).unwrap_or(wanted);
            account.set(kept);
        }
        account
    }

    #[test]
    fn stalled_readers_leave_the_reserve_to_a_reader_that_keeps_up() {
        let total = KeptBytes::default();
        let mut neighbours = [(); 50].map(|()| stalled(&total, 4 << 20));
        let download = stalled(&total, 1 << 20);
        assert_eq!(FLOOR + download.own, 1 << 20);
        assert_eq!(neighbours[0].limit(4 << 20, 0..(4 << 20)), None, "the download takes nothing away");
        assert_eq!(neighbours[49].limit(1 << 20, 0..(5 << 20)), Some(FLOOR));
        assert_eq!(neighbours[49].limit(1 << 20, (4 << 20)..(5 << 20)), None, "its reader has caught up");
    }

    #[test]
    fn the_reserve_is_bounded() {
        let total = KeptBytes::default();
        let _accounts = [(); 100].map(|()| stalled(&total, 1 << 20));
        assert!(total.0.load(Relaxed) <= MAX_OF_WORKLOAD + RESERVE);
    }
}
