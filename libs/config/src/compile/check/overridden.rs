//! Reports policies that have no effect, because they select no service, or others take precedence for each of them.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_core::name::SYSTEM_NAMESPACE;

use crate::{
    compile::{
        context::Context,
        failover::{FailoverByService, describe_policy},
        finding::{Finding, Kind, join_names},
        inputs::{local_objects::LocalObjects, located::Located},
        misplaced,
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
    if !objects.shared().any(|located| matches!(located.object.body, Body::FailoverPolicy(_))) {
        return;
    }
    let mut binding = BTreeSet::<&String>::new();
    let mut preceded = BTreeMap::<&String, BTreeSet<&String>>::new();
    for ordered in failover.values() {
        let Some((first, others)) = ordered.policies.split_first() else { continue };
        binding.insert(first);
        for other in others {
            preceded.entry(other).or_default().insert(first);
        }
    }
    for located in objects.shared().filter(|located| matches!(located.object.body, Body::FailoverPolicy(_))) {
        let policy_name = describe_policy(&located.object, &context.local_cluster);
        if binding.contains(&policy_name) {
            continue;
        }
        let Some(winners) = preceded.get(&policy_name) else {
            findings.extend(without_services(located, context));
            continue;
        };
        let reason = format!(
            "other policies apply to its services: {}. The more specific policy takes precedence, then that of the \
             importing cluster, then the older one",
            join_names(winners.iter().copied())
        );
        findings.push(located.finding(Kind::Overridden, "spec.services", reason));
    }
}

fn without_services(located: &Located, context: &Context) -> Option<Finding> {
    let Body::FailoverPolicy(policy) = &located.object.body else { return None };
    let namespace = located.namespace();
    // A default of the mesh may come before all services.
    let is_for_mesh = policy.services == Default::default() && namespace == SYSTEM_NAMESPACE;
    // A misplaced default has a finding of its own, and so has each missing service that a policy names.
    let is_reported =
        misplaced::is_misplaced_default(policy, namespace, &context.roots) || !policy.services.names.is_empty();
    if is_for_mesh || is_reported {
        return None;
    }
    let reason = "it selects no service that this cluster knows; a policy belongs in the namespace of its services, not in \
                  that of their callers";
    Some(located.finding(Kind::Unsupported, "spec.services", reason.into()))
}
