//! Counts the results of requests to one cluster over the last seconds: number, failures and latency.
//!
//! Callers report these results themselves, so one that is broken or lies must not decide for the others. Their results are
//! counted in [`GROUPS`] groups, and decisions use what a second group sees too ([`agreed`]).

use std::{collections::VecDeque, time::Duration};

#[doc(hidden)]
#[allow(deprecated)]
pub use crate::compat::failover::is_grpc_failure;
pub use crate::objective::LATENCY_BOUNDS_MS;
use crate::{
    failover_policy::{MAX_LATENCY, MAX_WINDOW},
    objective::Indicator,
};

/// Shorter latencies are all in the first bucket.
pub const MIN_LATENCY: Duration = Duration::from_millis(1);
/// The number of buckets, including the last one.
pub const LATENCY_BUCKETS: usize = LATENCY_BOUNDS_MS.len() + 1;

/// Counters of request results.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RequestStats {
    /// Completed requests.
    pub requests: u64,
    /// Failed requests: without a response, with a 5xx, or with an equivalent gRPC status ([`Ending`](crate::ending::Ending)).
    pub errors: u64,
    /// Attempts that a rate limit rejected. They are not counted as requests, and may have gone to the next tier.
    pub rate_limited: u64,
    /// Requests by the time to the response headers.
    pub latency: [u64; LATENCY_BUCKETS],
}

/// Returns the bucket of a latency.
#[must_use]
pub fn latency_bucket(latency: Duration) -> usize {
    let millis = u64::try_from(latency.as_micros().div_ceil(1000)).unwrap_or(u64::MAX);
    LATENCY_BOUNDS_MS.partition_point(|bound| *bound < millis)
}

impl RequestStats {
    /// Counts a request.
    pub fn record(&mut self, failed: bool, latency: Duration) {
        self.requests = self.requests.saturating_add(1);
        self.errors = self.errors.saturating_add(u64::from(failed));
        if let Some(count) = self.latency.get_mut(latency_bucket(latency)) {
            *count = count.saturating_add(1);
        }
    }

    /// Adds other counters.
    pub fn add(&mut self, other: &Self) {
        self.requests = self.requests.saturating_add(other.requests);
        self.errors = self.errors.saturating_add(other.errors);
        self.rate_limited = self.rate_limited.saturating_add(other.rate_limited);
        for (sum, more) in self.latency.iter_mut().zip(other.latency) {
            *sum = sum.saturating_add(more);
        }
    }

    /// Returns the part of failed requests, 0 to 1. 0 if there were none.
    #[must_use]
    pub fn error_rate(&self) -> f64 {
        if self.requests == 0 { 0.0 } else { self.errors.min(self.requests) as f64 / self.requests as f64 }
    }

    /// Returns the number of requests that count against an objective.
    #[must_use]
    pub fn bad(&self, indicator: Indicator) -> u64 {
        let bad = match indicator {
            Indicator::Availability => self.errors,
            Indicator::Latency(limit) => total(self.latency.get(latency_bucket(limit) + 1..).unwrap_or_default()),
        };
        bad.min(self.requests)
    }

    /// Returns the part of requests in this latency bucket and the slower ones, 0 to 1.
    fn part_from(&self, bucket: usize) -> f64 {
        let slower = total(self.latency.get(bucket..).unwrap_or_default());
        slower as f64 / total(&self.latency).max(1) as f64
    }

    /// Returns the upper bound of the percentile's bucket, or 20 s for the last bucket. `None` if there were no
    /// requests.
    #[must_use]
    pub fn percentile(&self, percentile: f64) -> Option<Duration> {
        let (_, upper) = self.percentile_bounds(percentile)?;
        Some(upper.unwrap_or(2 * MAX_LATENCY))
    }

    /// Returns the bounds of the percentile's bucket: it is above the first and at most the second. The last bucket has
    /// no upper bound. `None` if there were no requests.
    #[must_use]
    pub fn percentile_bounds(&self, percentile: f64) -> Option<(Duration, Option<Duration>)> {
        let all = total(&self.latency);
        let rank = (all as f64 * percentile / 100.0).ceil().max(1.0) as u64;
        let mut counted = 0u64;
        let bucket = self.latency.iter().position(|count| {
            counted = counted.saturating_add(*count);
            counted >= rank
        })?;
        let bound = |bucket: usize| LATENCY_BOUNDS_MS.get(bucket).copied().map(Duration::from_millis);
        Some((bucket.checked_sub(1).and_then(bound).unwrap_or_default(), bound(bucket)))
    }
}

/// The number of groups of callers.
pub const GROUPS: usize = 3;

/// Returns the sum of what the groups of callers see, without what only one of them sees: failures and slow requests count
/// at the second highest rate of a group. A group without requests says nothing, so a single group decides for itself.
#[must_use]
pub fn agreed(groups: &[RequestStats; GROUPS]) -> RequestStats {
    let mut sum = RequestStats::default();
    groups.iter().for_each(|group| sum.add(group));
    let active: Vec<_> = groups.iter().filter(|group| group.requests > 0).collect();
    if active.len() < 2 {
        return sum;
    }
    let second_highest = |part: &dyn Fn(&RequestStats) -> f64| {
        let mut parts: Vec<_> = active.iter().map(|group| part(group)).collect();
        parts.sort_by(|a, b| b.total_cmp(a));
        parts.get(1).copied().unwrap_or_default()
    };
    let of = |part: f64, all: u64| (part * all as f64).round() as u64;
    sum.errors = sum.errors.min(of(second_highest(&RequestStats::error_rate), sum.requests));
    let all = total(&sum.latency);
    let (mut slower, mut agreed_slower) = (0u64, 0u64);
    for bucket in (0..LATENCY_BUCKETS).rev() {
        let Some(count) = sum.latency.get_mut(bucket) else { continue };
        slower = slower.saturating_add(*count);
        // The fastest bucket has the rest.
        let most = if bucket == 0 { all } else { of(second_highest(&|group| group.part_from(bucket)), all) };
        let agreed = slower.min(most).max(agreed_slower);
        *count = agreed - agreed_slower;
        agreed_slower = agreed;
    }
    sum
}

fn total(latency: &[u64]) -> u64 {
    latency.iter().fold(0, |sum, count| sum.saturating_add(*count))
}

/// Counters by second, for the longest window of a policy.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Window {
    groups: [VecDeque<(u64, RequestStats)>; GROUPS],
}

impl Window {
    /// Adds counters for the time up to `now`, from callers that are all in one group.
    pub fn add(&mut self, now: Duration, stats: &RequestStats) {
        self.add_from(0, now, stats);
    }

    /// Adds counters for the time up to `now` from a caller in this group.
    pub fn add_from(&mut self, group: usize, now: Duration, stats: &RequestStats) {
        let second = now.as_secs();
        let Some(seconds) = self.groups.get_mut(group % GROUPS) else { return };
        match seconds.back_mut() {
            Some((at, sum)) if *at >= second => sum.add(stats),
            _ => seconds.push_back((second, *stats)),
        }
        let oldest = second.saturating_sub(MAX_WINDOW.as_secs());
        for seconds in &mut self.groups {
            while seconds.front().is_some_and(|(at, _)| *at < oldest) {
                seconds.pop_front();
            }
        }
    }

    /// Returns true if nothing was added within the longest window.
    #[must_use]
    pub fn is_silent(&self, now: Duration) -> bool {
        let last = self.groups.iter().filter_map(|seconds| seconds.back()).map(|(at, _)| *at).max();
        last.is_none_or(|last| now.as_secs().saturating_sub(last) > MAX_WINDOW.as_secs())
    }

    /// Returns the sum of the last `over` before `now`, without anything earlier than `from`.
    #[must_use]
    pub fn sum(&self, now: Duration, period: Duration, from: Duration) -> RequestStats {
        let mut sum = RequestStats::default();
        self.sums(now, period, from).iter().for_each(|group| sum.add(group));
        sum
    }

    /// Returns the same sum for each group of callers.
    #[must_use]
    pub fn sums(&self, now: Duration, period: Duration, from: Duration) -> [RequestStats; GROUPS] {
        // Only seconds that began within the window.
        let first = (now.as_secs() + 1).saturating_sub(period.as_secs()).max(from.as_secs());
        let mut sums = [RequestStats::default(); GROUPS];
        for (sum, seconds) in sums.iter_mut().zip(&self.groups) {
            for (_, stats) in seconds.iter().rev().take_while(|(at, _)| *at >= first) {
                sum.add(stats);
            }
        }
        sums
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn percentiles_are_the_bounds_of_their_buckets() {
        let mut tally = RequestStats::default();
        assert_eq!(tally.percentile(50.0), None);
        (0..90).for_each(|_| tally.record(false, Duration::from_micros(4_200)));
        (0..10).for_each(|_| tally.record(true, Duration::from_secs(60)));
        assert_eq!(tally.percentile(90.0), Some(Duration::from_millis(5)));
        assert_eq!(tally.percentile(90.1), Some(Duration::from_secs(20)));
        let millis = Duration::from_millis;
        assert_eq!(tally.percentile_bounds(90.0), Some((millis(3), Some(millis(5)))));
        assert_eq!(tally.percentile_bounds(90.1), Some((MAX_LATENCY, None)));
        assert_eq!([LATENCY_BOUNDS_MS[0], LATENCY_BOUNDS_MS[23]].map(millis), [MIN_LATENCY, MAX_LATENCY]);
        assert!((tally.error_rate() - 0.1).abs() < 1e-9);
        assert_eq!([0, 1_000, 1_001, 10_000_000].map(|us| latency_bucket(Duration::from_micros(us))), [0, 0, 1, 23]);
    }

    #[test]
    fn a_sum_has_only_the_period_and_nothing_before_the_start() {
        let (mut window, mut one) = (Window::default(), RequestStats::default());
        one.record(false, Duration::ZERO);
        (1..=400).for_each(|second| window.add(at(second), &one));
        assert_eq!(window.sum(at(400), at(10), Duration::ZERO).requests, 10);
        assert_eq!(window.sum(at(400), at(10), at(397)).requests, 4);
        assert_eq!(window.sum(at(420), at(10), Duration::ZERO).requests, 0);
        assert!(window.groups[0].len() <= 301, "counters older than the longest window are removed");
    }

    fn stats(requests: u64, errors: u64, slow: u64) -> RequestStats {
        let mut stats = RequestStats { requests, errors, ..RequestStats::default() };
        (stats.latency[3], stats.latency[20]) = (requests - slow, slow);
        stats
    }

    #[test]
    fn what_only_one_group_of_callers_sees_does_not_count() {
        let (fine, claims) = (stats(100, 1, 1), stats(1_000_000, 1_000_000, 1_000_000));
        for groups in [[fine, claims, stats(0, 0, 0)], [fine, claims, fine]] {
            let agreed = agreed(&groups);
            assert!(agreed.error_rate() <= 0.011, "{agreed:?}");
            assert_eq!(agreed.percentile(95.0), fine.percentile(95.0));
            assert_eq!(total(&agreed.latency), agreed.requests, "no request is lost");
        }
        assert_eq!(agreed(&[claims, stats(0, 0, 0), stats(0, 0, 0)]), claims, "it is the only caller");
        let failing = agreed(&[stats(100, 40, 90), stats(10, 4, 9), fine]);
        assert!((failing.error_rate() - 0.4).abs() < 0.2 && failing.errors == 45, "{failing:?}");
    }

    #[test]
    fn groups_are_counted_apart_and_summed() {
        let mut window = Window::default();
        (0..4).for_each(|caller| window.add_from(caller, at(1), &stats(1 + caller as u64, 0, 0)));
        assert_eq!(window.sums(at(1), at(10), Duration::ZERO).map(|sum| sum.requests), [5, 2, 3]);
        assert_eq!(window.sum(at(1), at(10), Duration::ZERO).requests, 10);
    }
}
