//! Decides how much credit a stream gets. Time is an argument.
//!
//! As in TCP, the window follows what the reader takes in a round trip. A reader that stops leaves one window in memory,
//! so windows shrink as more streams wait: the n-th one gets an n-th of a fixed share, and their sum grows only with the
//! logarithm of their number, until they are down to [`MIN_WINDOW`].

use std::time::{Duration, Instant};

/// The smallest window.
pub const MIN_WINDOW: usize = 32 * 1024;
/// The largest window of a stream that has carried nothing yet.
const MAX_INITIAL_WINDOW: usize = 256 * 1024;
/// The largest window that a stream gets without using it.
const MAX_UNUSED_WINDOW: usize = 1024 * 1024;
/// The largest window: 200 ms at 320 Mbit/s.
pub const MAX_WINDOW: usize = 8 * 1024 * 1024;
/// The window is this many times the bytes of a round trip, so that it does not slow a sender that speeds up.
const GAIN: usize = 3;
/// Shorter round trips count as this, because credit also waits for both gateways to be scheduled.
const MIN_RTT: Duration = Duration::from_millis(5);
/// The buffers between a gateway and an application hold less than this. A stream that has carried more has a reader.
const PROVEN_BYTES: usize = 8 * 1024 * 1024;

/// The demand on a gateway's memory.
#[derive(Clone, Copy, Debug)]
pub struct Pressure {
    /// The most bytes of all backlogs.
    pub budget: usize,
    /// The bytes that they have.
    pub used: usize,
    /// The streams that have a backlog.
    pub waiting: usize,
    /// The streams that were opened or carried bytes lately.
    pub active: usize,
}

impl Pressure {
    /// Returns the largest window of a stream that has carried `total` bytes.
    fn ceiling(&self, total: usize) -> usize {
        let share = self.budget / 16 / (self.waiting + 1);
        // A download that is being read keeps its speed beside many that are not.
        let spare = (self.budget / 4 * 3).saturating_sub(self.used) / 16;
        let proven = spare.min(total.saturating_sub(PROVEN_BYTES));
        share.max(proven).clamp(MIN_WINDOW, MAX_WINDOW)
    }

    /// Returns the window that a stream gets however little it carries. Idle streams do not count against it, because
    /// unused credit takes no memory.
    fn floor(&self) -> usize {
        let share = self.budget / 4 / self.active.max(1);
        share.clamp(MIN_WINDOW, MAX_UNUSED_WINDOW).min(self.ceiling(0))
    }
}

/// The window of one direction of a stream, at its receiver.
#[derive(Debug)]
pub struct Window {
    size: usize,
    /// Credit that was granted for bytes that the reader has not taken.
    outstanding: usize,
    total: usize,
    round_start: Instant,
    round_bytes: usize,
}

impl Window {
    /// Creates the window of a new stream.
    #[must_use]
    pub fn new(pressure: &Pressure, now: Instant) -> Self {
        let size = pressure.floor().min(MAX_INITIAL_WINDOW);
        Self { size, outstanding: size, total: 0, round_start: now, round_bytes: 0 }
    }

    /// Returns the credit that the sender has, or has used for bytes that the reader has not taken.
    #[must_use]
    pub fn outstanding(&self) -> usize {
        self.outstanding
    }

    /// Records that the reader took `bytes`, and returns the credit to grant, if any.
    pub fn on_consumed(&mut self, bytes: usize, pressure: &Pressure, rtt: Duration, now: Instant) -> Option<usize> {
        // The first bytes of a stream are sent before its window is known and may exceed it. The sender then has a debt.
        let debt = bytes.saturating_sub(self.outstanding);
        self.outstanding = self.outstanding.saturating_sub(bytes);
        self.total = self.total.saturating_add(bytes);
        if now.saturating_duration_since(self.round_start) >= rtt.max(MIN_RTT) {
            // One quiet round shrinks the window only a little, so a connection that sends in bursts keeps it.
            self.size -= self.size / 8;
            self.round_start = now;
            self.round_bytes = 0;
        }
        self.round_bytes = self.round_bytes.saturating_add(bytes);
        let wanted = self.size.max(self.round_bytes.saturating_mul(GAIN)).max(pressure.floor());
        self.size = wanted.min(pressure.ceiling(self.total));
        // Small messages need no credit each.
        if self.outstanding > self.size / 4 * 3 || self.total < MIN_WINDOW / 4 {
            return None;
        }
        let credit = self.size - self.outstanding;
        self.outstanding = self.size;
        Some(credit + debt)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1024 * 1024;
    const RTT: Duration = Duration::from_millis(80);
    const CALM: Pressure = Pressure { budget: 256 * MIB, used: 0, waiting: 0, active: 1 };

    /// Sends `bytes` as fast as the credit allows to a reader that takes everything. Returns the window and the round trips.
    fn transfer(bytes: usize, pressure: &Pressure) -> (Window, u32) {
        let start = Instant::now();
        let mut window = Window::new(pressure, start);
        let mut rounds = 0;
        while window.total < bytes {
            rounds += 1;
            for _ in 0..window.outstanding().div_ceil(8192) {
                window.on_consumed(8192, pressure, RTT, start + RTT * rounds);
            }
        }
        (window, rounds)
    }

    #[test]
    fn a_download_reaches_the_largest_window_within_a_few_round_trips() {
        let (window, rounds) = transfer(16 * MIB, &CALM);
        assert_eq!(window.size, MAX_WINDOW);
        assert!(rounds <= 6, "{rounds}");
    }

    #[test]
    fn two_thousand_readers_that_stop_stay_within_the_budget_and_leave_a_large_window_to_one_that_reads() {
        let mut pressure = CALM;
        for _ in 0..2_000 {
            pressure.used += transfer(4 * MIB, &pressure).0.outstanding();
            pressure.waiting += 1;
        }
        assert!(pressure.used < pressure.budget / 4 * 3, "{} MiB", pressure.used / MIB);
        assert!(transfer(32 * MIB, &pressure).0.size > MIB);
    }

    proptest::proptest! {
        #[test]
        fn a_sender_whose_bytes_were_all_read_has_credit(
            first in 0usize..100_000,
            steps in proptest::collection::vec((1usize..300_000, 0usize..3_000, 0u64..200), 1..60),
        ) {
            let mut now = Instant::now();
            let mut window = Window::new(&Pressure { waiting: 5_000, ..CALM }, now);
            let granted = window.outstanding() + window.on_consumed(first, &CALM, RTT, now).unwrap_or(0);
            let mut credit = granted - first;
            for (wanted, waiting, delay) in steps {
                proptest::prop_assert!(credit > 0 && credit == window.outstanding() && credit <= MAX_WINDOW);
                now += Duration::from_millis(delay);
                let sent = wanted.min(credit);
                credit = credit - sent + window.on_consumed(sent, &Pressure { waiting, ..CALM }, RTT, now).unwrap_or(0);
            }
        }
    }
}
