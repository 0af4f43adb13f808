//! Samples the rate at which a path delivers bytes, as BBR does (draft-ietf-ccwg-bbr, "Delivery Rate Samples").
//!
//! Acknowledgements arrive in bunches when a gateway has to wait for its core. So the bytes that were delivered while a
//! packet was in flight count over the time in which they were sent, or acknowledged, whichever is longer.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

/// The most send times that are remembered.
const MAX_SENT: usize = 4096;

/// What was delivered up to some time.
#[derive(Clone, Copy, Debug)]
struct Progress {
    bytes: u64,
    /// When the last of them was sent, and when it was acknowledged.
    sent_at: Instant,
    acknowledged_at: Instant,
}

/// The sampler of one connection.
#[derive(Clone, Debug)]
pub(super) struct DeliveryRate {
    progress: Progress,
    /// The times at which packets were sent, oldest first, each with the progress at that time.
    sent: VecDeque<(Instant, Progress)>,
    /// True if nothing was in flight after the last acknowledgement, and nothing has been acknowledged since.
    is_idle: bool,
}

impl DeliveryRate {
    pub(super) fn new(now: Instant) -> Self {
        let progress = Progress { bytes: 0, sent_at: now, acknowledged_at: now };
        Self { progress, sent: VecDeque::new(), is_idle: true }
    }

    /// Records that nothing is in flight. The pause until the next packet says nothing about the path.
    pub(super) fn on_idle(&mut self) {
        self.is_idle = true;
    }

    pub(super) fn on_sent(&mut self, now: Instant) {
        if self.is_idle {
            self.progress.sent_at = now;
            self.progress.acknowledged_at = now;
        }
        if self.sent.back().is_none_or(|(at, _)| *at < now) {
            if self.sent.len() == MAX_SENT {
                self.sent.pop_front();
            }
            self.sent.push_back((now, self.progress));
        }
    }

    /// Records the acknowledgement of a packet, and returns the bytes a second, averaged over `min_interval` at least.
    pub(super) fn on_ack(&mut self, now: Instant, sent: Instant, bytes: u64, min_interval: Duration) -> f64 {
        self.is_idle = false;
        self.progress =
            Progress { bytes: self.progress.bytes.saturating_add(bytes), sent_at: sent, acknowledged_at: now };
        // Acknowledgements of even older packets may still arrive. They are measured from the oldest time that is left.
        while self.sent.front().is_some_and(|(at, _)| *at < sent) && self.sent.len() > 1 {
            self.sent.pop_front();
        }
        let Some((_, before)) = self.sent.front() else { return 0.0 };
        let sending = sent.saturating_duration_since(before.sent_at);
        let acknowledging = now.saturating_duration_since(before.acknowledged_at);
        let interval = sending.max(acknowledging).max(min_interval);
        self.progress.bytes.saturating_sub(before.bytes) as f64 / interval.as_secs_f64()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acknowledgements_that_waited_for_the_sender_do_not_inflate_the_rate() {
        const MS: Duration = Duration::from_millis(1);
        let start = Instant::now();
        let mut rate = DeliveryRate::new(start);
        rate.on_sent(start);
        rate.on_ack(start + MS, start, 1_000, MS);
        rate.on_sent(start + MS);
        // The process stalls for 100 ms, sends one more packet, and only then reads the acknowledgement of a megabyte.
        rate.on_sent(start + 101 * MS);
        rate.on_ack(start + 101 * MS, start + MS, 1_000_000, MS);
        let sample = rate.on_ack(start + 102 * MS, start + 101 * MS, 1_000, MS);
        assert!((9e6..11e6).contains(&sample), "{sample}");
    }
}
