//! Picks an endpoint by weight: in turn, at random, or the less busy of two (power of two choices, Mitzenmacher 2001).

use std::time::Duration;

use crate::model::Warmup;

/// 2^64 divided by the golden ratio. Its multiples cover a range evenly at any length.
const GOLDEN_STEP: u64 = 0x9E37_79B9_7F4A_7C15;

/// How many more TCP connections than another endpoint an endpoint may have, and still be as likely to get the next one.
/// PostgreSQL and MySQL cancel a query over a second connection, which needs a chance to reach the busy server.
pub const CONNECTION_TOLERANCE: u32 = 8;

/// How one request picks its endpoint.
#[derive(Clone, Copy, Debug)]
pub enum Choice {
    /// The less busy of two, which this random number draws.
    LeastRequest(u64),
    /// The one whose turn the request with this number is.
    Turn(u64),
    /// The one that this random number draws.
    Random(u64),
}

impl Choice {
    /// Picks one of `len` candidates, `None` if there are none.
    #[must_use]
    pub fn pick(self, len: usize, load: impl Fn(usize) -> Load) -> Option<usize> {
        let position = match self {
            Self::LeastRequest(random) => return pick(len, load, random),
            Self::Turn(turn) if (1..len).all(|index| load(index).weight == load(0).weight) => {
                return usize::try_from(turn.checked_rem(len as u64)?).ok();
            }
            Self::Turn(turn) => turn.wrapping_mul(GOLDEN_STEP),
            Self::Random(random) => random,
        };
        let total = (0..len).map(|index| u64::from(load(index).weight)).sum();
        (len > 0).then(|| draw(len, &load, total, position >> 32, None))
    }
}

/// Returns the weight, in hundredths, of an endpoint that has been usable for `age` (Envoy's slow start).
#[must_use]
pub fn warm_weight(weight: u32, warmup: &Warmup, age: Duration) -> u32 {
    let progress = age.div_duration_f64(warmup.duration).min(1.0).powf(warmup.aggression.recip());
    (f64::from(weight) * (progress * 100.0).max(warmup.minimum_percent)).ceil() as u32
}

/// The current load of a candidate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Load {
    /// Relative weight. A candidate with weight 0 is picked only if all others have 0 too.
    pub weight: u32,
    /// Requests in flight from this client.
    pub active_requests: u32,
}

/// Picks one of `len` candidates, `None` if there are none. It draws two by weight and takes the one with fewer
/// requests in flight relative to its weight. `random` decides the draws. Does not allocate.
#[must_use]
pub fn pick(len: usize, load: impl Fn(usize) -> Load, random: u64) -> Option<usize> {
    match len {
        0 => None,
        1 => Some(0),
        _ => {
            let total: u64 = (0..len).map(|index| u64::from(load(index).weight)).sum();
            let (high, low) = (random >> 32, random & u64::from(u32::MAX));
            let first = draw(len, &load, total, high, None);
            let other_weights = total - if total == 0 { 0 } else { u64::from(load(first).weight) };
            let second = draw(len, &load, other_weights, low, Some(first));
            Some(if busier(load(first), load(second)) { second } else { first })
        }
    }
}

/// As [`pick`], for a TCP connection. The first draw stands unless it is busier by more than [`CONNECTION_TOLERANCE`].
#[must_use]
pub fn pick_for_connection(len: usize, load: impl Fn(usize) -> Load, random: u64) -> Option<usize> {
    let first = Choice::Random(random).pick(len, &load)?;
    let less_busy = pick(len, &load, random)?;
    let mut tolerated = load(first);
    tolerated.active_requests = tolerated.active_requests.saturating_sub(CONNECTION_TOLERANCE);
    Some(if busier(tolerated, load(less_busy)) { less_busy } else { first })
}

/// Maps a 32-bit random number to a candidate by weight, leaving out `excluded`.
fn draw(len: usize, load: &impl Fn(usize) -> Load, total: u64, random: u64, excluded: Option<usize>) -> usize {
    let others = || (0..len).filter(|index| Some(*index) != excluded);
    let count = len - usize::from(excluded.is_some());
    if total == 0 {
        let nth = (random * count as u64) >> 32;
        return others().nth(usize::try_from(nth).unwrap_or_default()).unwrap_or_default();
    }
    let mut remaining = ((u128::from(random) * u128::from(total)) >> 32) as u64;
    for index in others() {
        let weight = u64::from(load(index).weight);
        if remaining < weight {
            return index;
        }
        remaining -= weight;
    }
    excluded.map_or(0, |first| usize::from(first == 0))
}

/// Returns true if `a` has more requests for its weight than `b`, counting the new one.
fn busier(a: Load, b: Load) -> bool {
    u64::from(a.active_requests) * u64::from(b.weight.max(1))
        > u64::from(b.active_requests) * u64::from(a.weight.max(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_avoids_only_an_endpoint_that_is_much_busier() {
        let mut random = fastrand::Rng::with_seed(7);
        for (open, expected) in [(1, 250..350), (CONNECTION_TOLERANCE + 1, 0..1)] {
            let load = |index: usize| Load { weight: 1, active_requests: if index == 0 { open } else { 0 } };
            let at_busy = (0..900).filter(|_| pick_for_connection(3, load, random.u64(..)) == Some(0)).count();
            assert!(expected.contains(&at_busy), "{at_busy} with {open} open");
        }
    }

    fn thousand(weights: &[u32]) -> Vec<usize> {
        let mut random = fastrand::Rng::with_seed(7);
        let mut counts = vec![0; weights.len()];
        for _ in 0..1000 {
            let load = |index: usize| Load { weight: weights[index], active_requests: 0 };
            counts[pick(weights.len(), load, random.u64(..)).unwrap()] += 1;
        }
        counts
    }

    #[test]
    fn a_thousand_sequential_requests_spread_over_three_equal_endpoints() {
        let counts = thousand(&[1, 1, 1]);
        assert!(counts.iter().all(|count| (250..=420).contains(count)), "{counts:?}");
    }

    #[test]
    fn requests_follow_the_weights_and_weight_zero_gets_none() {
        let counts = thousand(&[3, 1]);
        assert!(counts[0] > counts[1] * 2 || counts[0] > 600, "{counts:?}");
        assert_eq!(thousand(&[1, 1, 0])[2], 0);
        assert_eq!(thousand(&[0, 0]).iter().sum::<usize>(), 1000);
    }

    #[test]
    fn turns_follow_any_weights_closely_and_equal_ones_exactly() {
        let mut random = fastrand::Rng::with_seed(7);
        for _ in 0..50 {
            let weights: Vec<_> = (0..random.usize(1..6)).map(|_| random.u32(1..)).collect();
            let total: f64 = weights.iter().copied().map(f64::from).sum();
            let load = |index: usize| Load { weight: weights[index], active_requests: 0 };
            let firsts = (0..300).filter(|turn| Choice::Turn(*turn).pick(weights.len(), load) == Some(0)).count();
            assert!((firsts as f64 - 300.0 * f64::from(weights[0]) / total).abs() < 4.0, "{weights:?}");
        }
        let equal = |turn| Choice::Turn(turn).pick(3, |_| Load { weight: 5, active_requests: 9 }).unwrap();
        assert_eq!([0, 1, 2, 3].map(equal), [0, 1, 2, 0]);
    }

    #[test]
    fn the_weight_of_a_new_endpoint_rises_from_the_minimum() {
        let rise = |aggression| {
            let warmup = Warmup { duration: Duration::from_secs(100), minimum_percent: 10.0, aggression };
            [0, 25, 100, 999].map(|age| warm_weight(1, &warmup, Duration::from_secs(age)))
        };
        assert_eq!((rise(1.0), rise(2.0)), ([10, 25, 100, 100], [10, 50, 100, 100]));
    }

    #[test]
    fn the_less_busy_of_two_endpoints_is_picked() {
        let open = [5, 0];
        let load = |index: usize| Load { weight: 1, active_requests: open[index] };
        assert!((0..100u64).all(|n| pick(2, load, n.wrapping_mul(0x9E37_79B9_7F4A_7C15)) == Some(1)));
        assert_eq!(pick(0, load, 1), None);
    }
}
