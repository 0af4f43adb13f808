//! The load of one service from all importing clusters, now and in the simulated scenario, with rate limits
//! applied.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{
    load_forecast::{self, Forecast, ForecastTarget, ImporterLoad},
    steering::{ClusterDecision, TierDecision, can_serve, traffic_split},
};
use crate::{failover_policy::WhenNothingHealthy, name::ClusterName};

/// The forecast for one service and the clients of one cluster.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ServiceForecast {
    /// `namespace/name`.
    pub service: String,
    /// The name of that cluster.
    pub importer: String,
    /// Requests a second that the clients send now.
    pub requests_per_second: f64,
    /// The clusters to which requests may go now, by priority.
    #[serde(rename = "now")]
    pub current: Vec<ForecastTarget>,
    /// The clusters to which they may go in the scenario, by priority.
    #[serde(rename = "then")]
    pub then: Vec<ForecastTarget>,
    /// Requests a second that the endpoints of each cluster can handle, if that is known.
    pub capacity: BTreeMap<ClusterName, f64>,
    /// Clusters that the policy excludes, with the reason.
    pub excluded: BTreeMap<ClusterName, String>,
    /// Shares that are still changing. The forecast uses their targets.
    #[serde(rename = "moving")]
    pub ramping: BTreeMap<ClusterName, RampingShare>,
    /// The workloads that send these requests. `None`: releases up to 0.3 do not say.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub callers: Option<Vec<Caller>>,
    /// Requests a second that the clients would send, if their own requests move ([`super::call_chains`]).
    #[serde(skip)]
    pub then_per_second: Option<f64>,
}

impl ServiceForecast {
    /// Returns the requests a second that the clients send in the scenario.
    #[must_use]
    pub fn rate_then(&self) -> f64 {
        self.then_per_second.unwrap_or(self.requests_per_second)
    }
}

/// A workload that calls a service.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Caller {
    /// The services of which its pods are endpoints, as `namespace/name`.
    pub services: Vec<String>,
    /// Its part of the cluster's requests to the called service, 0 to 1.
    pub part: f64,
}

/// A share that is changing.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct RampingShare {
    /// The current share, 0 to 1.
    pub share: f64,
    /// The final share, 0 to 1.
    #[serde(rename = "rests_at")]
    pub target: f64,
}

/// The forecast for a service and one importing cluster.
#[derive(Clone, Debug, Serialize)]
pub struct ImporterForecast {
    /// The service, as `namespace/name`.
    pub service: String,
    /// The importing cluster.
    pub importer: String,
    /// Requests per second that its clients send now.
    pub requests_per_second: f64,
    /// Requests per second that they would send. The calls of a service move with its requests.
    pub then_per_second: f64,
    /// The fraction of requests that each cluster serves now.
    #[serde(rename = "now")]
    pub current: BTreeMap<ClusterName, f64>,
    /// The fraction in the scenario. Empty if no cluster serves the requests.
    #[serde(rename = "then")]
    pub then: BTreeMap<ClusterName, f64>,
    /// Requests per second that are refused in the scenario, because every remaining cluster is at its limit.
    pub refused_per_second: f64,
    /// Shares that are changing now. The forecast uses their final values.
    #[serde(rename = "moving")]
    pub ramping: BTreeMap<ClusterName, RampingShare>,
}

/// The load of one service in one cluster, in requests per second.
#[derive(Clone, Debug, Default)]
pub struct ServiceLoad {
    /// The load now.
    pub current: f64,
    /// The load in the scenario.
    pub then: f64,
    /// The capacity of its endpoints, if it is known.
    pub capacity: Option<f64>,
    /// The demand of the importing clusters to which the limit applies.
    pub limited_demand: f64,
    /// The limit of a policy.
    pub limit: Option<f64>,
}

/// The forecast for one service.
pub struct LoadForecast {
    /// One row for each importing cluster that is not down.
    pub rows: Vec<ImporterForecast>,
    /// The load by cluster.
    pub loads: BTreeMap<ClusterName, ServiceLoad>,
}

/// Combines the forecasts of all importing clusters for one service.
pub fn forecast(forecasts: &[&ServiceForecast], down: &BTreeSet<ClusterName>) -> LoadForecast {
    let is_up = |forecast: &ServiceForecast| !down.iter().any(|down| down.as_str() == forecast.importer);
    let current =
        load_forecast::forecast(&forecasts.iter().copied().map(load_now).collect::<Vec<_>>(), &BTreeMap::new());
    let remaining = || forecasts.iter().copied().filter(|forecast| is_up(forecast));
    let then = load_forecast::forecast(
        &remaining().map(load_then).collect::<Vec<_>>(),
        &reserved_demand(forecasts.iter().copied().zip(&current), is_up),
    );
    let current_of_remaining = forecasts.iter().zip(&current).filter(|(forecast, _)| is_up(forecast));
    let rows = remaining()
        .zip(current_of_remaining)
        .zip(&then)
        .map(|((forecast, (_, current)), then)| importer_forecast(forecast, current, then))
        .collect();
    let mut loads = BTreeMap::<ClusterName, ServiceLoad>::new();
    for (cluster, served) in current.iter().flat_map(|current| &current.served) {
        loads.entry(cluster.clone()).or_default().current += served;
    }
    for (forecast, then) in remaining().zip(&then) {
        add_importer(&mut loads, forecast, then);
    }
    loads.retain(|cluster, _| !down.contains(cluster));
    LoadForecast { rows, loads }
}

fn load_now(forecast: &ServiceForecast) -> ImporterLoad {
    ImporterLoad { rate: forecast.requests_per_second, targets: forecast.current.clone() }
}

fn load_then(forecast: &ServiceForecast) -> ImporterLoad {
    ImporterLoad { rate: forecast.rate_then(), targets: forecast.then.clone() }
}

/// Returns the current demand of down clusters for limited ones. Their quotas stay reserved, as in the real mesh.
fn reserved_demand<'a>(
    forecasts: impl Iterator<Item = (&'a ServiceForecast, &'a Forecast)>,
    is_up: impl Fn(&ServiceForecast) -> bool,
) -> BTreeMap<ClusterName, Vec<f64>> {
    let mut reserved = BTreeMap::<_, Vec<f64>>::new();
    for (forecast, current) in forecasts.filter(|(forecast, _)| !is_up(forecast)) {
        for target in forecast.current.iter().filter(|target| target.limit.is_some()) {
            reserved.entry(target.cluster.clone()).or_default().extend(current.demand.get(&target.cluster));
        }
    }
    reserved
}

fn importer_forecast(forecast: &ServiceForecast, current: &Forecast, then: &Forecast) -> ImporterForecast {
    ImporterForecast {
        service: forecast.service.clone(),
        importer: forecast.importer.clone(),
        requests_per_second: forecast.requests_per_second,
        then_per_second: forecast.rate_then(),
        current: served_split(forecast.requests_per_second, &forecast.current, current),
        then: served_split(forecast.rate_then(), &forecast.then, then),
        refused_per_second: if forecast.then.is_empty() { 0.0 } else { then.refused },
        ramping: forecast.ramping.clone(),
    }
}

/// Returns the fraction of requests that each cluster serves. Without requests, it is the split that they would get.
fn served_split(rate: f64, targets: &[ForecastTarget], forecast: &Forecast) -> BTreeMap<ClusterName, f64> {
    let fraction = |target: &ForecastTarget| match forecast.served.get(&target.cluster) {
        Some(served) if rate > 0.0 => served / rate,
        _ => target.traffic,
    };
    targets
        .iter()
        .map(|target| (target.cluster.clone(), fraction(target)))
        .filter(|(_, fraction)| *fraction > 1e-4)
        .collect()
}

/// Adds the requests of one importing cluster in the scenario.
fn add_importer(loads: &mut BTreeMap<ClusterName, ServiceLoad>, forecast: &ServiceForecast, then: &Forecast) {
    let min = |a: Option<f64>, b: Option<f64>| a.into_iter().chain(b).reduce(f64::min);
    for (cluster, capacity) in &forecast.capacity {
        let load = loads.entry(cluster.clone()).or_default();
        load.capacity = min(load.capacity, Some(*capacity));
    }
    for target in &forecast.then {
        let rate_in = |rates: &BTreeMap<ClusterName, f64>| rates.get(&target.cluster).copied().unwrap_or_default();
        let load = loads.entry(target.cluster.clone()).or_default();
        load.then += rate_in(&then.served);
        if target.limit.is_some() {
            load.limited_demand += rate_in(&then.demand);
            load.limit = min(load.limit, target.limit);
        }
    }
}

/// Returns the clusters to which sidecars would send requests ([`crate::request::priority`]): those with a
/// share. If none has one, all that can serve, unless the policy says `Fail`.
#[must_use]
pub fn reachable_targets(
    tiers: &[TierDecision],
    when_nothing_healthy: Option<WhenNothingHealthy>,
    down: &BTreeSet<ClusterName>,
) -> Vec<ForecastTarget> {
    let mut tiers = tiers.to_vec();
    for decision in tiers.iter_mut().flat_map(|tier| &mut tier.clusters) {
        if down.contains(&decision.cluster.name) {
            (decision.cluster.healthy, decision.cluster.total) = (0, 0);
        }
    }
    let split = traffic_split(&tiers, when_nothing_healthy);
    let is_usable = can_serve(&tiers, when_nothing_healthy);
    let has_share = |tier: &TierDecision, decision: &ClusterDecision| {
        tier.share > 0.0 && decision.share > 0.0 && decision.cluster.weight > 0
    };
    let usable = || {
        let all = tiers.iter().flat_map(|tier| tier.clusters.iter().map(move |decision| (tier, decision)));
        all.filter(|(_, decision)| is_usable(decision))
    };
    let any_has_share = usable().any(|(tier, decision)| has_share(tier, decision));
    let may_use_others = when_nothing_healthy != Some(WhenNothingHealthy::Fail);
    usable()
        .filter(|(tier, decision)| if any_has_share { has_share(tier, decision) } else { may_use_others })
        .map(|(_, decision)| ForecastTarget {
            cluster: decision.cluster.name.clone(),
            traffic: split.get(&decision.cluster.name).copied().unwrap_or_default(),
            limit: decision.cluster.limit,
        })
        .collect()
}
