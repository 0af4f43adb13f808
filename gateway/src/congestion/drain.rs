//! Measures the round trip without the sender's own queue, by keeping less in flight for a moment.
//!
//! If the round trip falls as much as the window, it consisted of that queue, and the drain goes a step deeper. Otherwise
//! what remains is the route, or the queue of other flows.

use std::time::{Duration, Instant};

use super::round::{MIN_ROUND, Round};

/// The part of the bytes in flight that one step keeps.
const STEP: f64 = 0.6;
/// Another step follows if the round trip has fallen to this part.
const OWN_QUEUE: f64 = 0.7;

/// The path as a drain has found it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Measurement {
    pub(super) rtt: Duration,
    /// The bytes a second before the last step.
    pub(super) rate: f64,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Drain {
    pub(super) window: u64,
    min_window: u64,
    start: Instant,
    /// The smoothed round trip of the packets that were sent before the start.
    rtt_before: Duration,
    /// The packets that were sent since the bytes in flight fit into the window.
    sample: Option<Round>,
}

impl Drain {
    pub(super) fn new(in_flight: u64, rtt: Duration, min_window: u64, now: Instant) -> Self {
        let window = min_window.max((in_flight as f64 * STEP) as u64);
        Self { window, min_window, start: now, rtt_before: rtt, sample: None }
    }

    /// Records that the sender keeps to the window from now on.
    pub(super) fn on_window_reached(&mut self, now: Instant) {
        self.sample.get_or_insert(Round::new(now));
    }

    /// Returns the measurement once the drain is over.
    pub(super) fn on_ack(&mut self, now: Instant, sent: Instant) -> Option<Measurement> {
        if sent < self.start {
            self.rtt_before = (self.rtt_before * 7 + now.saturating_duration_since(sent)) / 8;
        }
        let sample = self.sample.as_mut().filter(|sample| sent >= sample.start)?;
        sample.on_ack(now.saturating_duration_since(sent), 0, false);
        let rtt = sample.rtt();
        if sent < sample.start + MIN_ROUND.max(rtt / 2) {
            return None;
        }
        if rtt > self.rtt_before.mul_f64(OWN_QUEUE) || self.window == self.min_window {
            let rate = self.window as f64 / STEP / self.rtt_before.as_secs_f64();
            return Some(Measurement { rtt, rate });
        }
        *self = Self::new(self.window, rtt, self.min_window, now);
        None
    }
}
