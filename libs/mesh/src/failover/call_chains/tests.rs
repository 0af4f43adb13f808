//! Services in east and west, whose requests go to east now and to west in the scenario.

use super::*;
use crate::failover::{load_forecast::ForecastTarget, service_forecast::Caller};

fn to(cluster: &str) -> Vec<ForecastTarget> {
    vec![ForecastTarget { cluster: cluster.parse().unwrap(), traffic: 1.0, limit: None }]
}

/// Returns a service with its rate from outside clients in west, and the rates of its callers in east. A caller is the
/// names of its services.
fn service(name: &str, from_west: f64, callers: &[(&str, f64)]) -> [ServiceForecast; 2] {
    let from_east = callers.iter().fold(0.0, |sum, (_, rate)| sum + rate);
    let caller = |(services, rate): &(&str, f64)| Caller {
        services: services.split(' ').map(str::to_owned).collect(),
        part: rate / from_east,
    };
    let forecast = |importer: &str, requests_per_second, callers| ServiceForecast {
        service: name.into(),
        importer: importer.into(),
        requests_per_second,
        current: to("east"),
        then: to("west"),
        callers: Some(callers),
        ..ServiceForecast::default()
    };
    [forecast("east", from_east, callers.iter().map(caller).collect()), forecast("west", from_west, vec![])]
}

/// Returns the rates of each service from east and from west in the scenario.
fn rates(services: Vec<[ServiceForecast; 2]>, down: &[&str]) -> BTreeMap<String, Vec<f64>> {
    let down = down.iter().map(|name| name.parse().unwrap()).collect();
    let mut rates = BTreeMap::<_, Vec<_>>::new();
    for forecast in follow(services.into_iter().flatten().collect(), &down) {
        rates.entry(forecast.service.clone()).or_default().push((forecast.rate_then() * 10.0).round() / 10.0);
    }
    rates
}

#[test]
fn calls_move_with_their_service_and_other_clients_stay() {
    let services = || {
        vec![
            service("front", 30.0, &[]),
            service("back", 0.0, &[("front", 60.0), ("job", 5.0)]),
            service("a-database", 1.0, &[("back", 13.0)]),
        ]
    };
    let drained = rates(services(), &[]);
    assert_eq!([&drained["back"], &drained["a-database"]], [&[5.0, 60.0], &[0.0, 14.0]]);
    let down = rates(services(), &["east"]);
    assert_eq!([down["back"][1], down["a-database"][1]], [60.0, 13.0], "the job fails with its cluster");
}

#[test]
fn a_cycle_settles() {
    let services = vec![
        service("a", 10.0, &[("b", 30.0)]),
        service("b", 0.0, &[("a", 40.0)]),
        service("recursive", 10.0, &[("recursive", 10.0)]),
    ];
    let rates = rates(services, &["east"]);
    assert_eq!([rates["a"][1], rates["b"][1], rates["recursive"][1]], [40.0, 40.0, 20.0]);
}

#[test]
fn pods_of_two_services_call_one_for_the_other() {
    let rates = rates(vec![service("front", 30.0, &[]), service("back", 0.0, &[("back front idle", 30.0)])], &["east"]);
    assert_eq!(rates["back"][1], 30.0);
}

#[test]
fn a_long_chain_is_followed_to_its_end() {
    // The names sort against the direction of the calls.
    let name = |depth: u32| format!("{:05}", 5000 - depth);
    let mut services = vec![service(&name(0), 7.0, &[])];
    services.extend((1..=5000).map(|depth| service(&name(depth), 0.0, &[(&name(depth - 1), 7.0)])));
    assert_eq!(rates(services, &[])[&name(5000)], [0.0, 7.0]);
}

#[test]
fn a_service_that_the_new_cluster_does_not_know_gets_a_forecast_without_targets() {
    let [only_in_east, _] = service("back", 0.0, &[("front", 30.0)]);
    let forecasts = follow([&service("front", 30.0, &[])[..], &[only_in_east]].concat(), &BTreeSet::new());
    let added = &forecasts[1];
    assert_eq!((added.importer.as_str(), added.rate_then(), added.then.len()), ("west", 30.0, 0));
}
