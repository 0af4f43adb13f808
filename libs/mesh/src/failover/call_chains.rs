//! Follows a simulated move along call chains: where a service gets more requests, it makes more calls, and where it gets
//! fewer, it makes fewer.
//!
//! Services are computed with callers before the services that they call, so a graph without cycles takes one pass, and a
//! service is computed again only if its rates have changed. A cycle is passed again until its rates settle.

use std::collections::{BTreeMap, BTreeSet};

use super::service_forecast::{self, ServiceForecast};
use crate::name::ClusterName;

/// The most passes over a graph with cycles.
const MAX_PASSES: u32 = 200;
/// A smaller change of a rate is not passed on, in requests a second.
const MIN_CHANGE: f64 = 1e-4;

/// Requests a second by cluster.
type Rates = BTreeMap<String, f64>;

/// A service in the graph of calls.
#[derive(Default)]
struct Node {
    forecasts: Vec<ServiceForecast>,
    /// What each cluster serves now.
    served: Rates,
    /// The calls that it makes now, by the index of the called service and by the cluster from which they come.
    calls: BTreeMap<usize, Rates>,
    /// The change of its calls in each cluster that the called services have been told so far.
    passed_on: BTreeMap<String, Change>,
    /// What its callers have added to the requests of each importing cluster so far.
    added: Rates,
}

/// How the calls of a service change in one cluster.
#[derive(Clone, Copy, Default)]
struct Change {
    /// The part of the cluster's own calls that ends.
    lost: f64,
    /// The part of the calls of all clusters that the cluster makes on top.
    gained: f64,
}

/// Returns the forecasts of all importing clusters with their [`ServiceForecast::then_per_second`], sorted by service. A
/// cluster that would begin to call a service which it does not know gets a forecast without targets.
#[must_use]
pub fn follow(forecasts: Vec<ServiceForecast>, down: &BTreeSet<ClusterName>) -> Vec<ServiceForecast> {
    let importers: BTreeSet<_> = forecasts.iter().map(|forecast| forecast.importer.clone()).collect();
    let mut nodes = graph(forecasts);
    let order = callers_first(&nodes);
    let mut is_due = vec![true; nodes.len()];
    for _ in 0..MAX_PASSES {
        for index in &order {
            let was_due = is_due.get_mut(*index).is_some_and(std::mem::take);
            let Some(node) = nodes.get_mut(*index).filter(|_| was_due) else { continue };
            node.apply_added(&importers);
            for (callee, cluster, change) in node.pass_on(down) {
                if let Some((node, is_due)) = nodes.get_mut(callee).zip(is_due.get_mut(callee)) {
                    *node.added.entry(cluster).or_default() += change;
                    *is_due = true;
                }
            }
        }
        if !is_due.contains(&true) {
            break;
        }
    }
    nodes.into_iter().flat_map(|node| node.forecasts).collect()
}

fn graph(forecasts: Vec<ServiceForecast>) -> Vec<Node> {
    let mut by_service = BTreeMap::<String, Node>::new();
    for forecast in forecasts {
        by_service.entry(forecast.service.clone()).or_default().forecasts.push(forecast);
    }
    let indexes: BTreeMap<String, usize> = by_service.keys().cloned().zip(0..).collect();
    let mut nodes: Vec<_> = by_service.into_values().collect();
    for node in &mut nodes {
        node.served = node.loads(&BTreeSet::new(), |load| load.current);
    }
    let mut calls = vec![];
    for (callee, node) in nodes.iter().enumerate() {
        for forecast in &node.forecasts {
            for caller in forecast.callers.iter().flatten() {
                let load = |service: &String| {
                    let index = *indexes.get(service)?;
                    let served = *nodes.get(index)?.served.get(&forecast.importer)?;
                    (served > 0.0).then_some((index, served))
                };
                // Pods of several services make their calls for each in proportion to its load. They call one of their
                // own services on behalf of the others.
                let mut loads: Vec<_> = caller.services.iter().filter_map(load).collect();
                if loads.len() > 1 {
                    loads.retain(|(index, _)| *index != callee);
                }
                let sum: f64 = loads.iter().map(|(_, served)| served).sum();
                let rate = forecast.requests_per_second * caller.part;
                let call = |(index, served)| (index, callee, forecast.importer.clone(), rate * served / sum);
                calls.extend(loads.into_iter().map(call));
            }
        }
    }
    for (caller, callee, cluster, rate) in calls {
        if let Some(node) = nodes.get_mut(caller) {
            *node.calls.entry(callee).or_default().entry(cluster).or_default() += rate;
        }
    }
    nodes
}

/// Returns the indexes in the reverse postorder of a depth-first search. It does not recurse, because chains may be long.
fn callers_first(nodes: &[Node]) -> Vec<usize> {
    let mut order = vec![];
    let mut seen = BTreeSet::new();
    let callees = |index: usize| nodes.get(index).into_iter().flat_map(|node| node.calls.keys().copied());
    for root in 0..nodes.len() {
        let mut path = if seen.insert(root) { vec![(root, callees(root))] } else { vec![] };
        while let Some((index, rest)) = path.last_mut() {
            match rest.find(|callee| seen.insert(*callee)) {
                Some(callee) => path.push((callee, callees(callee))),
                None => {
                    order.push(*index);
                    path.pop();
                }
            }
        }
    }
    order.reverse();
    order
}

impl Node {
    fn loads(&self, down: &BTreeSet<ClusterName>, rate: fn(&service_forecast::ServiceLoad) -> f64) -> Rates {
        let loads = service_forecast::forecast(&self.forecasts.iter().collect::<Vec<_>>(), down).loads;
        loads.iter().map(|(cluster, load)| (cluster.to_string(), rate(load))).collect()
    }

    /// Sets the rates of the scenario. Only `importers` have answered, so nothing is known of other clusters.
    fn apply_added(&mut self, importers: &BTreeSet<String>) {
        for (cluster, added) in &self.added {
            let is_missing = importers.contains(cluster) && self.forecasts.iter().all(|one| one.importer != *cluster);
            if let Some(other) = self.forecasts.first().filter(|_| is_missing && *added > MIN_CHANGE) {
                let service = other.service.clone();
                self.forecasts.push(ServiceForecast { service, importer: cluster.clone(), ..Default::default() });
            }
        }
        for forecast in &mut self.forecasts {
            let added = self.added.get(&forecast.importer);
            forecast.then_per_second = added.map(|added| (forecast.requests_per_second + added).max(0.0));
        }
    }

    /// Returns how its calls have changed since the last time: the called service, the cluster, and the difference.
    fn pass_on(&mut self, down: &BTreeSet<ClusterName>) -> Vec<(usize, String, f64)> {
        let mut differences = vec![];
        if self.calls.is_empty() {
            return differences;
        }
        let then = self.loads(down, |load| load.then);
        let all_served: f64 = self.served.values().sum();
        let all_requests: f64 = self.forecasts.iter().map(|forecast| forecast.requests_per_second).sum();
        // A cluster that is down has no clients, so its calls need no change.
        for cluster in self.served.keys().chain(then.keys()).collect::<BTreeSet<_>>() {
            if down.iter().any(|down| down.as_str() == cluster) {
                continue;
            }
            let served = self.served.get(cluster).copied().unwrap_or_default();
            // The bound keeps a cycle finite whose measured calls exceed its requests.
            let load = then.get(cluster).copied().unwrap_or_default().min(all_requests);
            let lost = if load < served { 1.0 - load / served } else { 0.0 };
            let change = Change { lost, gained: (load - served).max(0.0) / all_served };
            let before = self.passed_on.entry(cluster.clone()).or_default();
            let more_lost = change.lost - before.lost;
            let more_gained = change.gained - before.gained;
            if (more_lost * served).abs().max((more_gained * all_served).abs()) < MIN_CHANGE {
                continue;
            }
            *before = change;
            for (callee, calls) in &self.calls {
                let own = calls.get(cluster).copied().unwrap_or_default();
                differences.push((
                    *callee,
                    cluster.clone(),
                    more_gained * calls.values().sum::<f64>() - more_lost * own,
                ));
            }
        }
        differences
    }
}

#[cfg(test)]
mod tests;
