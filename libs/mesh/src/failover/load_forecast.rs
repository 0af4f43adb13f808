//! Predicts the load of each cluster when rate limits apply. An importing cluster sends its requests by its traffic
//! split. Requests beyond a limit go on to the next priority, once around the list, as sidecars do it
//! ([`crate::request::priority::PriorityList::fallbacks`]). Requests that find no cluster are refused.
//!
//! The result is an equilibrium: the quotas depend on the demand ([`quota::divide`]), and the demand depends on the
//! quotas of earlier priorities. It is found by iteration, as in a real mesh.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::quota;
use crate::name::ClusterName;

/// The maximum number of iterations. A real mesh does one every few seconds.
const MAX_ITERATIONS: u32 = 200;

/// A cluster to which an importing cluster may send requests.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ForecastTarget {
    /// The cluster.
    pub cluster: ClusterName,
    /// The part of all requests that goes there first, 0 to 1.
    #[serde(rename = "part")]
    pub traffic: f64,
    /// The limit on requests from all other clusters together, in requests a second.
    pub limit: Option<f64>,
}

/// The load from one importing cluster.
#[derive(Clone, Debug, PartialEq)]
pub struct ImporterLoad {
    /// Requests a second.
    pub rate: f64,
    /// The clusters, in the order of its priorities.
    pub targets: Vec<ForecastTarget>,
}

/// The prediction for one importing cluster, in requests a second.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Forecast {
    /// Requests served, by cluster.
    pub served: BTreeMap<ClusterName, f64>,
    /// Requests that arrive, by cluster, whether they are served there or go on.
    pub demand: BTreeMap<ClusterName, f64>,
    /// Requests that no cluster serves.
    pub refused: f64,
}

/// The demand for limited clusters, one map for each importing cluster.
type Demands = Vec<BTreeMap<ClusterName, f64>>;

/// Predicts where the requests of all importing clusters go. `absent_demands` has the last demand of clusters whose
/// heartbeats are missing: their quotas stay reserved.
#[must_use]
pub fn forecast(loads: &[ImporterLoad], absent_demands: &BTreeMap<ClusterName, Vec<f64>>) -> Vec<Forecast> {
    let limits = limits(loads);
    let all = |load: &ImporterLoad| load.targets.iter().map(|target| (target.cluster.clone(), load.rate)).collect();
    let mut demands: Demands = loads.iter().map(all).collect();
    let mut forecasts = vec![];
    for round in 0..MAX_ITERATIONS {
        let quotas = quotas(loads, &limits, absent_demands, &demands);
        forecasts = loads.iter().zip(&quotas).map(|(load, quotas)| forecast_importer(load, quotas)).collect();
        // The steps become smaller, because importers that overflow into each other's clusters would oscillate.
        let step = 1.0 / (1.0 + f64::from(round) / 10.0);
        if !update_demands(&mut demands, &forecasts, step) {
            break;
        }
    }
    forecasts
}

/// Returns the limit of each limited cluster. If the policies of importing clusters differ, the lowest limit applies.
fn limits(loads: &[ImporterLoad]) -> BTreeMap<ClusterName, f64> {
    let mut limits = BTreeMap::<ClusterName, f64>::new();
    for target in loads.iter().flat_map(|load| &load.targets) {
        if let Some(limit) = target.limit {
            limits.entry(target.cluster.clone()).and_modify(|least| *least = least.min(limit)).or_insert(limit);
        }
    }
    limits
}

/// Returns the quotas of each importing cluster.
fn quotas(
    loads: &[ImporterLoad],
    limits: &BTreeMap<ClusterName, f64>,
    absent_demands: &BTreeMap<ClusterName, Vec<f64>>,
    importer_demands: &Demands,
) -> Demands {
    let mut quotas = vec![BTreeMap::new(); loads.len()];
    for (cluster, limit) in limits {
        let is_limited = |target: &ForecastTarget| target.cluster == *cluster && target.limit.is_some();
        let limited =
            loads.iter().zip(importer_demands).enumerate().filter(|(_, (load, _))| load.targets.iter().any(is_limited));
        let mut demands: BTreeMap<usize, f64> =
            limited.map(|(index, (_, demands))| (index, demands.get(cluster).copied().unwrap_or_default())).collect();
        let absent = absent_demands.get(cluster).into_iter().flatten();
        demands.extend((loads.len()..).zip(absent.copied()));
        for (index, quota) in quota::divide(*limit, &demands) {
            if let Some(quotas_of_importer) = quotas.get_mut(index) {
                quotas_of_importer.insert(cluster.clone(), quota);
            }
        }
    }
    quotas
}

/// Moves the demand towards the requests that arrived. Returns true if anything changed.
fn update_demands(demands: &mut Demands, forecasts: &[Forecast], step: f64) -> bool {
    let mut changed = false;
    for (demands, forecast) in demands.iter_mut().zip(forecasts) {
        for (cluster, arriving) in &forecast.demand {
            let demand = demands.entry(cluster.clone()).or_default();
            changed |= (*arriving - *demand).abs() > 1e-9;
            *demand += (*arriving - *demand) * step;
        }
    }
    changed
}

/// Predicts where the requests of one importing cluster go with these quotas.
#[must_use]
pub fn forecast_importer(load: &ImporterLoad, quotas: &BTreeMap<ClusterName, f64>) -> Forecast {
    let mut forecast = Forecast { refused: load.rate, ..Forecast::default() };
    if !load.targets.iter().any(|target| target.traffic > 0.0) {
        return forecast;
    }
    let mut overflow = 0.0;
    // Requests that come around a second time were rejected by all earlier clusters.
    for (index, target) in load.targets.iter().chain(&load.targets).enumerate() {
        let first = if index < load.targets.len() { load.rate * target.traffic } else { 0.0 };
        let arriving = overflow + first;
        let served = forecast.served.entry(target.cluster.clone()).or_default();
        let accepted = quotas.get(&target.cluster).map_or(arriving, |quota| arriving.min((quota - *served).max(0.0)));
        *served += accepted;
        let demand = forecast.demand.entry(target.cluster.clone()).or_default();
        *demand = (*demand + arriving).min(load.rate);
        overflow = arriving - accepted;
    }
    forecast.refused = overflow;
    forecast
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn name(text: &str) -> ClusterName {
        text.parse().unwrap()
    }

    fn target(cluster: &str, traffic: f64, limit: Option<f64>) -> ForecastTarget {
        ForecastTarget { cluster: name(cluster), traffic, limit }
    }

    fn served(forecast: &Forecast) -> Vec<(&str, f64)> {
        forecast.served.iter().map(|(cluster, rate)| (cluster.as_str(), (rate * 1e3).round() / 1e3)).collect()
    }

    #[test]
    fn overflow_moves_tier_by_tier_and_only_the_rest_is_refused() {
        let targets = vec![target("b", 1.0, Some(1.0)), target("c", 0.0, Some(4.0)), target("d", 0.0, None)];
        let forecasts = forecast(&[ImporterLoad { rate: 7.0, targets: targets.clone() }], &BTreeMap::new());
        assert_eq!((served(&forecasts[0]), forecasts[0].refused), (vec![("b", 1.0), ("c", 4.0), ("d", 2.0)], 0.0));
        let forecasts = forecast(&[ImporterLoad { rate: 7.0, targets: targets[..2].to_vec() }], &BTreeMap::new());
        assert_eq!((served(&forecasts[0]), forecasts[0].refused), (vec![("b", 1.0), ("c", 4.0)], 2.0));
        let none = forecast_importer(&ImporterLoad { rate: 7.0, targets: vec![] }, &BTreeMap::new());
        assert_eq!((none.served.len(), none.refused), (0, 7.0));
    }

    #[test]
    fn overflow_of_the_last_cluster_returns_to_earlier_ones() {
        let targets = vec![target("a", 0.5, Some(9.0)), target("b", 0.5, Some(2.0))];
        let forecasts = forecast(&[ImporterLoad { rate: 10.0, targets }], &BTreeMap::new());
        assert_eq!((served(&forecasts[0]), forecasts[0].refused), (vec![("a", 8.0), ("b", 2.0)], 0.0));
    }

    #[test]
    fn importers_share_a_limit_by_demand_and_absent_ones_keep_their_quota() {
        let load = |rate| ImporterLoad { rate, targets: vec![target("b", 1.0, Some(9.0)), target("c", 0.0, None)] };
        let loads = [load(2.0), load(20.0)];
        let forecasts = forecast(&loads, &BTreeMap::new());
        assert_eq!(
            (served(&forecasts[0]), served(&forecasts[1])),
            (vec![("b", 2.0), ("c", 0.0)], vec![("b", 7.0), ("c", 13.0)])
        );
        let forecasts = forecast(&loads, &[(name("b"), vec![3.0])].into());
        assert_eq!(served(&forecasts[1]), [("b", 4.0), ("c", 16.0)]);
    }

    #[test]
    fn local_clients_have_no_limit() {
        let local = ImporterLoad { rate: 50.0, targets: vec![target("b", 1.0, None)] };
        let other = ImporterLoad { rate: 5.0, targets: vec![target("b", 1.0, Some(1.0))] };
        let forecasts = forecast(&[local, other], &BTreeMap::new());
        assert_eq!(
            (served(&forecasts[0]), served(&forecasts[1]), forecasts[1].refused),
            (vec![("b", 50.0)], vec![("b", 1.0)], 4.0)
        );
    }

    /// Generates importing clusters with the same targets in different orders, some of them limited.
    fn loads() -> impl Strategy<Value = (Vec<ImporterLoad>, Vec<Option<f64>>)> {
        let limits = proptest::collection::vec(proptest::option::of(0.0f64..50.0), 1..5);
        let importer = (0.0f64..100.0, any::<u64>(), proptest::collection::vec(0u32..4, 5));
        (limits, proptest::collection::vec(importer, 1..4)).prop_map(|(limits, importers)| {
            let load = |(rate, seed, weights): (f64, u64, Vec<u32>)| {
                let mut order: Vec<usize> = (0..limits.len()).collect();
                fastrand::Rng::with_seed(seed).shuffle(&mut order);
                let sum: u32 = weights.iter().take(order.len()).sum();
                let traffic = |nth: usize| {
                    if sum == 0 { f64::from(u8::from(nth == 0)) } else { f64::from(weights[nth]) / f64::from(sum) }
                };
                let targets = order
                    .iter()
                    .enumerate()
                    .map(|(nth, cluster)| target(&format!("c{cluster}"), traffic(nth), limits[*cluster]));
                ImporterLoad { rate, targets: targets.collect() }
            };
            (importers.into_iter().map(load).collect(), limits.clone())
        })
    }

    proptest! {
        #[test]
        fn requests_are_refused_only_if_all_limits_are_reached(
            (loads, limits) in loads(),
        ) {
            let forecasts = forecast(&loads, &BTreeMap::new());
            for (load, forecast) in loads.iter().zip(&forecasts) {
                let served: f64 = forecast.served.values().sum();
                prop_assert!((served + forecast.refused - load.rate).abs() < 1e-6, "{forecast:?} of {load:?}");
                prop_assert!(forecast.refused >= 0.0 && forecast.served.values().all(|served| *served >= 0.0));
            }
            for (cluster, limit) in limits.iter().enumerate() {
                let Some(limit) = limit else { continue };
                let served: f64 = forecasts.iter().filter_map(|forecast| forecast.served.get(&name(&format!("c{cluster}")))).sum();
                prop_assert!(served <= limit + 1e-6, "{served} at c{cluster}, {forecasts:?}");
                let refused: f64 = forecasts.iter().map(|forecast| forecast.refused).sum();
                prop_assert!(refused < 0.05 || served > limit - 0.05, "{refused} refused, room at c{cluster}: {forecasts:?}");
            }
            let refused: f64 = forecasts.iter().map(|forecast| forecast.refused).sum();
            prop_assert!(refused < 0.05 || limits.iter().all(Option::is_some), "{forecasts:?}");
        }
    }
}
