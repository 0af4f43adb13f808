//! A link rate with a queue in front of it: returns when the last bit of a packet has left, or that the queue is full.
//!
//! Queued packets are not stored: the time at which the line becomes idle determines how many bytes are waiting.

use std::time::Duration;

/// Remembers until when the line is busy.
#[derive(Clone, Copy, Debug, Default)]
pub struct RateLimiter {
    idle_at: Duration,
}

/// Time to send `bytes` at `rate` bits per second.
fn transmission_time(bytes: u64, rate: u64) -> Duration {
    let nanos = u128::from(bytes) * 8 * 1_000_000_000 / u128::from(rate.max(1));
    Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
}

impl RateLimiter {
    /// Queues a packet at `now` and returns when it has left, at `rate` bits per second. `None` if more than `queue`
    /// bytes would wait. An idle line accepts any packet, and a rate of 0 means no limit.
    pub fn enqueue(&mut self, now: Duration, bytes: u64, rate: u64, queue: u64) -> Option<Duration> {
        if rate == 0 {
            self.idle_at = now;
            return Some(now);
        }
        let waiting = self.queued_bytes(now, rate);
        if waiting > 0 && waiting.saturating_add(bytes) > queue {
            return None;
        }
        self.idle_at = self.idle_at.max(now).saturating_add(transmission_time(bytes, rate));
        Some(self.idle_at)
    }

    /// Bytes that are queued at `now`.
    #[must_use]
    pub fn queued_bytes(&self, now: Duration, rate: u64) -> u64 {
        let busy = self.idle_at.saturating_sub(now).as_nanos();
        u64::try_from(busy.saturating_mul(u128::from(rate)) / 8_000_000_000).unwrap_or(u64::MAX)
    }

    /// Changes the rate at `now`; the queued bytes stay the same and now take longer or shorter.
    pub fn change_rate(&mut self, now: Duration, from: u64, to: u64) {
        let waiting = self.queued_bytes(now, from);
        self.idle_at = if to == 0 { now } else { now.saturating_add(transmission_time(waiting, to)) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MBIT: u64 = 1_000_000;

    #[test]
    fn bytes_leave_at_the_configured_rate() {
        let mut limiter = RateLimiter::default();
        let mut left_at = Duration::ZERO;
        for _ in 0..1000 {
            left_at = limiter.enqueue(Duration::ZERO, 1250, 10 * MBIT, u64::MAX).unwrap();
        }
        // 1.25 MB at 10 Mbit/s.
        assert_eq!(left_at, Duration::from_secs(1));
    }

    #[test]
    fn a_full_queue_drops_new_packets() {
        let mut limiter = RateLimiter::default();
        let accepted = (0..100).filter(|_| limiter.enqueue(Duration::ZERO, 1000, MBIT, 10_000).is_some()).count();
        assert_eq!(accepted, 10);
        assert_eq!(limiter.queued_bytes(Duration::ZERO, MBIT), 10_000);
        // After 8 ms one of them has left.
        let later = Duration::from_millis(8);
        assert!(
            limiter.enqueue(later, 1000, MBIT, 10_000).is_some()
                && limiter.enqueue(later, 1000, MBIT, 10_000).is_none()
        );
    }

    #[test]
    fn an_idle_line_accepts_any_packet_and_a_new_rate_keeps_the_queue() {
        let mut limiter = RateLimiter::default();
        assert!(limiter.enqueue(Duration::ZERO, 9000, MBIT, 100).is_some());
        limiter.change_rate(Duration::ZERO, MBIT, 2 * MBIT);
        assert_eq!(limiter.queued_bytes(Duration::ZERO, 2 * MBIT), 9000);
        limiter.change_rate(Duration::ZERO, 2 * MBIT, 0);
        assert_eq!(limiter.enqueue(Duration::ZERO, 1, 0, 0), Some(Duration::ZERO));
    }
}
