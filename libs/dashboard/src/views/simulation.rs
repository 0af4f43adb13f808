//! Predicts where the requests of all clusters would go. It repeats each cluster's decision from its summary, with the
//! functions that `isthmus failover simulate` uses.

mod callers;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use isthmus_mesh::{
    failover::{
        call_chains,
        load_forecast::ForecastTarget,
        service_forecast::{self, ImporterForecast, ServiceForecast, reachable_targets},
        steering::{ClusterDecision, TierDecision},
        tiers::TierCluster,
    },
    failover_policy::WhenNothingHealthy,
    name::ClusterName,
};

use self::callers::Calls;
use super::graph;
use crate::{
    api::{Scenario, Service, SimulatedCluster, SimulatedOverload, SimulatedRoute, Simulation},
    error::Error,
    rates::{capacity, round},
    state::{Route, State},
    summary::{Cause, Peer, Place},
    words::clip,
};

/// A smaller change of a rate is rounding, in requests a second.
const MIN_CHANGE: f64 = 0.05;

/// The requests a second that each service would get, by cluster.
type Loads<'a> = BTreeMap<(ClusterName, &'a str), f64>;

/// A checked scenario.
struct Assumptions<'a> {
    members: BTreeMap<&'a str, &'a ClusterName>,
    down: BTreeSet<ClusterName>,
    drained: BTreeSet<ClusterName>,
    pinned: BTreeSet<ClusterName>,
    /// The only service that is drained or pinned.
    service: Option<String>,
}

/// Simulates a scenario. `services` are all services, because a move of one service moves its calls too.
pub(crate) fn simulate(state: &State, scenario: Scenario, services: &[Service]) -> Result<Simulation, Error> {
    let assumed = Assumptions::new(state, &scenario)?;
    let calls = Calls::new(state);
    let by_name: BTreeMap<_, _> = services.iter().map(|service| (service.service.as_str(), service)).collect();
    let forecast = |route: Route<'_>| {
        let service = by_name.get(route.entry.service.as_str());
        let reserves = service.map(|service| assumed.reserves(state, route, service)).unwrap_or_default();
        assumed.forecast(route, &reserves, &calls)
    };
    let forecasts = state.routes().map(forecast).collect();
    let forecasts = call_chains::follow(forecasts, &assumed.down);
    let mut by_service = BTreeMap::<&str, Vec<_>>::new();
    forecasts.iter().for_each(|forecast| by_service.entry(&forecast.service).or_default().push(forecast));
    let mut rows = vec![];
    let mut overloads = vec![];
    let mut loads = Loads::new();
    for service in services {
        let Some(forecasts) = by_service.get(service.service.as_str()) else { continue };
        let forecast = service_forecast::forecast(forecasts, &assumed.down);
        rows.extend(forecast.rows.into_iter().filter_map(|row| assumed.row(row)));
        for (cluster, load) in forecast.loads {
            if assumed.concerns(&service.service) || load.then > load.current + MIN_CHANGE {
                overloads.extend(overload(service, &cluster, load.then));
            }
            loads.insert((cluster, service.service.as_str()), load.then);
        }
    }
    let harmed = rows.iter().filter(|row| row.refused_rps > 0.0 || row.then.is_empty());
    let cluster = |name| assumed.load(state, name, services, &loads);
    let Scenario { down, drained, pinned, service } = scenario;
    Ok(Simulation {
        clusters: state.names().map(cluster).collect(),
        needed_by: graph::dependents(state, harmed.map(|row| row.service.as_str()).collect()),
        silent: state.names().filter(|name| state.current(name).is_none()).map(ToString::to_string).collect(),
        not_applied_to: state.not_operated_by(&state.local),
        overloads,
        rows,
        down,
        drained,
        pinned,
        service,
    })
}

fn overload(service: &Service, cluster: &ClusterName, rps: f64) -> Option<SimulatedOverload> {
    let then_rps = round(rps);
    let capacity_rps = service.clusters.get(cluster.as_str())?.capacity_rps.filter(|capacity| then_rps > *capacity)?;
    Some(SimulatedOverload { service: service.service.clone(), cluster: cluster.to_string(), then_rps, capacity_rps })
}

impl<'a> Assumptions<'a> {
    fn new(state: &'a State, scenario: &Scenario) -> Result<Self, Error> {
        let members: BTreeMap<_, _> = state.names().map(|name| (name.as_str(), name)).collect();
        let find = |name: &str| {
            members.get(name).copied().cloned().ok_or_else(|| {
                let known = members.keys().copied().collect::<Vec<_>>().join(", ");
                Error::NotFound(format!("no cluster {} in this mesh; its clusters are {known}", clip(name, 63)))
            })
        };
        let parse = |names: &Option<String>| -> Result<BTreeSet<_>, _> {
            names
                .iter()
                .flat_map(|names| names.split(','))
                .map(str::trim)
                .filter(|name| !name.is_empty())
                .map(find)
                .collect()
        };
        let (down, drained, pinned) = (parse(&scenario.down)?, parse(&scenario.drained)?, parse(&scenario.pinned)?);
        if let Some(both) = down.intersection(&drained).next() {
            return Err(Error::Invalid(format!("{both} cannot be both down and drained; leave one out")));
        }
        if !pinned.is_empty() && scenario.service.is_none() {
            return Err(Error::Invalid("a pin is for one service; add service=namespace/name".into()));
        }
        Ok(Self { members, down, drained, pinned, service: scenario.service.clone() })
    }

    /// Returns true if the scenario is about this service.
    fn concerns(&self, service: &str) -> bool {
        self.service.as_ref().is_none_or(|only| only == service)
    }

    /// Returns the reserves of a route that the scenario may need: the pinned ones, and one for each cluster that is out.
    fn reserves(&self, state: &State, route: Route<'_>, service: &Service) -> Vec<(&'a ClusterName, Place)> {
        let usable = |(name, tier): (&str, u32)| {
            let name = *self.members.get(name)?;
            let there = service.clusters.get(name.as_str())?;
            let healthy = there.healthy.filter(|healthy| *healthy > 0)?;
            let has_path = !state.current(route.from)?.status.peers.get(name).is_some_and(Peer::has_no_path);
            has_path.then(|| (name, Place { tier, weight: 1, healthy, total: there.total, ..Place::default() }))
        };
        let is_pinned = |(name, _): &(&str, u32)| self.pinned.iter().any(|pinned| pinned.as_str() == *name);
        let others = route.reserves().filter(|one| !is_pinned(one)).filter_map(usable);
        let pinned = route.reserves().filter(is_pinned).filter_map(usable);
        others.take(self.down.len() + self.drained.len()).chain(pinned).collect()
    }

    fn forecast(&self, route: Route<'_>, reserves: &[(&'a ClusterName, Place)], calls: &Calls<'_>) -> ServiceForecast {
        let is_concerned = self.concerns(&route.entry.service);
        let (mut current, mut tiers, mut gone) = (vec![], BTreeMap::<_, Vec<_>>::new(), self.down.clone());
        let places = route.places().filter_map(|(name, place)| Some((*self.members.get(name)?, place)));
        for (name, place) in places.chain(reserves.iter().map(|(name, place)| (*name, place))) {
            if place.cause() == Cause::Unreachable {
                gone.insert(name.clone());
            } else if place.traffic > 0.0 || place.healthy > 0 && place.cause() == Cause::None {
                let (traffic, limit) = (place.traffic.into(), place.limit.map(f64::from));
                current.push(ForecastTarget { cluster: name.clone(), traffic, limit });
            }
            // A pinned cluster is a tier before all others.
            let tier = (!(is_concerned && self.pinned.contains(name))).then_some(place.tier);
            tiers.entry(tier).or_default().push(self.decision(name, place, is_concerned));
        }
        let tiers: Vec<_> =
            tiers.into_values().map(|tier| TierDecision::new("", tier, route.entry.healthy_share)).collect();
        let when =
            route.entry.tries_all.map(|all| if all { WhenNothingHealthy::TryAll } else { WhenNothingHealthy::Fail });
        // The route of another service stays as it is, even if its shares are changing.
        let is_changed = is_concerned || !self.down.is_empty();
        let then = if is_changed { reachable_targets(&tiers, when, &gone) } else { current.clone() };
        ServiceForecast {
            service: route.entry.service.clone(),
            importer: route.from.to_string(),
            requests_per_second: calls.rate(route),
            callers: Some(calls.callers(route)),
            current,
            then,
            ..ServiceForecast::default()
        }
    }

    fn decision(&self, name: &ClusterName, place: &Place, is_concerned: bool) -> ClusterDecision {
        let (healthy, total, limit) = (place.healthy, place.total, place.limit.map(f64::from));
        let weight = if is_concerned && self.pinned.contains(name) { 1 } else { place.weight };
        let is_out = self.down.contains(name) || is_concerned && self.drained.contains(name);
        ClusterDecision {
            cluster: TierCluster { name: name.clone(), weight, healthy, total, capacity: None, limit },
            share: if is_out { 0.0 } else { 1.0 - f64::from(place.withheld) },
            reason: String::new(),
            changes_when: String::new(),
            since: Duration::ZERO,
        }
    }

    /// Returns `None` for a route that the scenario does not concern.
    fn row(&self, forecast: ImporterForecast) -> Option<SimulatedRoute> {
        let is_concerned = self.concerns(&forecast.service);
        let has_other_rate = (forecast.then_per_second - forecast.requests_per_second).abs() >= MIN_CHANGE;
        let stays = is_concerned && forecast.then.keys().any(|cluster| self.drained.contains(cluster));
        let [now, then] = [forecast.current, forecast.then].map(|split| {
            split.into_iter().map(|(name, part)| (name.to_string(), round(part))).collect::<BTreeMap<_, _>>()
        });
        let rps = round(forecast.requests_per_second);
        let then_rps = round(forecast.then_per_second);
        let refused_rps = if then.is_empty() { then_rps } else { round(forecast.refused_per_second) };
        let (service, from) = (forecast.service, forecast.importer);
        (has_other_rate || is_concerned && (stays || refused_rps > 0.0 || now != then)).then_some(SimulatedRoute {
            service,
            from,
            rps,
            then_rps,
            now,
            then,
            refused_rps,
            stays,
        })
    }

    fn load(&self, state: &State, name: &ClusterName, services: &[Service], loads: &Loads<'_>) -> SimulatedCluster {
        let (mut now, mut then, is_known) = (0.0, vec![], state.current(name).is_some());
        for service in services.iter().filter(|service| self.concerns(&service.service)) {
            let Some(here) = service.clusters.get(name.as_str()) else { continue };
            let load = loads.get(&(name.clone(), service.service.as_str()));
            now += here.rps.unwrap_or_default();
            then.push((load.copied().unwrap_or_default(), here.capacity_rps));
        }
        let then_rps = round(then.iter().fold(0.0, |sum, (rps, _)| sum + rps));
        SimulatedCluster {
            cluster: name.to_string(),
            now_rps: is_known.then(|| round(now)),
            then_rps: (is_known && !self.down.contains(name)).then_some(then_rps),
            capacity_rps: capacity(then.into_iter()),
        }
    }
}
