//! Reports a policy whose constraints replace those of a wider policy, and allow more.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_mesh::failover_policy::Constraints;

use crate::{
    compile::{
        context::Context,
        failover::{FailoverByService, describe_policy},
        finding::{Finding, Kind, join_names},
        inputs::local_objects::LocalObjects,
    },
    resource::Body,
};

/// Adds a finding for each such local policy.
pub(crate) fn check(
    context: &Context,
    objects: &LocalObjects,
    failover: &FailoverByService,
    findings: &mut Vec<Finding>,
) {
    let promising = context.policies.with_promises();
    if promising.len() < 2 {
        return;
    }
    let mut lifted_by = BTreeMap::<&String, BTreeSet<&String>>::new();
    for service in failover.values() {
        let all = service.policies.iter().filter_map(|name| Some((name, &promising.get(name)?.constraints)));
        let mut stating = all.filter(|(_, constraints)| **constraints != Constraints::default());
        let Some((narrowest, _)) = stating.next() else { continue };
        for (wider, _) in stating.filter(|(_, constraints)| service.policy.constraints.allows_more_than(constraints)) {
            lifted_by.entry(narrowest).or_default().insert(wider);
        }
    }
    for located in objects.shared().filter(|located| matches!(located.object.body, Body::FailoverPolicy(_))) {
        let Some(lifted) = lifted_by.get(&describe_policy(&located.object, &context.local_cluster)) else { continue };
        let reason = format!(
            "they replace the constraints of {}, and may allow clusters that are ruled out there; repeat those \
             constraints here, unless this is meant as an exception",
            join_names(lifted.iter().copied())
        );
        findings.push(located.finding(Kind::TakesPrecedence, "spec.constraints", reason));
    }
}
