//! Reports failover policies that select fewer services than they seem to, or for whose services others take precedence.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_mesh::{
    failover_policy::{Constraints, FailoverPolicy},
    name::SYSTEM_NAMESPACE,
};

use crate::{
    compile::{
        context::Context,
        failover::{FailoverByService, describe_policy},
        finding::{Finding, Kind, join_names},
        inputs::{local_objects::LocalObjects, located::Located},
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
    let promising = context.policies.with_promises();
    let mut binding = BTreeSet::<&String>::new();
    let mut preceded = BTreeMap::<&String, BTreeSet<&String>>::new();
    for ordered in failover.values() {
        let Some((first, others)) = ordered.policies.split_first() else { continue };
        binding.insert(first);
        for other in others {
            preceded.entry(other).or_default().insert(first);
            if promising.get(other).is_some_and(|policy| is_any_promise_kept(policy, &ordered.policy)) {
                binding.insert(other);
            }
        }
    }
    for located in objects.shared().filter(|located| matches!(located.object.body, Body::FailoverPolicy(_))) {
        let misplaced = misplaced_default(located, context);
        let is_misplaced = misplaced.is_some();
        findings.extend(misplaced);
        let policy_name = describe_policy(&located.object, &context.local_cluster);
        if binding.contains(&policy_name) {
            continue;
        }
        let Some(winners) = preceded.get(&policy_name) else {
            findings.extend(without_services(located).filter(|_| !is_misplaced));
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

fn is_any_promise_kept(policy: &FailoverPolicy, effective: &FailoverPolicy) -> bool {
    let has_constraints = policy.constraints != Constraints::default();
    has_constraints && !effective.constraints.allows_more_than(&policy.constraints)
        || policy.single_active.is_some() && policy.single_active == effective.single_active
}

/// Reports a policy that is meant for all services, but is in another root namespace than the system namespace. Other
/// clusters read a policy too, and they may have other root namespaces.
fn misplaced_default(located: &Located, context: &Context) -> Option<Finding> {
    let Body::FailoverPolicy(policy) = &located.object.body else { return None };
    let namespace = located.namespace();
    let is_other_root = namespace != SYSTEM_NAMESPACE && context.roots.contains(namespace);
    (policy.services == Default::default() && is_other_root).then(|| {
        let reason =
            format!("it is only for the services of {namespace}; for all services, move it to {SYSTEM_NAMESPACE}");
        located.finding(Kind::Unsupported, "metadata.namespace", reason)
    })
}

fn without_services(located: &Located) -> Option<Finding> {
    let Body::FailoverPolicy(policy) = &located.object.body else { return None };
    // A default of the mesh may come before all services.
    let is_for_mesh = policy.services == Default::default() && located.namespace() == SYSTEM_NAMESPACE;
    // Each missing service that a policy names has a finding of its own.
    if is_for_mesh || !policy.services.names.is_empty() {
        return None;
    }
    let reason = "it selects no service that this cluster knows; a policy belongs in the namespace of its services, not in \
                  that of their callers";
    Some(located.finding(Kind::Unsupported, "spec.services", reason.into()))
}
