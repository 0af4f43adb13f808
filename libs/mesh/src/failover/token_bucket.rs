//! A token bucket: enforces a rate limit in one proxy.

use std::time::Duration;

/// A token bucket with a burst of half a second's tokens, which is a tenth of the limit over five seconds. With a
/// smaller burst, random gaps between requests would waste a tenth of a small limit.
///
/// The burst is at least two tokens. When a request takes a token, the next one may be nearly complete, and what it
/// gains until the next request must not be lost.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct TokenBucket {
    rate: f64,
    tokens: f64,
    at: Duration,
}

impl TokenBucket {
    /// Starts with the tokens of a fifth of a second.
    #[must_use]
    pub fn new(now: Duration, rate: f64) -> Self {
        Self { rate, tokens: if rate > 0.0 { (rate / 5.0).max(1.0) } else { 0.0 }, at: now }
    }

    /// Sets the rate and keeps the saved tokens.
    pub fn set_rate(&mut self, now: Duration, rate: f64) {
        self.refill(now);
        self.rate = rate;
        self.tokens = self.tokens.min(burst(rate));
    }

    /// Takes a token. Returns false if there is none.
    pub fn try_acquire(&mut self, now: Duration) -> bool {
        self.refill(now);
        let is_there = self.tokens >= 1.0;
        if is_there {
            self.tokens -= 1.0;
        }
        is_there
    }

    /// Returns a token that was taken for nothing.
    pub fn refund(&mut self) {
        self.tokens = (self.tokens + 1.0).min(burst(self.rate));
    }

    fn refill(&mut self, now: Duration) {
        let passed = now.saturating_sub(self.at).as_secs_f64();
        self.at = self.at.max(now);
        self.tokens = (self.tokens + passed * self.rate).min(burst(self.rate));
    }
}

fn burst(rate: f64) -> f64 {
    if rate > 0.0 { (rate / 2.0).max(2.0) } else { 0.0 }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use crate::failover::quota::{Demand, divide};

    #[test]
    fn a_bucket_gives_its_rate_to_within_a_tenth_over_five_seconds() {
        for rate in [3.0, 40.0, 1000.0] {
            let mut bucket = TokenBucket::new(Duration::ZERO, rate);
            let taken =
                (0..20_000u32).filter(|step| bucket.try_acquire(Duration::from_micros(250) * *step)).count() as f64;
            assert!((taken - 5.0 * rate).abs() <= 0.5 * rate, "{taken} at {rate}");
        }
        assert!(!TokenBucket::new(Duration::ZERO, 0.0).try_acquire(Duration::from_secs(9)), "a rate of 0 gives none");
    }

    /// Simulates evenly spaced requests to one of six proxies. Returns how many arrive and how many pass in the last ten
    /// of fifteen seconds.
    fn one_busy_proxy(limit: f64, rate: f64) -> (f64, f64) {
        let (mut demand, mut bucket) = (Demand::default(), TokenBucket::new(Duration::ZERO, limit / 7.0));
        let (half, mut next, mut counts) = (Duration::from_millis(500), 0.0, (0.0, 0.0));
        for tick in 0..30u32 {
            let mut requests = 0;
            while next < f64::from(tick + 1) / 2.0 {
                let passes = bucket.try_acquire(Duration::from_secs_f64(next));
                if tick >= 10 {
                    counts = (counts.0 + 1.0, counts.1 + f64::from(u8::from(passes)));
                }
                (requests, next) = (requests + 1, next + 1.0 / rate);
            }
            demand.record(half * (tick + 1), requests, half);
            let idle = ["1", "2", "3", "4", "5"].map(|proxy| (proxy, 0.0));
            let demands = BTreeMap::from_iter(idle.into_iter().chain([("busy", demand.rate(half * (tick + 1)))]));
            bucket.set_rate(half * (tick + 1), divide(limit, &demands)["busy"]);
        }
        counts
    }

    #[test]
    fn one_busy_proxy_of_many_gets_a_small_limit_to_within_a_tenth() {
        for (limit, rate) in [(2.9, 3.0), (4.0, 5.0), (5.0, 12.0), (10.0, 10.0), (1.0, 1.1), (20.0, 18.0)] {
            let (arrived, passed) = one_busy_proxy(limit, rate);
            let expected = arrived.min(10.0 * limit);
            assert!((passed - expected).abs() <= (0.1 * expected).max(1.0), "{passed} of {arrived} at {limit}");
        }
    }

    /// Returns how many requests pass in an interval, and how many arrive.
    fn passed(rate: f64, gaps: &mut dyn FnMut() -> f64, from: f64, to: f64) -> (f64, f64) {
        let (mut bucket, mut now) = (TokenBucket::new(Duration::ZERO, rate), gaps());
        let (mut passed, mut arrived) = (0.0, 0.0);
        while now < to {
            let passes = bucket.try_acquire(Duration::from_secs_f64(now));
            if now >= from {
                arrived += 1.0;
                passed += f64::from(u8::from(passes));
            }
            now += gaps();
        }
        (passed, arrived)
    }

    /// Returns random gaps between requests, for an average rate.
    fn random_gaps(seed: u64, rate: f64) -> impl FnMut() -> f64 {
        let mut random = seed | 1;
        move || {
            random ^= random << 13;
            random ^= random >> 7;
            random ^= random << 17;
            let uniform = (random >> 11) as f64 / (1u64 << 53) as f64;
            -(1.0 - uniform).ln() / rate
        }
    }

    proptest! {
        #[test]
        fn evenly_spaced_requests_get_the_limit_to_within_a_tenth_or_one_over_five_seconds(
            digits in -0.3f64..2.7, factor in 0.9f64..3.0, begin in 0u8..4,
        ) {
            let (rate, from) = (10f64.powf(digits), f64::from(begin) * 2.5);
            let (passed, arrived) = passed(rate, &mut || 1.0 / (rate * factor), from, from + 5.0);
            let expected = arrived.min(5.0 * rate);
            // With few requests, a single one is more than a tenth.
            let min = (expected.floor() - 1.0).min(0.9 * expected);
            let max = (expected.ceil() + 1.0).max(1.1 * expected);
            prop_assert!(min <= passed && passed <= max, "{passed} of {arrived} at {rate}");
        }

        #[test]
        fn random_requests_get_the_limit_to_within_a_tenth_over_five_seconds(
            seed in any::<u64>(), rate in 40.0f64..500.0, factor in 0.9f64..3.0, begin in 0u8..4,
        ) {
            let from = f64::from(begin) * 2.5;
            let (passed, arrived) = passed(rate, &mut random_gaps(seed, rate * factor), from, from + 5.0);
            let expected = arrived.min(5.0 * rate);
            prop_assert!((passed - expected).abs() <= 0.1 * expected + 1.0, "{passed} of {arrived} at {rate}");
        }

        #[test]
        fn random_requests_use_up_a_tiny_limit_in_the_long_run(
            seed in any::<u64>(), digits in -0.3f64..1.6, factor in 2.0f64..3.0,
        ) {
            // With 1,000 requests, randomness does not explain a difference of a tenth.
            let rate = 10f64.powf(digits);
            let (passed, _) = passed(rate, &mut random_gaps(seed, rate * factor), 0.0, 1000.0 / rate);
            prop_assert!((passed - 1000.0).abs() <= 100.0, "{passed} of 1000 at {rate}");
        }

        #[test]
        fn random_requests_use_up_a_small_limit(seed in any::<u64>()) {
            // Of 100 requests a second, 52 are for this cluster, and 30 are allowed.
            let (mut random, mut bucket) = (seed | 1, TokenBucket::new(Duration::ZERO, 30.0));
            let mut arrives = || {
                random ^= random << 13;
                random ^= random >> 7;
                random ^= random << 17;
                random % 1000 < 524
            };
            let passed =
                (0..500u32).filter(|step| arrives() && bucket.try_acquire(Duration::from_millis(10) * *step)).count();
            prop_assert!((135..=165).contains(&passed), "{passed} of 150");
        }
    }
}
