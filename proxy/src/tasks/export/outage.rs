//! When a collector that is away is tried again, and for how long its batches are kept.

use std::time::{Duration, Instant};

/// The mean wait after the first failure. It doubles with each further failure.
const FIRST_BACKOFF: Duration = Duration::from_millis(250);
/// The longest mean wait. It is short, because the queue goes on filling after the collector has returned.
const MAX_BACKOFF: Duration = Duration::from_secs(2);
/// How long batches are kept. That covers the restart of a pod, and a collector that is gone holds no memory for good.
const RETENTION: Duration = Duration::from_secs(60);

/// A series of temporary failures of one collector.
pub(super) struct Outage {
    began: Instant,
    backoff: Duration,
}

impl Outage {
    pub(super) fn new(now: Instant) -> Self {
        Self { began: now, backoff: FIRST_BACKOFF }
    }

    /// Returns true once a batch that fails is dropped.
    pub(super) fn is_lasting(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.began) >= RETENTION
    }

    /// Returns the time until the next attempt. Its random part also follows a wait that the collector has asked for, so
    /// that the sidecars do not return all at once.
    pub(super) fn next_delay(&mut self, asked: Option<Duration>, random: f64) -> Duration {
        let mean = self.backoff;
        self.backoff = (mean * 2).min(MAX_BACKOFF);
        asked.unwrap_or_default().max(mean / 2) + mean.mul_f64(random)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_waits_grow_up_to_a_limit_and_batches_are_kept_for_a_minute() {
        let now = Instant::now();
        let mut outage = Outage::new(now);
        assert_eq!([0.5; 5].map(|random| outage.next_delay(None, random).as_millis()), [250, 500, 1000, 2000, 2000]);
        assert_eq!([59, 60].map(|seconds| outage.is_lasting(now + Duration::from_secs(seconds))), [false, true]);
    }

    #[test]
    fn no_attempt_comes_before_the_time_that_the_collector_has_named() {
        let mut outage = Outage { began: Instant::now(), backoff: MAX_BACKOFF };
        for (asked, earliest) in [(None, 1), (Some(0), 1), (Some(10), 10)] {
            let delays = [0.0, 1.0].map(|random| outage.next_delay(asked.map(Duration::from_secs), random).as_secs());
            assert_eq!(delays, [earliest, earliest + 2]);
        }
    }
}
