//! The round trip by which clusters are ordered. Each change of the order compiles all services of a cluster again, so it
//! must not follow the few milliseconds that busy gateways add to their probes.

use std::time::Duration;

use isthmus_mesh::failover::rtt::RttEstimator;

/// An increase of less than this may come from load alone. It is the smallest step of the order.
const NOISE_US: u64 = 5_000;
/// Such an increase counts once it has lasted this long.
const SMALL_INCREASE_AFTER: Duration = Duration::from_secs(300);

/// The estimate of a [`RttEstimator`], without its small and brief increases.
#[derive(Debug, Default)]
pub(super) struct SteadyRtt {
    estimator: RttEstimator,
    steady_us: u64,
    increase: Option<Increase>,
}

/// A time in which every estimate was slightly above the steady one.
#[derive(Debug)]
struct Increase {
    since: Duration,
    least_us: u64,
}

impl SteadyRtt {
    /// Starts with the round trip of the previous run, in microseconds (0: none).
    pub(super) fn from_saved(saved_us: u64) -> Self {
        Self { estimator: RttEstimator::from_saved(saved_us), steady_us: saved_us, increase: None }
    }

    /// Records a round trip measured at `now`, in microseconds. 0 is ignored.
    pub(super) fn record(&mut self, now: Duration, rtt_us: u64) {
        self.estimator.record(now, rtt_us);
        let estimate_us = self.estimator.estimate_us();
        let is_small_increase =
            self.steady_us > 0 && (1..NOISE_US).contains(&estimate_us.saturating_sub(self.steady_us));
        if !is_small_increase {
            self.steady_us = estimate_us;
            self.increase = None;
            return;
        }
        let increase = self.increase.get_or_insert(Increase { since: now, least_us: estimate_us });
        increase.least_us = increase.least_us.min(estimate_us);
        if now.saturating_sub(increase.since) >= SMALL_INCREASE_AFTER {
            self.steady_us = increase.least_us;
            self.increase = None;
        }
    }

    /// Returns the round trip in microseconds. 0: never measured.
    pub(super) fn estimate_us(&self) -> u64 {
        self.steady_us
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    /// Records one round trip a second, and returns the last result.
    fn play(rtt: &mut SteadyRtt, seconds: Range<u64>, rtt_us: u64) -> u64 {
        seconds.for_each(|second| rtt.record(Duration::from_secs(second), rtt_us));
        rtt.estimate_us()
    }

    #[test]
    fn load_that_comes_and_goes_never_changes_the_round_trip() {
        let mut rtt = SteadyRtt::default();
        for start in (0..3_000).step_by(200) {
            assert_eq!(play(&mut rtt, start..start + 10, 3_000), 3_000);
            assert_eq!(play(&mut rtt, start + 10..start + 200, 6_500), 3_000);
        }
    }

    #[test]
    fn a_small_increase_that_lasts_counts_with_its_least_value() {
        let mut rtt = SteadyRtt::from_saved(3_000);
        assert_eq!(play(&mut rtt, 0..100, 5_500), 3_000);
        assert_eq!(play(&mut rtt, 100..300, 7_000), 3_000);
        assert_eq!(play(&mut rtt, 300..301, 7_000), 5_500);
    }

    #[test]
    fn a_decrease_and_a_large_increase_do_not_wait() {
        let mut rtt = SteadyRtt::default();
        assert_eq!(play(&mut rtt, 0..1, 4_000), 4_000);
        assert_eq!(play(&mut rtt, 1..2, 3_000), 3_000);
        assert_eq!(play(&mut rtt, 2..32, 8_000), 8_000);
    }
}
