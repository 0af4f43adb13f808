//! Token buckets by key, as a proxy keeps them for itself and control for a cluster.
//!
//! A bucket is stored as the time at which it is full again (the generic cell rate algorithm), so nothing runs while no
//! request comes. Clients choose keys, so only the buckets that were used last are kept.

mod leases;
mod recent;

use std::time::Duration;

pub use self::leases::Leases;
use self::recent::Recent;
use crate::model::filter::{Bucket, QuotaHeaders};

/// One call takes at most the tokens of this time, so that no proxy holds many that others need. Below 40 requests a
/// second that is one token, and a shared limit is exact.
const MAX_BATCH: Duration = Duration::from_millis(50);

/// The answer of a bucket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Grant {
    /// The tokens that were taken. 0: the request is over the limit.
    pub tokens: u32,
    /// The tokens that are left.
    pub remaining: u32,
    /// The time until the bucket is full or, if no token was taken, until it is worth asking again.
    pub reset: Duration,
}

/// Token buckets.
#[derive(Debug, Default)]
pub struct Buckets {
    /// When each is full, in nanoseconds.
    full_at: Recent<u128>,
}

impl Buckets {
    /// Takes up to `wanted` tokens. Buckets of different sizes or rates need different keys.
    pub fn take(&mut self, now: Duration, key: u64, bucket: Bucket, wanted: u32) -> Grant {
        let (now, burst) = (now.as_nanos(), u128::from(bucket.burst));
        let interval = bucket.period.as_nanos().div_ceil(bucket.requests.max(1).into()).max(1);
        let batch = (MAX_BATCH.as_nanos() / interval).min(burst / 4).max(1);
        let full_at = self.full_at.entry(key);
        let debt = full_at.saturating_sub(now);
        let available = burst.saturating_sub(debt.div_ceil(interval));
        let tokens = available.min(batch).min(wanted.into());
        *full_at = now + debt + tokens * interval;
        let reset =
            if tokens > 0 { *full_at - now } else { (debt + batch * interval).saturating_sub(burst * interval) };
        let count = |tokens| u32::try_from(tokens).unwrap_or(u32::MAX);
        let reset = Duration::from_nanos(reset.try_into().unwrap_or(u64::MAX));
        Grant { tokens: count(tokens), remaining: count(available - tokens), reset }
    }
}

/// Returns the headers that tell a client its quota.
#[must_use]
pub fn quota_headers(style: &QuotaHeaders, bucket: Bucket, grant: Grant) -> Vec<(&'static str, String)> {
    let seconds = |time: Duration| time.as_nanos().div_ceil(1_000_000_000);
    let (remaining, reset, window) = (grant.remaining, seconds(grant.reset), seconds(bucket.period));
    let values = [bucket.burst.to_string(), remaining.to_string(), reset.to_string()];
    let QuotaHeaders::Standard(name) = style else {
        return ["x-ratelimit-limit", "x-ratelimit-remaining", "x-ratelimit-reset"].into_iter().zip(values).collect();
    };
    let quota = u128::from(bucket.requests) * window * 1000 / bucket.period.as_millis().max(1);
    let mut headers = vec![
        ("ratelimit-policy", format!("\"{name}\";q={quota};w={window}")),
        ("ratelimit", format!("\"{name}\";r={remaining};t={reset}")),
    ];
    // Most clients know only the earlier versions of the draft.
    headers.extend(["ratelimit-limit", "ratelimit-remaining", "ratelimit-reset"].into_iter().zip(values));
    headers.extend((grant.tokens == 0).then(|| ("retry-after", reset.to_string())));
    headers
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Sends requests through proxies that share a bucket. Returns how many pass, and the calls to control.
    fn share(bucket: Bucket, requests: impl Iterator<Item = (Duration, usize)>) -> (u32, u32) {
        let (mut control, mut proxies) = (Buckets::default(), <[Leases; 5]>::default());
        let (mut passed, mut calls) = (0, 0);
        for (now, proxy) in requests {
            let grant = proxies[proxy].take(now, 1).unwrap_or_else(|wanted| {
                calls += 1;
                proxies[proxy].receive(now, 1, control.take(now, 1, bucket, wanted))
            });
            passed += grant.tokens;
        }
        (passed, calls)
    }

    #[test]
    fn an_empty_bucket_says_when_it_has_a_token() {
        let (mut buckets, bucket) = (Buckets::default(), Bucket { requests: 2, period: 60 * SECOND, burst: 2 });
        let grants = [0, 0, 10, 30].map(|time| buckets.take(time * SECOND, 1, bucket, 9));
        let grants = grants.map(|grant| (grant.tokens, grant.remaining, grant.reset.as_secs()));
        assert_eq!(grants, [(1, 1, 30), (1, 0, 60), (0, 0, 20), (1, 0, 60)]);
    }

    #[test]
    fn busy_proxies_get_the_whole_rate_with_few_calls() {
        let bucket = Bucket { requests: 1000, period: SECOND, burst: 1000 };
        let requests = |rate: u32| (0..5 * rate).map(move |index| (SECOND * index / rate, index as usize % 5));
        let (passed, calls) = share(bucket, requests(10_000));
        assert!((5900..=6000).contains(&passed) && calls < 2000, "{passed} passed with {calls} calls");
        assert_eq!(share(bucket, requests(950)).0, 5 * 950);
    }

    proptest! {
        #[test]
        fn proxies_together_never_exceed_the_limit(
            requests in 1..500u32,
            burst in 0..40u32,
            mut arrivals in vec(((0..=1000u64).prop_map(Duration::from_millis), 0..5usize), 0..200),
        ) {
            arrivals.sort();
            let (bucket, mut alone) = (Bucket { requests, period: SECOND, burst }, Buckets::default());
            let (passed, _) = share(bucket, arrivals.iter().copied());
            let exact: u32 = arrivals.iter().map(|(now, _)| alone.take(*now, 1, bucket, 1).tokens).sum();
            prop_assert!(passed.max(exact) <= burst + requests && exact >= burst.min(arrivals.len() as u32));
            prop_assert!(requests >= 40 || passed == exact);
        }

        #[test]
        fn no_size_or_rate_overflows(requests: u32, burst: u32, period: u64, wanted: u32) {
            let bucket = Bucket { requests, period: Duration::from_secs(period), burst };
            let grant = Buckets::default().take(SECOND, 1, bucket, wanted);
            prop_assert_eq!(grant.tokens + grant.remaining, burst);
        }
    }
}
