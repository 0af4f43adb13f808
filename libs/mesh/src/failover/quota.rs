//! Divides a rate limit into quotas by demand, and enforces them. The limited cluster divides the limit among importing
//! clusters, and each of these divides its quota among its proxies. A proxy enforces its quota with a token bucket.

use std::{collections::BTreeMap, time::Duration};

/// Divides a limit by demand with max-min fairness: demands below an equal part are met, and the others share the rest
/// equally. What remains goes first to those with a demand, up to the uncertainty of its measurement, and then equally
/// to all, so that a new demand finds a quota. The quotas sum to the limit.
#[must_use]
pub fn divide<K: Ord + Clone>(limit: f64, demands: &BTreeMap<K, f64>) -> BTreeMap<K, f64> {
    let mut remaining = limit.max(0.0);
    let mut quotas: BTreeMap<K, f64> = demands.keys().map(|key| (key.clone(), 0.0)).collect();
    let measured = |demand: f64| demand.max(0.0);
    // The statistical error of a demand measured over a few seconds.
    let uncertainty = |demand: f64| demand.max(0.0).sqrt();
    for need in [&measured as &dyn Fn(f64) -> f64, &uncertainty] {
        let mut order: Vec<(&K, f64)> = demands.iter().map(|(key, demand)| (key, need(*demand))).collect();
        order.sort_by(|(_, a), (_, b)| a.total_cmp(b));
        let mut open = order.len();
        for (key, needed) in order {
            let quota = needed.min(remaining / open.max(1) as f64);
            remaining -= quota;
            open -= 1;
            quotas.entry(key.clone()).and_modify(|sum| *sum += quota);
        }
    }
    let surplus = remaining.max(0.0) / quotas.len().max(1) as f64;
    quotas.values_mut().for_each(|quota| *quota += surplus);
    quotas
}

/// Returns the previous value if the exact one differs by less than 2 %, so that noise causes no updates.
#[must_use]
pub fn with_hysteresis(previous: Option<f64>, exact: f64) -> f64 {
    match previous {
        Some(previous) if (previous - exact).abs() <= previous.abs() * 0.02 => previous,
        _ => exact,
    }
}

/// Returns the previous quotas if each exact one differs by less than 2 %. Otherwise all change at once, because they
/// must sum to the limit.
#[must_use]
pub fn quotas_with_hysteresis<K: Ord + Clone>(
    previous: &BTreeMap<K, f64>,
    exact: BTreeMap<K, f64>,
) -> BTreeMap<K, f64> {
    let sum = |quotas: &BTreeMap<K, f64>| quotas.values().sum::<f64>();
    let holds = previous.len() == exact.len()
        && (sum(previous) - sum(&exact)).abs() <= sum(&exact) * 1e-9
        && exact
            .iter()
            .all(|(key, quota)| previous.get(key).is_some_and(|old| with_hysteresis(Some(*old), *quota) == *old));
    if holds { previous.clone() } else { exact }
}

/// The demand for a limited service, averaged over about two seconds.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Demand {
    rate: f64,
    at: Option<Duration>,
}

impl Demand {
    /// Records the number of requests since the last report.
    pub fn record(&mut self, now: Duration, requests: u64, interval: Duration) {
        let seconds = interval.as_secs_f64().max(0.05);
        let weight = 1.0 - (-seconds / 2.0).exp();
        let rate = requests as f64 / seconds;
        self.rate = if self.at.is_none() { rate } else { self.rate + (rate - self.rate) * weight };
        self.at = Some(now);
    }

    /// Returns the demand in requests a second. It is 0 after 5 s without a report.
    #[must_use]
    pub fn rate(&self, now: Duration) -> f64 {
        let fresh = self.at.is_some_and(|at| now.saturating_sub(at) < Duration::from_secs(5));
        if fresh { self.rate } else { 0.0 }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn demands(values: &[(&'static str, f64)]) -> BTreeMap<&'static str, f64> {
        values.iter().copied().collect()
    }

    #[test]
    fn small_demands_are_met_and_the_others_share_the_rest_equally() {
        assert_eq!(
            divide(100.0, &demands(&[("a", 10.0), ("b", 500.0), ("c", 60.0)])),
            demands(&[("a", 10.0), ("b", 45.0), ("c", 45.0)])
        );
        assert_eq!(
            divide(90.0, &demands(&[("a", 0.0), ("b", 0.0), ("c", 0.0)])),
            demands(&[("a", 30.0), ("b", 30.0), ("c", 30.0)])
        );
        assert_eq!(divide(100.0, &demands(&[("a", 9.0), ("b", 36.0)])), demands(&[("a", 35.0), ("b", 65.0)]));
        assert_eq!(divide(40.0, &demands(&[("a", 36.0), ("idle", 0.0)])), demands(&[("a", 40.0), ("idle", 0.0)]));
        assert!(divide(100.0, &demands(&[])).is_empty());
    }

    #[test]
    fn a_demand_is_known_within_seconds_and_expires_without_reports() {
        let (mut demand, half) = (Demand::default(), Duration::from_millis(500));
        (1..=20).for_each(|tick| demand.record(half * tick, 50, half));
        assert!((demand.rate(half * 20) - 100.0).abs() < 1.0);
        (21..=40).for_each(|tick| demand.record(half * tick, 100, half));
        assert!((demand.rate(half * 40) - 200.0).abs() < 2.0);
        assert!(demand.rate(half * 40 + Duration::from_secs(5)).abs() < f64::EPSILON);
    }

    proptest! {
        #[test]
        fn quotas_sum_to_the_limit_whether_they_stay_or_change(
            limit in 0.01f64..1e4,
            demands in proptest::collection::vec(proptest::collection::vec(0.0f64..50.0, 4), 1..12),
        ) {
            let mut quotas = BTreeMap::new();
            for demands in demands {
                let demands: BTreeMap<_, _> = demands.into_iter().enumerate().collect();
                quotas = quotas_with_hysteresis(&quotas, divide(limit, &demands));
                prop_assert!((quotas.values().sum::<f64>() - limit).abs() <= limit * 1e-6, "{quotas:?} of {limit}");
            }
        }

        #[test]
        fn quotas_sum_to_the_limit_and_a_larger_demand_never_gets_less(
            limit in 0.0f64..1e6, demands in proptest::collection::btree_map(0u8..20, 0.0f64..1e6, 1..8),
        ) {
            let quotas = divide(limit, &demands);
            prop_assert!((quotas.values().sum::<f64>() - limit).abs() < 1e-3);
            for (a, demand) in &demands {
                for (b, other) in &demands {
                    prop_assert!(demand > other || quotas[a] <= quotas[b] + 1e-6);
                }
            }
        }
    }
}
