//! Reports policies that have no effect, because others take precedence for each of their services.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_core::name::ClusterName;

use super::{FailoverByService, describe_policy};
use crate::{
    compile::{
        finding::{Finding, Kind, join_names},
        inputs::local_objects::LocalObjects,
    },
    resource::Body,
};

/// Adds a finding for each such local policy. A policy that matches no service is not reported here.
pub(crate) fn check(
    local_cluster: &ClusterName,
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
        let policy_name = describe_policy(&located.object, local_cluster);
        let Some(winners) = preceded.get(&policy_name).filter(|_| !binding.contains(&policy_name)) else { continue };
        let reason = format!(
            "other policies apply to its services: {}. The more specific policy takes precedence, then that of the \
             importing cluster, then the older one",
            join_names(winners.iter().copied())
        );
        findings.push(located.finding(Kind::Overridden, "spec.services", reason));
    }
}
