//! Decides when a stream looks for a way that crosses fewer zones. Only heavy streams are worth a handover.

use std::time::Duration;

use isthmus_runtime::backoff::Backoff;
use tokio::time::Instant;

/// The bytes between two reviews.
const STEP: u64 = 2 << 20;
/// The shortest and the longest pause after an attempt. The better gateway may have no room, and streams must not swing
/// between gateways together.
const MIN_PAUSE: Duration = Duration::from_secs(5);
const MAX_PAUSE: Duration = Duration::from_secs(300);

pub(super) struct ZoneReview {
    /// What the stream had carried at the last review.
    bytes: u64,
    paused_until: Option<Instant>,
    backoff: Backoff,
}

impl ZoneReview {
    pub(super) fn new() -> Self {
        Self { bytes: 0, paused_until: None, backoff: Backoff::new(MIN_PAUSE, MAX_PAUSE) }
    }

    pub(super) fn is_due(&self, carried: u64) -> bool {
        carried.saturating_sub(self.bytes) >= STEP
    }

    /// Records a review, and returns true if it may move the stream.
    pub(super) fn begin(&mut self, carried: u64, now: Instant) -> bool {
        self.bytes = carried;
        self.paused_until.is_none_or(|until| now >= until)
    }

    pub(super) fn record_attempt(&mut self, now: Instant) {
        self.paused_until = Some(now + self.backoff.next());
    }
}
