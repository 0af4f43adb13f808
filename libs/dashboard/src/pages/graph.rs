//! Who calls whom.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    api::{Crossing, Edge},
    by_name::update,
    state::{
        State,
        rates::{Rate, round},
    },
    summary::{FlowCounts, OTHER},
};

/// The number of clients that are named for a service.
const MAX_DEPENDENTS: usize = 50;

/// Returns all edges, or those to and from one service.
pub(crate) fn edges(state: &State, service: Option<&str>) -> Vec<Edge> {
    let mut edges = BTreeMap::<[&str; 2], (Rate, Edge)>::new();
    for (from, summary) in state.reporting() {
        for FlowCounts { key, counts, .. } in summary.traffic.each_flow().filter(|flow| flow.key.service != OTHER) {
            let ends = [key.caller, key.service];
            if service.is_some_and(|service| !ends.contains(&service)) {
                continue;
            }
            let ((sum, edge), rate) = (edges.entry(ends).or_default(), Rate::new(counts, summary.traffic.per_second()));
            sum.add(&rate);
            update(&mut edge.clients, from.as_str(), |rps| *rps = round(*rps + rate.all));
            if !key.cluster.is_empty() && key.cluster != from.as_str() && rate.all > 0.0 {
                edge.crossing.push(Crossing {
                    from: from.to_string(),
                    to: key.cluster.to_owned(),
                    rps: round(rate.all),
                });
            }
        }
    }
    let edges = edges.into_iter().map(|([from, to], (rate, edge))| {
        let tcp = rate.connections > 0.0 && !rate.has_latency();
        Edge { from: from.to_owned(), to: to.to_owned(), signals: rate.signals(), tcp, ..edge }
    });
    edges.collect()
}

/// Returns the direct and indirect clients of each of these services, nearest first.
pub(crate) fn dependents(state: &State, services: BTreeSet<&str>) -> BTreeMap<String, Vec<String>> {
    let mut callers = BTreeMap::<&str, BTreeSet<&str>>::new();
    for FlowCounts { key, .. } in state.reporting().flat_map(|(_, summary)| summary.traffic.each_flow()) {
        callers.entry(key.service).or_default().insert(key.caller);
    }
    let search = |service: &str| {
        let (mut found, mut next) = (vec![service], 0);
        while let Some(called) = found.get(next).copied() {
            for caller in callers.get(called).into_iter().flatten() {
                if found.len() <= MAX_DEPENDENTS && *caller != OTHER && !found.contains(caller) {
                    found.push(caller);
                }
            }
            next += 1;
        }
        (service.to_owned(), found.into_iter().skip(1).map(str::to_owned).collect())
    };
    services.into_iter().map(search).collect()
}
