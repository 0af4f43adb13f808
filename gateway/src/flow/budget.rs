//! The memory that a gateway holds for slow readers.
//!
//! Windows shrink long before the budget is used up ([`super::window`]). If it is exceeded all the same, the streams that
//! have waited longest for their readers are reset.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};

use tokio::sync::Notify;

use super::window::Pressure;

/// The budget of all streams of a gateway.
#[derive(Debug)]
pub struct Budget {
    limit: usize,
    used: AtomicUsize,
    waiting: AtomicUsize,
    /// Active streams are counted by period, so that a stream needs no timer to stop counting.
    period: AtomicU64,
    active_in_period: AtomicUsize,
    active_in_last_period: AtomicUsize,
    exceeded: Notify,
    /// The bytes in the queues of UDP flows. They have a limit of their own, so that UDP never causes the reset of a stream.
    queued_payloads: AtomicUsize,
}

/// The last period in which a stream was counted as active.
#[derive(Debug, Default)]
pub struct Activity(Option<u64>);

impl Budget {
    /// Creates a budget of `limit` bytes.
    #[must_use]
    pub fn new(limit: usize) -> Self {
        Self {
            limit,
            used: AtomicUsize::new(0),
            waiting: AtomicUsize::new(0),
            period: AtomicU64::new(0),
            active_in_period: AtomicUsize::new(0),
            active_in_last_period: AtomicUsize::new(0),
            exceeded: Notify::new(),
            queued_payloads: AtomicUsize::new(0),
        }
    }

    /// Returns the demand on the budget.
    #[must_use]
    pub fn pressure(&self) -> Pressure {
        Pressure {
            budget: self.limit,
            used: self.used.load(Relaxed),
            waiting: self.waiting.load(Relaxed),
            active: self.active_in_period.load(Relaxed).max(self.active_in_last_period.load(Relaxed)),
        }
    }

    /// Counts a stream as active in the current period.
    pub fn count_active(&self, activity: &mut Activity) {
        let period = self.period.load(Relaxed);
        if activity.0.replace(period) != Some(period) {
            self.active_in_period.fetch_add(1, Relaxed);
        }
    }

    /// Begins a new period of activity.
    pub fn next_period(&self) {
        self.period.fetch_add(1, Relaxed);
        self.active_in_last_period.store(self.active_in_period.swap(0, Relaxed), Relaxed);
    }

    /// Ends when the budget is exceeded and the caller has waited here longest. The caller must give up its backlog.
    pub async fn evicted(&self) {
        loop {
            self.exceeded.notified().await;
            if self.used.load(Relaxed) > self.limit {
                return;
            }
        }
    }

    /// Returns true if the queues of UDP flows stay within a quarter of the limit with `bytes` more.
    pub(super) fn has_room_for_payload(&self, bytes: usize) -> bool {
        self.queued_payloads.load(Relaxed) + bytes <= self.limit / 4
    }

    pub(super) fn add_payload(&self, bytes: usize) {
        self.queued_payloads.fetch_add(bytes, Relaxed);
    }

    pub(super) fn remove_payload(&self, bytes: usize) {
        self.queued_payloads.fetch_sub(bytes, Relaxed);
    }

    fn evict_if_exceeded(&self) {
        if self.used.load(Relaxed) > self.limit {
            self.exceeded.notify_one();
        }
    }
}

/// The part of the budget that one backlog takes, until it is dropped.
#[derive(Debug)]
pub(super) struct Reservation<'a> {
    budget: &'a Budget,
    bytes: usize,
}

impl<'a> Reservation<'a> {
    pub(super) fn new(budget: &'a Budget) -> Self {
        budget.waiting.fetch_add(1, Relaxed);
        Self { budget, bytes: 0 }
    }

    pub(super) fn grow(&mut self, bytes: usize) {
        self.bytes += bytes;
        self.budget.used.fetch_add(bytes, Relaxed);
        self.budget.evict_if_exceeded();
    }

    pub(super) fn shrink(&mut self, bytes: usize) {
        self.bytes -= bytes;
        self.budget.used.fetch_sub(bytes, Relaxed);
    }
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        self.shrink(self.bytes);
        self.budget.waiting.fetch_sub(1, Relaxed);
        // One eviction may not have been enough.
        self.budget.evict_if_exceeded();
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn beyond_the_budget_only_the_stream_that_waited_longest_is_evicted() {
        let budget = Budget::new(100);
        let mut old = Reservation::new(&budget);
        let mut young = Reservation::new(&budget);
        let mut old_evicted = budget.evicted().boxed();
        let mut young_evicted = budget.evicted().boxed();
        old.grow(60);
        assert!((&mut old_evicted).now_or_never().is_none() && (&mut young_evicted).now_or_never().is_none());
        young.grow(60);
        assert!((&mut young_evicted).now_or_never().is_none());
        assert!(old_evicted.now_or_never().is_some());
        drop(old);
        assert!(young_evicted.now_or_never().is_none());
        assert_eq!((budget.pressure().used, budget.pressure().waiting), (60, 1));
    }
}
