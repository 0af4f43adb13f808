//! Keeps a failure that hits many requests or connections from flooding the log.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

/// Allows one line in each minute.
pub(crate) struct LogLimit {
    logged_minute: AtomicU64,
}

impl LogLimit {
    pub(crate) const fn new() -> Self {
        Self { logged_minute: AtomicU64::new(u64::MAX) }
    }

    pub(crate) fn allows(&self, now: Duration) -> bool {
        let minute = now.as_secs() / 60;
        self.logged_minute.swap(minute, Ordering::Relaxed) != minute
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_line_of_a_minute_is_allowed() {
        let limit = LogLimit::new();
        let allowed = [0, 59, 60, 61].map(|seconds| limit.allows(Duration::from_secs(seconds)));
        assert_eq!(allowed, [true, false, true, false]);
    }
}
