//! What the acknowledgements of one round trip say about a path.

use std::time::{Duration, Instant};

/// A round lasts one round trip, and this long at least. On a short path, a burst passes much faster than the receiver could
/// keep up.
pub(super) const MIN_ROUND: Duration = Duration::from_millis(10);

#[derive(Clone, Copy, Debug)]
pub(super) struct Round {
    pub(super) start: Instant,
    pub(super) delivered: u64,
    pub(super) lost: u64,
    /// True if a router has marked a packet instead of dropping it (ECN).
    pub(super) is_marked: bool,
    /// The best delivery rate in bytes a second.
    pub(super) rate: f64,
    /// True if the window was full at some time.
    pub(super) has_filled_window: bool,
    /// The bytes that were acknowledged while more data waited.
    limited: u64,
    packets: u32,
    rtt_sum: Duration,
}

impl Round {
    pub(super) fn new(start: Instant) -> Self {
        Self {
            start,
            delivered: 0,
            lost: 0,
            is_marked: false,
            rate: 0.0,
            has_filled_window: false,
            limited: 0,
            packets: 0,
            rtt_sum: Duration::ZERO,
        }
    }

    pub(super) fn on_ack(&mut self, rtt: Duration, bytes: u64, is_limited: bool) {
        self.packets = self.packets.saturating_add(1);
        self.rtt_sum += rtt;
        self.delivered += bytes;
        self.limited += if is_limited { bytes } else { 0 };
    }

    /// Returns true if the acknowledgement of a packet that was sent at `sent` belongs to the next round.
    pub(super) fn is_over(&self, now: Instant, sent: Instant) -> bool {
        self.packets > 0 && sent >= self.start && now >= self.start + MIN_ROUND
    }

    /// Returns the mean round trip. Jitter and delayed acknowledgements keep bytes in flight too, so a window that followed
    /// the shortest round trip would not fill the path.
    pub(super) fn rtt(&self) -> Duration {
        self.rtt_sum / self.packets.max(1)
    }

    /// Returns the bytes a second of the whole round, if it ends at `now`.
    pub(super) fn mean_rate(&self, now: Instant) -> f64 {
        // Acknowledgements that were held up arrive all at once.
        self.delivered as f64 / now.saturating_duration_since(self.start).max(self.rtt()).as_secs_f64()
    }

    /// Returns true if the window has held the sender back for most of the round.
    pub(super) fn is_limited(&self) -> bool {
        // Data also waits for the pacer, which spreads every larger request over some time.
        self.has_filled_window && self.limited * 2 > self.delivered
    }

    /// Returns the lost part of the bytes.
    pub(super) fn loss(&self) -> f64 {
        self.lost as f64 / (self.lost + self.delivered).max(1) as f64
    }
}
