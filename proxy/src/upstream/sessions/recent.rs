//! The last few callers or sessions that were served.

use std::time::Duration;

/// A client that has not been served for this time may have left, and so no longer speaks for its upstream.
pub(super) const MAX_AGE: Duration = Duration::from_secs(60);

/// The last `N` different numbers, each with its time. The newest comes first.
#[derive(Debug, Default)]
pub(super) struct Recent<const N: usize>(Vec<(u64, Duration)>);

impl<const N: usize> Recent<N> {
    pub(super) fn add(&mut self, number: u64, now: Duration) {
        self.remove(number);
        self.0.insert(0, (number, now));
        self.0.truncate(N);
    }

    pub(super) fn remove(&mut self, number: u64) {
        self.0.retain(|(known, _)| *known != number);
    }

    /// Returns the numbers that are not too old.
    pub(super) fn at(&self, now: Duration) -> impl Iterator<Item = u64> {
        self.0.iter().filter(move |(_, time)| now.saturating_sub(*time) < MAX_AGE).map(|(number, _)| *number)
    }
}
