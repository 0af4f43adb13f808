//! Estimates the round trip to another cluster as the minimum of the last 15 to 30 s, like BBR's RTprop (Cardwell et
//! al. 2016). Queues and busy CPUs add delay, but do not change the distance. If priorities followed them, a short load
//! spike would move traffic.

use std::time::Duration;

/// A longer round trip shows after one to two windows, a shorter one at once.
const WINDOW: Duration = Duration::from_secs(15);
/// The estimate changes only if the new minimum differs by more than a twelfth, so that it is accurate to a tenth,
const MIN_CHANGE_DIVISOR: u64 = 12;
/// and by at least this much: clusters on one machine are a fraction of a millisecond apart, which varies with load.
const MIN_CHANGE_US: u64 = 500;
/// Busy gateways delay all their probes by up to this much. It is also the smallest step in the order of clusters, and
/// each change of that order compiles all services of a cluster again.
const SMALL_INCREASE_US: u64 = 5_000;
/// So a smaller increase counts only once it has lasted this long.
const SMALL_INCREASE_AFTER: Duration = Duration::from_secs(300);

/// The round trip to one cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RttEstimator {
    /// The start of the current window and its minimum, microseconds.
    current: Option<(Duration, u64)>,
    /// The minimum of the previous window, microseconds.
    previous_min: Option<u64>,
    estimate: u64,
    /// Since when each new estimate has been a small increase, and the least of them.
    increase: Option<(Duration, u64)>,
}

impl RttEstimator {
    /// Starts with the estimate of the previous run, in microseconds (0: none). It holds until a measurement changes it.
    #[must_use]
    pub fn from_saved(saved_us: u64) -> Self {
        Self { estimate: saved_us, ..Self::default() }
    }

    /// Records a round trip measured at `now`, in microseconds. 0 is ignored.
    pub fn record(&mut self, now: Duration, rtt_us: u64) {
        if rtt_us == 0 {
            return;
        }
        self.current = match self.current {
            Some((began, least)) if now.saturating_sub(began) < WINDOW => Some((began, least.min(rtt_us))),
            Some((began, least)) => {
                // If a whole window had no measurement, the minimum before it is too old.
                self.previous_min = (now.saturating_sub(began) < 2 * WINDOW).then_some(least);
                Some((now, rtt_us))
            }
            None => Some((now, rtt_us)),
        };
        let least = [self.current.map(|(_, least)| least), self.previous_min].into_iter().flatten().min();
        self.follow(now, with_hysteresis(self.estimate, least.unwrap_or_default()));
    }

    fn follow(&mut self, now: Duration, new: u64) {
        let is_small_increase =
            self.estimate > 0 && (1..SMALL_INCREASE_US).contains(&new.saturating_sub(self.estimate));
        if !is_small_increase {
            self.estimate = new;
            self.increase = None;
            return;
        }
        let (since, least) = self.increase.get_or_insert((now, new));
        *least = new.min(*least);
        if now.saturating_sub(*since) >= SMALL_INCREASE_AFTER {
            self.estimate = *least;
            self.increase = None;
        }
    }

    /// The estimate in microseconds, rounded to two digits. 0: never measured.
    #[must_use]
    pub fn estimate_us(&self) -> u64 {
        self.estimate
    }
}

fn with_hysteresis(previous: u64, least: u64) -> u64 {
    let difference = least.abs_diff(previous);
    if previous > 0 && (difference < previous / MIN_CHANGE_DIVISOR || difference < MIN_CHANGE_US) {
        return previous;
    }
    let step = 10u64.pow(least.max(1).ilog10().saturating_sub(1));
    (least + step / 2) / step * step
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn load_does_not_change_the_estimate_and_a_shorter_path_does_at_once() {
        let mut distance = RttEstimator::default();
        let mut play = |seconds, rtt_us| play(&mut distance, seconds, rtt_us);
        assert_eq!(play(0..1, 230_000), 230_000, "the first sample is used");
        assert_eq!(play(1..2, 1_500), 1_500);
        assert_eq!(play(2..12, 40_000), 1_500, "queueing delay does not count");
        assert_eq!(play(12..13, 1_400), 1_500, "changes of a tenth of a millisecond are ignored");
        assert_eq!(play(13..50, 80_400), 80_000);
    }

    /// Records one round trip a second, and returns the last estimate.
    fn play(distance: &mut RttEstimator, seconds: std::ops::Range<u32>, rtt_us: u64) -> u64 {
        seconds.for_each(|second| distance.record(second * SECOND, rtt_us));
        distance.estimate_us()
    }

    #[test]
    fn a_few_milliseconds_that_come_and_go_never_change_the_estimate() {
        let mut distance = RttEstimator::default();
        for start in (0..3_000).step_by(200) {
            assert_eq!(play(&mut distance, start..start + 10, 3_000), 3_000);
            assert_eq!(play(&mut distance, start + 10..start + 200, 6_500), 3_000);
        }
    }

    #[test]
    fn a_small_increase_that_lasts_counts_with_its_least_value() {
        let mut distance = RttEstimator::from_saved(3_000);
        assert_eq!(play(&mut distance, 0..100, 5_500), 3_000);
        assert_eq!(play(&mut distance, 100..300, 7_000), 3_000);
        assert_eq!(play(&mut distance, 300..301, 7_000), 5_500);
    }

    #[test]
    fn a_saved_estimate_is_used_until_the_first_measurement() {
        let mut distance = RttEstimator::from_saved(12_000);
        distance.record(SECOND, 0);
        assert_eq!(distance.estimate_us(), 12_000);
        distance.record(SECOND, 12_900);
        assert_eq!(distance.estimate_us(), 12_000);
        distance.record(SECOND, 9_000 - 1);
        assert_eq!(distance.estimate_us(), 9_000);
    }

    #[test]
    fn the_estimate_is_accurate_to_a_tenth() {
        for (first, real) in [(160_000, 140_000), (88_000, 80_000), (31_000, 30_000), (147_000, 140_000)] {
            let mut distance = RttEstimator::default();
            distance.record(Duration::ZERO, first);
            distance.record(SECOND, real);
            assert!(distance.estimate_us().abs_diff(real) * 10 <= real, "{} of {real}", distance.estimate_us());
        }
    }
}
