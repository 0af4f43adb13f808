//! Pure: the load of each remaining cluster, and the requests that would be lost, from the forecasts of all importing
//! clusters.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_api::{Scenario, ServiceForecast};
use isthmus_mesh::{
    failover::{
        call_chains,
        service_forecast::{self, ImporterForecast, ServiceLoad},
    },
    name::ClusterName,
};
use serde::Serialize;

use crate::failover::control_planes::UnreachableControl;

/// Lower rates are shown as 0, in requests per second.
pub const MIN_RATE: f64 = 0.05;

/// The outcome of a simulation, as `-o json` prints it.
#[derive(Debug, Serialize)]
pub struct Outcome {
    /// The clusters that fail, with their clients.
    pub down: BTreeSet<ClusterName>,
    /// The clusters that get no requests. Their clients keep sending.
    pub drained: BTreeSet<ClusterName>,
    /// The traffic by service, then importing cluster.
    pub services: Vec<ImporterForecast>,
    /// The load of the remaining clusters.
    pub clusters: Vec<ClusterLoad>,
    /// Services that no cluster would serve.
    #[serde(rename = "nowhere")]
    pub unserved: Vec<UnservedService>,
    /// The clients that are not included, because their clusters are down.
    #[serde(rename = "left_out")]
    pub excluded_clients: Vec<ExcludedClients>,
    /// Control planes that did not answer. The requests of their clusters are missing.
    #[serde(rename = "silent")]
    pub unreachable: Vec<UnreachableControl>,
    /// Clusters whose control plane is too old to say which services make its calls. Those calls do not move.
    pub unknown_callers: BTreeSet<String>,
}

/// The load of a remaining cluster.
#[derive(Debug, Serialize)]
pub struct ClusterLoad {
    /// The cluster.
    pub cluster: ClusterName,
    /// Requests per second that it gets now.
    #[serde(rename = "now")]
    pub current: f64,
    /// Requests per second in the scenario.
    #[serde(rename = "then")]
    pub then: f64,
    /// The capacity of its endpoints, over the services whose capacity is known. `None` if there are none.
    pub capacity: Option<f64>,
    /// The part of that capacity that is used in the scenario; above 1 if it is exceeded.
    #[serde(rename = "of_capacity")]
    pub utilization: Option<f64>,
    /// The services that would get more than they can take.
    #[serde(rename = "strains")]
    pub overloads: Vec<Overload>,
}

/// A service that would get more requests in a cluster than it can take there.
#[derive(Debug, PartialEq, Serialize)]
pub struct Overload {
    /// The service.
    pub service: String,
    /// Requests per second that would arrive.
    #[serde(rename = "wanted")]
    pub demand: f64,
    /// Requests per second that it can take.
    #[serde(rename = "room")]
    pub available: f64,
    /// True for the limit of a policy, whose excess goes to the next cluster. False for the capacity of the endpoints.
    #[serde(rename = "is_limit")]
    pub is_policy_limit: bool,
}

/// A service that the clients of a cluster could not reach.
#[derive(Debug, Serialize)]
pub struct UnservedService {
    /// The service.
    pub service: String,
    /// The importing cluster.
    pub importer: String,
    /// Requests per second that its clients send now.
    pub requests_per_second: f64,
    /// Requests per second that they would send.
    pub then_per_second: f64,
    /// True if they cannot reach it now either, and would not send more.
    #[serde(rename = "already")]
    pub is_already_unserved: bool,
    /// The reason.
    #[serde(rename = "why")]
    pub reason: String,
}

/// The clients of a cluster that is down.
#[derive(Debug, PartialEq, Serialize)]
pub struct ExcludedClients {
    /// The cluster.
    pub cluster: ClusterName,
    /// Requests per second that they send now. `None` if control there did not answer.
    pub requests_per_second: Option<f64>,
}

impl Outcome {
    /// Computes the outcome from the forecasts of all importing clusters.
    pub fn new(scenario: Scenario, forecasts: &[ServiceForecast], mut unreachable: Vec<UnreachableControl>) -> Self {
        let is_down = |name: &str| scenario.down.iter().any(|down| down.as_str() == name);
        let without_callers = forecasts.iter().filter(|one| one.callers.is_none() && one.requests_per_second > 0.0);
        let unknown_callers = without_callers.map(|forecast| forecast.importer.clone()).collect();
        let forecasts = &call_chains::follow(forecasts.to_vec(), &scenario.down);
        let mut by_service = BTreeMap::<&str, Vec<&ServiceForecast>>::new();
        for forecast in forecasts {
            by_service.entry(&forecast.service).or_default().push(forecast);
        }
        let (mut services, mut loads) = (vec![], BTreeMap::<ClusterName, BTreeMap<&str, ServiceLoad>>::new());
        for (service, forecasts) in &by_service {
            let forecast = service_forecast::forecast(forecasts, &scenario.down);
            services.extend(forecast.rows);
            for (cluster, load) in forecast.loads {
                loads.entry(cluster).or_default().insert(service, load);
            }
        }
        let unserved = by_service.values().flatten();
        let unserved = unserved.filter(|forecast| forecast.then.is_empty() && !is_down(&forecast.importer));
        let unserved = unserved.map(|forecast| unserved_service(forecast, &scenario)).collect();
        let clusters = loads.into_iter().map(|(cluster, loads)| cluster_load(cluster, &loads)).collect();
        let excluded_clients = scenario.down.iter().map(|cluster| excluded_clients(cluster, forecasts)).collect();
        unreachable.retain(|control| !is_down(&control.cluster));
        let Scenario { down, drained } = scenario;
        Self { down, drained, services, clusters, unserved, excluded_clients, unreachable, unknown_callers }
    }

    /// Describes the scenario, such as `a, b were down and c were drained`.
    pub fn scenario(&self) -> String {
        describe_scenario(&self.down, &self.drained)
    }

    /// Describes the requests that would be lost in addition to those that are lost now. `None` if there are none.
    pub fn loss(&self) -> Option<String> {
        let mut losses = vec![];
        for lost in self.unserved.iter().filter(|lost| !lost.is_already_unserved) {
            losses.push(format!("no cluster could serve {} for {}", lost.service, lost.importer));
        }
        for row in self.refused() {
            losses.push(format!("some requests to {} from {} would be refused", row.service, row.importer));
        }
        for load in &self.clusters {
            for overload in load.overloads.iter().filter(|overload| !overload.is_policy_limit) {
                losses.push(format!("the capacity of {} in {} would be exceeded", overload.service, load.cluster));
            }
        }
        (!losses.is_empty()).then(|| losses.join(", "))
    }

    /// Returns the rows with refused requests.
    pub fn refused(&self) -> impl Iterator<Item = &ImporterForecast> {
        self.services.iter().filter(|row| row.refused_per_second >= MIN_RATE)
    }
}

fn describe_scenario(down: &BTreeSet<ClusterName>, drained: &BTreeSet<ClusterName>) -> String {
    let describe = |clusters: &BTreeSet<ClusterName>, state: &str| {
        let names = clusters.iter().map(ClusterName::as_str).collect::<Vec<_>>().join(", ");
        (!names.is_empty()).then(|| format!("{names} were {state}"))
    };
    [describe(down, "down"), describe(drained, "drained")].into_iter().flatten().collect::<Vec<_>>().join(" and ")
}

fn excluded_clients(cluster: &ClusterName, forecasts: &[ServiceForecast]) -> ExcludedClients {
    let of_cluster = || forecasts.iter().filter(|forecast| forecast.importer == cluster.as_str());
    let rates = || of_cluster().map(|forecast| forecast.requests_per_second);
    let requests_per_second = rates().next().map(|_| rates().sum());
    ExcludedClients { cluster: cluster.clone(), requests_per_second }
}

fn unserved_service(forecast: &ServiceForecast, scenario: &Scenario) -> UnservedService {
    let is_removed = |cluster: &ClusterName| scenario.down.contains(cluster) || scenario.drained.contains(cluster);
    let removed = forecast.current.iter().map(|target| &target.cluster).filter(|cluster| is_removed(cluster));
    let removed: Vec<_> = removed.map(ToString::to_string).collect();
    let mut reason = match removed.is_empty() {
        true => "no permitted cluster offers it".to_owned(),
        false => format!("only {} can serve it", removed.join(", ")),
    };
    for (cluster, exclusion) in forecast.excluded.iter().filter(|(cluster, _)| !is_removed(cluster)) {
        reason.push_str(&format!("; {cluster} is not used: {exclusion}"));
    }
    UnservedService {
        service: forecast.service.clone(),
        importer: forecast.importer.clone(),
        requests_per_second: forecast.requests_per_second,
        then_per_second: forecast.rate_then(),
        is_already_unserved: forecast.current.is_empty()
            && forecast.rate_then() < forecast.requests_per_second + MIN_RATE,
        reason,
    }
}

fn cluster_load(cluster: ClusterName, loads: &BTreeMap<&str, ServiceLoad>) -> ClusterLoad {
    // Not `sum()`: the sum of no numbers would be -0.
    let sum = |rate: fn(&ServiceLoad) -> f64| loads.values().map(rate).fold(0.0, |sum, rate| sum + rate);
    let with_capacity = || loads.values().filter_map(|load| Some((load.then, load.capacity?)));
    let capacity = with_capacity().next().map(|_| with_capacity().map(|(_, capacity)| capacity).sum::<f64>());
    let used: f64 = with_capacity().map(|(then, _)| then).sum();
    let mut overloads = vec![];
    for (service, load) in loads {
        let bounds = [(load.limited_demand, load.limit, true), (load.then, load.capacity, false)];
        for (demand, bound, is_policy_limit) in bounds {
            // Quotas have rounding errors.
            if let Some(available) = bound.filter(|bound| demand > *bound + 1e-6) {
                overloads.push(Overload { service: (*service).to_owned(), demand, available, is_policy_limit });
            }
        }
    }
    ClusterLoad {
        cluster,
        current: sum(|load| load.current),
        then: sum(|load| load.then),
        capacity,
        utilization: capacity.filter(|capacity| *capacity > 0.0).map(|capacity| used / capacity),
        overloads,
    }
}

#[cfg(test)]
pub mod tests {
    use isthmus_mesh::failover::{load_forecast::ForecastTarget, service_forecast::Caller};

    use super::*;

    pub fn name(text: &str) -> ClusterName {
        text.parse().unwrap()
    }

    pub fn target(cluster: &str, traffic: f64, limit: Option<f64>) -> ForecastTarget {
        ForecastTarget { cluster: name(cluster), traffic, limit }
    }

    pub fn clusters_down(names: &[&str]) -> Scenario {
        Scenario { down: names.iter().map(|text| name(text)).collect(), ..Scenario::default() }
    }

    /// All requests go to eu now, and us has a capacity of 100 requests per second.
    pub fn sample_forecast(service: &str, importer: &str, rate: f64, then: Vec<ForecastTarget>) -> ServiceForecast {
        ServiceForecast {
            service: service.into(),
            importer: importer.into(),
            requests_per_second: rate,
            current: vec![target("eu", 1.0, None)],
            then,
            capacity: [(name("us"), 100.0)].into(),
            callers: Some(vec![]),
            ..ServiceForecast::default()
        }
    }

    /// Clients in us call front in eu, which makes four calls to back for each request. `back_in_us` are the targets of
    /// the calls that would come from us.
    pub fn chain(back_in_us: Vec<ForecastTarget>) -> Vec<ServiceForecast> {
        let callers = Some(vec![Caller { services: vec!["shop/front".into()], part: 1.0 }]);
        vec![
            sample_forecast("shop/front", "us", 50.0, vec![target("us", 1.0, None)]),
            ServiceForecast { callers, ..sample_forecast("shop/back", "eu", 200.0, vec![]) },
            ServiceForecast { current: back_in_us.clone(), ..sample_forecast("shop/back", "us", 0.0, back_in_us) },
        ]
    }

    #[test]
    fn calls_that_move_to_a_cluster_where_they_find_nothing_are_a_new_loss() {
        let outcome = Outcome::new(clusters_down(&["eu"]), &chain(vec![]), vec![]);
        assert_eq!(outcome.loss().unwrap(), "no cluster could serve shop/back for us");
    }

    #[test]
    fn remaining_cluster_takes_all_load_within_limits_and_overload_is_marked() {
        let to_us = |limit| vec![target("us", 1.0, limit)];
        let rows = [
            sample_forecast("shop/cart", "us", 90.0, to_us(None)),
            sample_forecast("shop/cart", "ap", 50.0, to_us(Some(40.0))),
        ];
        let outcome = Outcome::new(clusters_down(&["eu"]), &rows, vec![]);
        let us = &outcome.clusters[0];
        assert_eq!((us.cluster.as_str(), outcome.clusters.len()), ("us", 1), "eu is down");
        assert_eq!((us.current, us.then, us.capacity, us.utilization), (0.0, 130.0, Some(100.0), Some(1.3)));
        let overload = |demand, available, is_policy_limit| Overload {
            service: "shop/cart".into(),
            demand,
            available,
            is_policy_limit,
        };
        let expected = [overload(50.0, 40.0, true), overload(130.0, 100.0, false)];
        assert_eq!(us.overloads, expected, "local clients have no limit");
        let loss =
            "some requests to shop/cart from ap would be refused, the capacity of shop/cart in us would be exceeded";
        assert_eq!(outcome.loss().unwrap(), loss);
    }

    #[test]
    fn requests_beyond_a_limit_go_to_the_next_cluster() {
        let tiers = vec![target("us", 1.0, Some(1.0)), target("ap", 0.0, None)];
        let outcome = Outcome::new(clusters_down(&["eu"]), &[sample_forecast("shop/cart", "ap", 7.0, tiers)], vec![]);
        let loads: Vec<_> = outcome.clusters.iter().map(|load| (load.cluster.as_str(), load.then)).collect();
        assert_eq!(loads, [("ap", 6.0), ("us", 1.0)]);
        assert_eq!((outcome.services[0].refused_per_second, outcome.loss()), (0.0, None));
        let then = &outcome.services[0].then;
        assert!((then[&name("ap")] - 6.0 / 7.0).abs() < 1e-9, "{then:?}");
    }

    #[test]
    fn clients_of_down_clusters_are_excluded_and_of_drained_ones_are_not() {
        let rows = || {
            let mut of_ap = sample_forecast("shop/cart", "ap", 5.0, vec![target("us", 1.0, Some(9.0))]);
            of_ap.current = of_ap.then.clone();
            let mut of_eu = sample_forecast("shop/cart", "eu", 20.0, vec![target("us", 1.0, Some(9.0))]);
            of_eu.current = vec![target("us", 0.2, Some(9.0)), target("eu", 0.8, None)];
            [of_eu, of_ap]
        };
        let outcome = Outcome::new(clusters_down(&["eu"]), &rows(), vec![]);
        assert_eq!(
            outcome.excluded_clients,
            [ExcludedClients { cluster: name("eu"), requests_per_second: Some(20.0) }]
        );
        assert_eq!((outcome.services.len(), outcome.clusters[0].then), (1, 5.0));
        let drained = Scenario { drained: [name("eu")].into(), ..Scenario::default() };
        let outcome = Outcome::new(drained, &rows(), vec![]);
        assert_eq!((outcome.excluded_clients.len(), outcome.services.len()), (0, 2));
        let us = outcome.clusters.iter().find(|load| load.cluster == name("us")).unwrap();
        assert_eq!((us.current.round(), us.then.round()), (9.0, 9.0));
        assert_eq!(outcome.services[0].refused_per_second.round(), 16.0);
        // The quota of an importing cluster that is down stays reserved.
        let mut rows = rows();
        rows[0].current = vec![target("us", 0.3, Some(9.0)), target("eu", 0.7, None)];
        rows[1].requests_per_second = 8.0;
        let outcome = Outcome::new(clusters_down(&["eu"]), &rows, vec![]);
        assert!(outcome.clusters[0].then < 5.0, "{:?}", outcome.clusters);
    }

    #[test]
    fn unserved_service_is_reported_with_its_reason() {
        let mut restricted = sample_forecast("shop/cart", "us", 5.0, vec![]);
        restricted.excluded = [(name("ap"), "its region is not allowed".to_owned())].into();
        let mut already_unserved = sample_forecast("shop/old", "us", 0.0, vec![]);
        already_unserved.current.clear();
        let outcome = Outcome::new(clusters_down(&["eu"]), &[already_unserved, restricted], vec![]);
        let reasons: Vec<_> = outcome.unserved.iter().map(|unserved| unserved.reason.as_str()).collect();
        let expected = "only eu can serve it; ap is not used: its region is not allowed";
        assert_eq!(reasons, [expected, "no permitted cluster offers it"]);
        assert_eq!(outcome.loss().unwrap(), "no cluster could serve shop/cart for us");
        let served = sample_forecast("a/b", "us", 5.0, vec![target("us", 1.0, None)]);
        assert_eq!(Outcome::new(clusters_down(&["eu"]), &[served], vec![]).loss(), None);
    }
}
