//! Puts namespaces into the order of their move: callees before their callers, and gateways last.
//!
//! A sidecar of this mesh does not reach Istio's pods in other clusters. So a caller keeps its failover only if what it
//! calls has moved before it.

use std::collections::{BTreeMap, BTreeSet};

use petgraph::{Graph, algo::kosaraju_scc, graph::NodeIndex};

/// Returns the steps of the move. The namespaces of one step do not depend on each other, or call each other in a cycle.
///
/// `calls` has pairs of a caller and a callee. Pairs with a namespace outside `applications` are ignored.
pub fn steps<'a>(
    applications: &BTreeSet<&'a str>,
    gateways: &BTreeSet<&'a str>,
    calls: &BTreeSet<(&'a str, &'a str)>,
) -> Vec<Vec<&'a str>> {
    let mut graph = Graph::<&str, ()>::new();
    let nodes: BTreeMap<_, _> = applications.iter().map(|&name| (name, graph.add_node(name))).collect();
    for (caller, callee) in calls {
        if let Some((caller, callee)) = nodes.get(caller).zip(nodes.get(callee)) {
            graph.add_edge(*caller, *callee, ());
        }
    }
    let mut step_of = BTreeMap::<NodeIndex, usize>::new();
    // The components come callees first. So every callee outside a component has its step, and none inside it has.
    for component in kosaraju_scc(&graph) {
        let callees = component.iter().flat_map(|node| graph.neighbors(*node));
        let step = callees.filter_map(|callee| step_of.get(&callee)).max().map_or(0, |last| last + 1);
        step_of.extend(component.into_iter().map(|node| (node, step)));
    }
    let mut steps = BTreeMap::<_, Vec<_>>::new();
    for (name, node) in nodes {
        steps.entry(step_of.get(&node)).or_default().push(name);
    }
    let last = Some(Vec::from_iter(gateways.iter().copied())).filter(|names| !names.is_empty());
    steps.into_values().chain(last).collect()
}
