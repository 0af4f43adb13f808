//! Finds the subsets and the traffic policy of a service for a caller, by Istio's rules.
//!
//! The rules of the caller's namespace come first, then those of the service's, then those of the root namespaces. Within a
//! namespace, a more specific host comes first. Rules with the same namespace and host form a group, in which the
//! older rule comes first. The policy is the first one of the first group. Subsets are taken from all groups.

mod levels;
mod settings;
mod unsupported;

pub(in crate::compile) use self::settings::connection_pool;

use std::{cmp::Reverse, collections::BTreeMap};

use isthmus_mesh::{
    model::{Subset, TrafficPolicy, WorkloadRules},
    name::ServiceName,
};

use self::levels::Level;
use super::precedence::{Owners, claim};
use crate::{
    compile::{
        finding::{Finding, Kind},
        inputs::{hosts, located::Located, root_namespaces::RootNamespaces},
    },
    resource::{Body, istio::destination_rule::DestinationRuleSpec},
};

/// A DestinationRule that a caller sees.
struct Rule<'a> {
    located: &'a Located,
    spec: &'a DestinationRuleSpec,
    description: String,
    /// The position of its namespace, and the length of its host if that is a wildcard.
    group: (usize, Reverse<usize>),
}

/// Returns the subsets and the policy for callers in a namespace; `None`: in one that no object names. `objects`
/// are those that are exported to them, the oldest of each host first.
pub(crate) fn resolve(
    service: &ServiceName,
    home_namespace: &str,
    roots: &RootNamespaces,
    objects: &[Located],
    caller: Option<&str>,
    findings: &mut Vec<Finding>,
) -> (BTreeMap<String, Subset>, TrafficPolicy) {
    let mut rules: Vec<_> =
        objects.iter().filter_map(|located| Rule::new(located, home_namespace, roots, caller)).collect();
    rules.sort_by_key(|rule| rule.group);
    rules.iter().for_each(|rule| unsupported::check(rule.located, rule.spec, findings));
    let (selective, general): (Vec<_>, Vec<_>) = rules.iter().partition(|rule| rule.selector().is_some());
    let (subsets, mut policy) = merge(service, &general, findings);
    for (namespace, labels) in selective.iter().filter_map(|rule| rule.selector()) {
        if policy.workloads.iter().all(|known| known.namespace != namespace || known.labels != *labels) {
            let own = selective.iter().filter(|rule| rule.selector() == Some((namespace, labels)));
            let (subsets, own) = merge(service, &own.chain(&general).copied().collect::<Vec<_>>(), findings);
            let (namespace, labels) = (namespace.to_owned(), labels.clone());
            policy.workloads.push(WorkloadRules { namespace, labels, subsets, policy: own });
        }
    }
    (subsets, policy)
}

impl<'a> Rule<'a> {
    fn new(located: &'a Located, home_namespace: &str, roots: &RootNamespaces, caller: Option<&str>) -> Option<Self> {
        let Body::DestinationRule(spec) = &located.object.body else { return None };
        let namespace = located.object.metadata.namespace.as_str();
        let is_own = caller == Some(namespace);
        let is_for_all = hosts::is_exported(&located.object, None);
        // A default for the whole mesh does not hide a service's own rule from the gateways in the root namespace.
        let position = if is_own && (!roots.contains(namespace) || !is_for_all) {
            0
        } else if namespace == home_namespace {
            1
        } else {
            roots.contains(namespace).then_some(2)?
        };
        let length = if spec.host.starts_with('*') { spec.host.len() } else { usize::MAX };
        let group = (position, Reverse(length));
        Some(Self { located, spec, description: located.describe(), group })
    }

    /// Returns the namespace and the labels of the clients that it selects.
    fn selector(&self) -> Option<(&'a str, &'a BTreeMap<String, String>)> {
        Some((&self.located.object.metadata.namespace, &self.spec.workload_selector.as_ref()?.match_labels))
    }

    /// Returns true if only age and name decide between the two rules.
    fn competes_with(&self, other: &Self) -> bool {
        self.group == other.group && self.selector() == other.selector()
    }
}

fn merge(
    service: &ServiceName,
    rules: &[&Rule<'_>],
    findings: &mut Vec<Finding>,
) -> (BTreeMap<String, Subset>, TrafficPolicy) {
    let top = top_level(service, rules, findings);
    let mut first = BTreeMap::new();
    for rule in rules {
        for (index, subset) in rule.spec.subsets.iter().enumerate() {
            let (owner, owners_index, kept) = *first.entry(&subset.name).or_insert((*rule, index, subset));
            if kept != subset && owner.competes_with(rule) {
                let [won, lost] = [owners_index, index].map(|index| format!("spec.subsets[{index}].name"));
                let what = format!("gives {service} a subset {:?}", subset.name);
                report_conflict(&what, (owner, &won), (rule, &lost), findings);
            }
        }
    }
    let subsets = first.into_iter().map(|(name, (rule, _, subset))| {
        let own = subset.traffic_policy.as_deref().map(|spec| Level {
            spec,
            object: &rule.description,
            namespace: rule.located.namespace(),
        });
        let policy = own.map(|own| Box::new(levels::merge(&top.into_iter().chain([own]).collect::<Vec<_>>())));
        (name.clone(), Subset { labels: subset.labels.clone(), policy, origin: rule.description.clone() })
    });
    (subsets.collect(), levels::merge(top.as_slice()))
}

/// Returns the first `trafficPolicy` of the first group, and reports others that differ.
fn top_level<'a>(service: &ServiceName, rules: &[&'a Rule<'_>], findings: &mut Vec<Finding>) -> Option<Level<'a>> {
    let group = rules.first()?.group;
    let in_group = rules.iter().filter(|rule| rule.group == group);
    let mut policies = in_group.filter_map(|rule| Some((*rule, rule.spec.traffic_policy.as_deref()?)));
    let (owner, spec) = policies.next()?;
    for (rule, _) in policies.filter(|(rule, other)| *other != spec && owner.competes_with(rule)) {
        let (what, field) = (format!("sets the traffic policy of {service}"), "spec.trafficPolicy");
        report_conflict(&what, (owner, field), (rule, field), findings);
    }
    Some(Level { spec, object: &owner.description, namespace: owner.located.namespace() })
}

/// Reports on two rules, each given with its field, that they disagree. `what` is the predicate of a sentence.
fn report_conflict(what: &str, first: (&Rule<'_>, &str), second: (&Rule<'_>, &str), findings: &mut Vec<Finding>) {
    let mut owners = Owners::new();
    for (rule, field) in [first, second] {
        let lost = claim(&mut owners, rule.located, what.into(), field.into(), Kind::Invalid, findings);
        findings.extend(lost.map(Finding::advice));
    }
}
