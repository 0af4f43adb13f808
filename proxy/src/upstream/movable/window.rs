//! Decides how many bytes a stream may have on its way, all of which it keeps for a repair.
//!
//! A reader that stalls holds its window for as long as it likes. So windows shrink exponentially with the memory that the
//! workload's other streams hold: the n-th stalled reader gets about an n-th of 9 MiB. A stream whose reader keeps reading earns
//! a part of its window back. Beyond their floors, all streams together hold less than 73 MiB.

use isthmus_http::memory;

use super::account::{Account, Total, UNCHARGED};

/// Twice the largest window of the gateways, so that the buffers on the way take nothing from the link.
const MAX_WINDOW: usize = 16 << 20;
pub(super) const MIN_WINDOW: usize = 64 << 10;
/// A window that has any room takes this much, so that writes are not cut into ever smaller pieces.
pub(super) const MIN_WRITE: usize = 16 << 10;
/// What every stream may hold: the smallest window, and the write that fills it.
pub(super) const FLOOR: usize = MIN_WINDOW + 2 * MIN_WRITE;
/// The window halves each time that the other streams hold this much more.
const HALVING_MEMORY: usize = 6 << 20;
/// The buffers between a proxy and an application take this much even if the application reads nothing.
const UNPROVEN_BYTES: u64 = 4 << 20;
/// Beyond those bytes, the window doubles each time that the reader takes this much without stalling.
const DOUBLING_BYTES: u64 = 1 << 20;
const MAX_DOUBLINGS: u64 = 4;

pub(super) struct Window {
    pub(super) account: Account,
    acknowledged_at_tick: u64,
    acknowledged_at_stall: u64,
}

impl Window {
    pub(super) fn new(total: Total) -> Self {
        Self { account: Account::new(total, FLOOR), acknowledged_at_tick: 0, acknowledged_at_stall: 0 }
    }

    /// Returns the window of a stream whose peer has acknowledged so many bytes.
    pub(super) fn size(&self, acknowledged: u64) -> usize {
        if memory::is_tight() {
            return UNCHARGED;
        }
        let proven = acknowledged.saturating_sub(self.acknowledged_at_stall + UNPROVEN_BYTES);
        let doublings = (proven / DOUBLING_BYTES).min(MAX_DOUBLINGS) as f64;
        let halvings = self.account.of_others() as f64 / HALVING_MEMORY as f64;
        let size = MAX_WINDOW as f64 * (doublings - halvings).exp2();
        (size as usize).clamp(MIN_WINDOW, MAX_WINDOW)
    }

    /// Lets time pass. The reader has stalled if a write has waited from one tick to the next.
    pub(super) fn tick(&mut self, acknowledged: u64, does_write_wait: bool) {
        if does_write_wait && acknowledged == self.acknowledged_at_tick {
            self.acknowledged_at_stall = acknowledged;
        }
        self.acknowledged_at_tick = acknowledged;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering::Relaxed;

    use super::*;

    const MIB: usize = 1 << 20;
    const LONG_DOWNLOAD: u64 = 1 << 30;

    /// Fills the windows of streams whose readers stall after so many bytes.
    fn stalled(total: &Total, count: usize, acknowledged: u64) -> Vec<Window> {
        let stall = |_| {
            let mut window = Window::new(total.clone());
            window.account.set(window.size(acknowledged) + MIN_WRITE);
            window
        };
        (0..count).map(stall).collect()
    }

    #[test]
    fn any_number_of_stalled_readers_stays_within_the_limit() {
        let total = Total::default();
        let readers = stalled(&total, 10_000, LONG_DOWNLOAD);
        assert!(total.load(Relaxed) < 73 * MIB);
        drop(readers);
        assert_eq!(Window::new(total).size(0), MAX_WINDOW);
    }

    #[test]
    fn a_few_paused_downloads_leave_a_large_window_to_the_next() {
        let total = Total::default();
        let _paused = stalled(&total, 10, LONG_DOWNLOAD);
        assert!(Window::new(total).size(LONG_DOWNLOAD) > MIB / 2);
    }

    #[test]
    fn a_reader_earns_a_window_beside_thousands_that_never_read_and_loses_it_by_stalling() {
        let total = Total::default();
        let _neighbours = stalled(&total, 2_000, UNPROVEN_BYTES);
        let mut window = Window::new(total);
        assert!(window.size(0) < FLOOR);
        window.tick(LONG_DOWNLOAD, true);
        window.tick(LONG_DOWNLOAD, false);
        assert!(window.size(LONG_DOWNLOAD) >= MIB);
        window.tick(LONG_DOWNLOAD, true);
        assert!(window.size(LONG_DOWNLOAD) < FLOOR);
    }
}
