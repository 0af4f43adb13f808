//! When the next compilation is due.

use std::time::Duration;

use tokio::time::Instant;

use super::DEBOUNCE;

#[derive(Debug, Default)]
pub(super) struct Schedule {
    due_at: Option<Instant>,
    /// The duration of the last compilation. The next one waits as long, so that a burst of changes leaves time for
    /// decisions.
    last_duration: Duration,
}

impl Schedule {
    /// Asks for a compilation. One that is due already is not postponed.
    pub(super) fn request(&mut self) {
        let delay = DEBOUNCE.max(self.last_duration);
        self.due_at.get_or_insert_with(|| Instant::now() + delay);
    }

    pub(super) fn due_at(&self) -> Option<Instant> {
        self.due_at
    }

    /// Notes that a compilation begins, which meets all requests so far.
    pub(super) fn begin(&mut self) {
        self.due_at = None;
    }

    pub(super) fn record_duration(&mut self, duration: Duration) {
        self.last_duration = duration;
    }
}
