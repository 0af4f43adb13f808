//! The routes, subsets and traffic policy of a service, for each of its callers.

use std::collections::BTreeMap;

use isthmus_mesh::model::{AddedPort, Subset, TrafficPolicy};

use super::route_list::Routes;
use crate::compile::finding::Finding;

/// What applies to the requests of some callers.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Rules {
    pub(crate) routes: Routes,
    pub(crate) added_ports: Vec<AddedPort>,
    pub(crate) subsets: BTreeMap<String, Subset>,
    pub(crate) policy: TrafficPolicy,
}

impl Rules {
    /// Returns a subset that all of the callers have, or some workloads among them.
    pub(crate) fn subset(&self, name: &str) -> Option<&Subset> {
        self.subsets.get(name).or_else(|| self.policy.workloads.iter().find_map(|own| own.subsets.get(name)))
    }
}

/// A VirtualService without effect on one of its hosts, because another one routes that for the same callers.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct LostHost {
    pub(crate) finding: Finding,
    /// The number of its hosts.
    pub(crate) hosts: usize,
}

/// The rules of a service for all callers.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Routing {
    /// For callers in namespaces that are not in `by_caller`.
    pub(crate) general: Rules,
    /// For callers in other namespaces that have objects for the service.
    pub(crate) by_caller: BTreeMap<String, Rules>,
    pub(crate) findings: Vec<Finding>,
    pub(crate) lost_hosts: Vec<LostHost>,
}

impl Routing {
    /// Returns the rules for callers in a namespace; `None`: for those without rules of their own.
    pub(crate) fn for_caller(&self, namespace: Option<&str>) -> &Rules {
        namespace.and_then(|namespace| self.by_caller.get(namespace)).unwrap_or(&self.general)
    }

    /// Returns the subsets that any caller has.
    pub(crate) fn subsets(&self) -> impl Iterator<Item = &Subset> {
        let rules = self.all().map(|(_, rules)| rules);
        let maps =
            rules.flat_map(|rules| rules.policy.workloads.iter().map(|own| &own.subsets).chain([&rules.subsets]));
        maps.flat_map(BTreeMap::values)
    }

    /// Returns all rules, with the namespace of the callers; `None`: those of all others.
    pub(crate) fn all(&self) -> impl Iterator<Item = (Option<&str>, &Rules)> {
        let by_caller = self.by_caller.iter().map(|(namespace, rules)| (Some(namespace.as_str()), rules));
        std::iter::once((None, &self.general)).chain(by_caller)
    }
}
