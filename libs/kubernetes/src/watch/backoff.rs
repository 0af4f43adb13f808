//! Delays between attempts to reach the API server. They grow to ten seconds at most, since changes take effect only
//! after that.
//!
//! kube resets its backoff with each event, even when a list merely starts, so each watch would contact an unavailable
//! API server twice a second. Here the backoff resets only after a time without failures.

use std::time::Duration;

use isthmus_runtime::backoff::Backoff;
use tokio::time::Instant;

const INITIAL_DELAY: Duration = Duration::from_millis(500);
const MAX_DELAY: Duration = Duration::from_secs(10);
/// A failure this long after the last one starts again with the initial delay.
const RESET_AFTER: Duration = Duration::from_secs(30);

/// Backoff of one watch.
pub(crate) struct WatchBackoff {
    backoff: Backoff,
    last_failure: Option<Instant>,
}

impl Default for WatchBackoff {
    fn default() -> Self {
        Self { backoff: Backoff::new(INITIAL_DELAY, MAX_DELAY), last_failure: None }
    }
}

impl Iterator for WatchBackoff {
    type Item = Duration;

    fn next(&mut self) -> Option<Duration> {
        let now = Instant::now();
        if self.last_failure.is_some_and(|last| now.duration_since(last) >= RESET_AFTER) {
            self.backoff.reset();
        }
        self.last_failure = Some(now);
        Some(self.backoff.next())
    }
}

impl kube::runtime::utils::Backoff for WatchBackoff {
    fn reset(&mut self) {}
}

#[cfg(test)]
mod tests {
    use kube::runtime::utils::Backoff as _;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn delays_grow_to_ten_seconds_and_reset_only_after_a_time_without_failures() {
        let mut patience = WatchBackoff::default();
        assert!(patience.next().unwrap() <= INITIAL_DELAY);
        for _ in 0..6 {
            patience.reset();
            let wait = patience.next().unwrap();
            assert!(wait <= MAX_DELAY);
            tokio::time::advance(wait).await;
        }
        assert!(patience.next().unwrap() >= MAX_DELAY / 2);
        tokio::time::advance(RESET_AFTER).await;
        assert!(patience.next().unwrap() <= INITIAL_DELAY);
    }
}
