//! Reports Telemetry objects that select a workload which an older one selects too. A namespace is examined again only if
//! its objects change, or a workload that two of them select.

use std::collections::BTreeMap;

use crate::compile::{
    finding::{Finding, Kind},
    inputs::{
        located::Located,
        workload_changes::WorkloadChanges,
        workloads::{NamespaceWorkloads, Workloads, is_contested, selects},
    },
};

/// The objects of a namespace with each of their selectors, oldest first.
pub(super) type Selectors = Vec<(Located, BTreeMap<String, String>)>;

/// The last result for each namespace that has several selectors.
#[derive(Clone, Debug, Default)]
pub(crate) struct Overlaps(BTreeMap<String, (Selectors, Vec<Finding>)>);

impl Overlaps {
    /// Takes over the selectors of all namespaces, and returns all findings.
    pub(super) fn update<'a>(
        &mut self,
        namespaces: impl Iterator<Item = (&'a str, Selectors)>,
        workloads: &Workloads,
        changes: &WorkloadChanges,
    ) -> Vec<Finding> {
        let mut previous = std::mem::take(&mut self.0);
        for (namespace, selectors) in namespaces.filter(|(_, selectors)| selectors.len() > 1) {
            let labels = || selectors.iter().map(|(_, labels)| labels);
            let has_new_workloads = changes.any(Some(namespace), |workload| is_contested(labels(), &workload.labels));
            let findings = match previous.remove(namespace) {
                Some((known, findings)) if known == selectors && !has_new_workloads => findings,
                _ => findings(&selectors, workloads.in_namespace(namespace)),
            };
            self.0.insert(namespace.to_owned(), (selectors, findings));
        }
        self.0.values().flat_map(|(_, findings)| findings).cloned().collect()
    }
}

fn findings(selectors: &Selectors, workloads: Option<&NamespaceWorkloads>) -> Vec<Finding> {
    let mut pairs = BTreeMap::new();
    for workload in workloads.into_iter().flat_map(NamespaceWorkloads::iter) {
        let mut selecting = selectors.iter().filter(|(_, labels)| selects(labels, &workload.labels));
        let Some((first, _)) = selecting.next() else { continue };
        pairs.extend(selecting.map(|(later, _)| ((&later.file, later.index), (first, later))));
    }
    let finding = |(first, later): (&Located, &Located)| {
        let reason = format!("{} comes first for workloads that both select; only it counts there", first.describe());
        later.finding(Kind::Invalid, "spec.selector", reason).advice()
    };
    pairs.into_values().map(finding).collect()
}
