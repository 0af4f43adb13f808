//! Measures the round trip to a member by timing one small call at a time, as TCP times one segment.

use std::{collections::VecDeque, time::Duration};

use tokio::time::Instant;

/// The estimate is the median of this many samples. It ignores a single stall, and follows a new route after two calls.
const SAMPLES: usize = 3;
/// A call that has no response after this time is no longer timed. Its session may be gone.
const MAX_WAIT: Duration = Duration::from_secs(10);

/// The round trip to one member. It includes the time that the member takes to answer.
#[derive(Debug, Default)]
pub(super) struct RoundTrip {
    /// The id of the call that is being timed, and its start.
    timed_call: Option<(u64, Instant)>,
    samples: VecDeque<Duration>,
    last_sampled: Option<Instant>,
}

impl RoundTrip {
    /// Times a call, unless another one is being timed.
    pub(super) fn on_call(&mut self, id: u64, now: Instant) {
        if self.timed_call.is_none_or(|(_, start)| now - start > MAX_WAIT) {
            self.timed_call = Some((id, now));
        }
    }

    /// Takes a sample. A response counts also after its caller has given up, or a short limit could never grow.
    pub(super) fn on_response(&mut self, id: u64, now: Instant) {
        let Some((_, start)) = self.timed_call.take_if(|(timed, _)| *timed == id) else { return };
        if self.samples.len() == SAMPLES {
            self.samples.pop_front();
        }
        self.samples.push_back(now - start);
        self.last_sampled = Some(now);
    }

    /// Stops timing the call in flight, whose response may never come.
    pub(super) fn abandon_call(&mut self) {
        self.timed_call = None;
    }

    pub(super) fn estimate(&self) -> Option<Duration> {
        let mut sorted = Vec::from(self.samples.clone());
        sorted.sort_unstable();
        sorted.get(sorted.len() / 2).copied()
    }

    /// Returns true if there are too few samples, or none from the last `max_age`.
    pub(super) fn needs_sample(&self, now: Instant, max_age: Duration) -> bool {
        self.samples.len() < SAMPLES || self.last_sampled.is_none_or(|sampled| now - sampled >= max_age)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_estimate_ignores_one_stall_and_follows_a_new_route() {
        let mut round_trip = RoundTrip::default();
        let start = Instant::now();
        let estimates = [30, 30, 30, 4000, 30, 30, 600, 600].map(|ms| {
            round_trip.on_call(ms, start);
            round_trip.on_response(ms, start + Duration::from_millis(ms));
            round_trip.estimate().unwrap().as_millis()
        });
        assert_eq!(estimates, [30, 30, 30, 30, 30, 30, 30, 600]);
    }

    #[test]
    fn later_calls_do_not_disturb_the_timing_of_a_slow_one() {
        let mut round_trip = RoundTrip::default();
        let start = Instant::now();
        round_trip.on_call(1, start);
        round_trip.on_call(2, start + Duration::from_millis(150));
        round_trip.on_response(1, start + Duration::from_millis(600));
        round_trip.on_response(2, start + Duration::from_millis(750));
        assert_eq!(round_trip.estimate(), Some(Duration::from_millis(600)));
    }
}
