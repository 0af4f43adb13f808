//! Puts namespaces into the order of their move: callees before their callers, and gateways last.
//!
//! A sidecar of this mesh does not reach Istio's pods in other clusters. So a caller keeps its failover only if what it
//! calls has moved before it.

use std::collections::{BTreeMap, BTreeSet};

use petgraph::{Graph, algo::kosaraju_scc, graph::NodeIndex};
use serde::Serialize;

/// Namespaces that may move in any order among themselves.
#[derive(Debug, Default, Serialize)]
pub struct Step<'a> {
    pub namespaces: Vec<&'a str>,
    /// The groups of them that call each other, so that none of a group can come first.
    pub cycles: Vec<Vec<&'a str>>,
    /// True if the namespaces have only Istio's gateways, which are replaced and not moved.
    pub gateways: bool,
}

impl Step<'_> {
    /// Drops all namespaces but these.
    pub fn retain(&mut self, names: &BTreeSet<&str>) {
        self.namespaces.retain(|name| names.contains(name));
        self.cycles.iter_mut().for_each(|cycle| cycle.retain(|name| names.contains(name)));
        self.cycles.retain(|cycle| cycle.len() > 1);
    }
}

/// Returns the steps of the move. The namespaces of one step do not depend on each other, or call each other in a cycle.
///
/// `calls` has pairs of a caller and a callee. Pairs with a namespace outside `applications` are ignored.
pub fn steps<'a>(
    applications: &BTreeSet<&'a str>,
    gateways: &BTreeSet<&'a str>,
    calls: &BTreeSet<(&'a str, &'a str)>,
) -> Vec<Step<'a>> {
    let mut graph = Graph::<&str, ()>::new();
    let nodes: BTreeMap<_, _> = applications.iter().map(|&name| (name, graph.add_node(name))).collect();
    for (caller, callee) in calls {
        if let Some((caller, callee)) = nodes.get(caller).zip(nodes.get(callee)) {
            graph.add_edge(*caller, *callee, ());
        }
    }
    let mut number_of = BTreeMap::<NodeIndex, usize>::new();
    let mut steps = BTreeMap::<usize, Step<'a>>::new();
    // The components come callees first. So every callee outside a component has its step, and none inside it has.
    for component in kosaraju_scc(&graph) {
        let callees = component.iter().flat_map(|node| graph.neighbors(*node));
        let number = callees.filter_map(|callee| number_of.get(&callee)).max().map_or(0, |last| last + 1);
        let mut names: Vec<_> = component.iter().filter_map(|node| graph.node_weight(*node).copied()).collect();
        names.sort_unstable();
        number_of.extend(component.into_iter().map(|node| (node, number)));
        let step = steps.entry(number).or_default();
        step.namespaces.extend(&names);
        if names.len() > 1 {
            step.cycles.push(names);
        }
    }
    for step in steps.values_mut() {
        step.namespaces.sort_unstable();
        step.cycles.sort_unstable();
    }
    let last = Step { namespaces: gateways.iter().copied().collect(), cycles: vec![], gateways: true };
    steps.into_values().chain([last]).filter(|step| !step.namespaces.is_empty()).collect()
}
