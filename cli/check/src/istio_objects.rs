//! Checks the objects written for Istio about which control says nothing: those whose reach differs from that in earlier
//! releases, those of kinds that it does not watch, and the labels of nodes.

use std::collections::BTreeSet;

use isthmus_config::{compile::root_changes::RootChange, resource::istio::metadata_keys::consequence_for_node};
use serde_json::Value;

use super::{finding::Finding, objects::labels_of};

/// What was found among the objects of a cluster.
#[derive(Debug, Default)]
pub struct IstioObjects {
    /// The objects that reach other proxies than in earlier releases.
    pub root_changes: Vec<RootChange>,
    /// The objects of unsupported kinds, each with what happens without it.
    pub unsupported: Vec<(String, String)>,
}

/// Returns a finding for each object, and one for each label of nodes that has no effect.
pub fn findings(objects: &IstioObjects, nodes: &[Value]) -> Vec<Finding> {
    let of_change = |change: &RootChange| {
        // An object for the whole mesh is usually meant so, and stays in the list for good.
        let finding = if change.is_gain { Finding::note } else { Finding::warning };
        finding("Root namespace", change.to_string()).remedy(change.remedy())
    };
    let mut findings: Vec<_> = objects.root_changes.iter().map(of_change).collect();
    for (object, reason) in &objects.unsupported {
        let remedy = "replace it, or leave its workloads with Istio";
        findings.push(Finding::warning("Unsupported kind", format!("{object}: {reason}")).remedy(remedy));
    }
    for label in nodes.iter().flat_map(|node| labels_of(node).into_keys()).collect::<BTreeSet<_>>() {
        let warning = |reason| Finding::warning("Labels of nodes", format!("{label}: {reason}"));
        findings.extend(consequence_for_node(&label).map(warning));
    }
    findings
}
