//! Tells whether another cluster is better than one that exceeds a limit, from the results of recent requests to both.

use std::time::Duration;

use super::window::{RequestStats, Window, agreed};
use crate::objective::Indicator;

/// With fewer requests in a window, the limits are not checked.
pub const MIN_REQUESTS: u64 = 20;
/// Fewer bad requests may be chance. One among twenty would be 50 times the budget of 99.9 %.
pub(super) const MIN_BAD_REQUESTS: u64 = 5;
/// A sample ends at this many bad requests, so that it shows a failure undiluted by the time before the failure.
const ENOUGH_BAD_REQUESTS: u64 = 50;
/// A better cluster has at most this part of the other cluster's rate of bad requests.
const BETTER_RATIO: f64 = 0.8;
/// The standard errors by which a cluster must be better.
const MIN_Z_SCORE: f64 = 2.5;
/// The same for a cluster that exceeds a limit itself. Two such clusters are compared at every tick of a long outage, so
/// chance has many tries.
const MIN_Z_SCORE_ABOVE_LIMIT: f64 = 4.0;

/// How another cluster compares with one that exceeds a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Comparison {
    Better,
    /// It has had too few requests to tell.
    Unknown,
    NoBetter,
}

/// The recent requests of a cluster that exceeds a limit.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Excess {
    /// What makes a request good for that limit.
    pub(super) indicator: Indicator,
    /// The window of the limit.
    pub(super) period: Duration,
    pub(super) stats: RequestStats,
}

impl Excess {
    /// Takes the sample from a window, without anything earlier than `from`.
    pub(super) fn new(now: Duration, window: &Window, from: Duration, indicator: Indicator, period: Duration) -> Self {
        let mut excess = Self { indicator, period, stats: RequestStats::default() };
        excess.stats = excess.sample(now, window, from);
        // Of two clusters that are both too slow, the one that answers in half the time is still better.
        if let Indicator::Latency(limit) = indicator {
            let median = excess.stats.percentile_bounds(50.0).map_or(Duration::ZERO, |(more_than, _)| more_than);
            excess.indicator = Indicator::Latency(limit.max(median / 2));
        }
        excess
    }

    /// Returns the latest requests of a window: those of the shortest time that has enough bad ones, or of the whole period.
    pub(super) fn sample(&self, now: Duration, window: &Window, from: Duration) -> RequestStats {
        let mut span = Duration::from_secs(2);
        loop {
            let stats = agreed(&window.sums(now, span.min(self.period), from));
            if span >= self.period || stats.bad(self.indicator) >= ENOUGH_BAD_REQUESTS {
                return stats;
            }
            span = span.saturating_mul(2);
        }
    }

    /// Compares the sample of another cluster, which may exceed a limit too.
    pub(super) fn compare(&self, other: &RequestStats, is_above_limit: bool) -> Comparison {
        if other.requests < MIN_REQUESTS {
            return Comparison::Unknown;
        }
        // A cluster that fails fast is no better than a slow one.
        if is_clearly_lower(&self.stats, other, Indicator::Availability, MIN_Z_SCORE) {
            return Comparison::NoBetter;
        }
        let min_z_score = if is_above_limit { MIN_Z_SCORE_ABOVE_LIMIT } else { MIN_Z_SCORE };
        if is_clearly_lower(other, &self.stats, self.indicator, min_z_score) {
            return Comparison::Better;
        }
        let is_as_bad = other.bad(self.indicator) >= MIN_BAD_REQUESTS
            && bad_ratio(other, self.indicator) > BETTER_RATIO * bad_ratio(&self.stats, self.indicator);
        if is_above_limit || is_as_bad { Comparison::NoBetter } else { Comparison::Unknown }
    }

    /// Describes the sample of another cluster, as in `fails 30 % of its requests`.
    pub(super) fn describe(&self, other: &RequestStats) -> String {
        let slow = bad_ratio(other, self.indicator);
        match self.indicator {
            Indicator::Latency(limit) if slow > other.error_rate() => {
                format!("takes over {limit:?} for {:.0} % of its requests", slow * 100.0)
            }
            _ => format!("fails {:.0} % of its requests", other.error_rate() * 100.0),
        }
    }
}

fn bad_ratio(stats: &RequestStats, indicator: Indicator) -> f64 {
    stats.bad(indicator) as f64 / stats.requests.max(1) as f64
}

/// Returns true if `low` has fewer bad requests than `high` by a margin, and by a two-proportion z-test.
fn is_clearly_lower(low: &RequestStats, high: &RequestStats, indicator: Indicator, min_z_score: f64) -> bool {
    let low_ratio = bad_ratio(low, indicator);
    let high_ratio = bad_ratio(high, indicator);
    let low_count = low.requests.max(1) as f64;
    let high_count = high.requests.max(1) as f64;
    let pooled = (low_ratio * low_count + high_ratio * high_count) / (low_count + high_count);
    let standard_error = (pooled * (1.0 - pooled) * (1.0 / low_count + 1.0 / high_count)).sqrt();
    low_ratio <= BETTER_RATIO * high_ratio && high_ratio - low_ratio > min_z_score * standard_error
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::from_secs(20);
    const PERIOD: Duration = Duration::from_secs(10);

    fn stats(requests: u64, errors: u64, millis: u64) -> RequestStats {
        let mut stats = RequestStats::default();
        (0..requests).for_each(|nth| stats.record(nth < errors, Duration::from_millis(millis)));
        stats
    }

    fn excess(indicator: Indicator, stats: &RequestStats) -> Excess {
        let mut window = Window::default();
        window.add(NOW, stats);
        Excess::new(NOW, &window, Duration::ZERO, indicator, PERIOD)
    }

    #[test]
    fn a_cluster_is_better_only_by_more_than_chance() {
        let failing = excess(Indicator::Availability, &stats(200, 60, 5));
        assert_eq!(failing.compare(&stats(19, 0, 5), false), Comparison::Unknown);
        assert_eq!(failing.compare(&stats(20, 0, 5), false), Comparison::Better);
        assert_eq!(failing.compare(&stats(20, 3, 5), false), Comparison::Unknown);
        assert_eq!(failing.compare(&stats(200, 30, 5), false), Comparison::Better);
        assert_eq!(failing.compare(&stats(200, 44, 5), true), Comparison::NoBetter);
    }

    #[test]
    fn a_slow_cluster_is_better_than_a_much_slower_one_unless_it_fails() {
        let slow = excess(Indicator::Latency(Duration::from_millis(300)), &stats(100, 0, 4000));
        assert_eq!(slow.compare(&stats(100, 0, 600), true), Comparison::Better);
        assert_eq!(slow.compare(&stats(100, 0, 2500), true), Comparison::NoBetter);
        assert_eq!(slow.compare(&stats(100, 30, 1), false), Comparison::NoBetter);
    }

    #[test]
    fn a_sample_leaves_out_the_time_before_a_failure() {
        let mut window = Window::default();
        for second in 11..=20 {
            window.add(Duration::from_secs(second), &stats(100, if second > 18 { 100 } else { 0 }, 5));
        }
        assert_eq!(Excess::new(NOW, &window, Duration::ZERO, Indicator::Availability, PERIOD).stats.error_rate(), 1.0);
    }
}
