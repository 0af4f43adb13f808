//! The FailoverPolicies of all clusters, with the services for which each is in force.

use std::collections::{BTreeMap, BTreeSet};

use crate::{api::Policy, state::State, words::policy::describe};

pub(crate) fn policies(state: &State) -> Vec<Policy> {
    let mut services = BTreeMap::<&str, BTreeSet<&String>>::new();
    for entry in state.last_summaries().flat_map(|(_, summary)| &summary.catalog.entries) {
        services.entry(&entry.policy).or_default().insert(&entry.service);
    }
    let members = state.membership.members.iter();
    let policies = members.flat_map(|member| member.policies.iter().map(|policy| describe(&member.name, policy)));
    let with_services = |policy: Policy| {
        let services = services.get(format!("{} of {}", policy.name, policy.cluster).as_str());
        let state = if services.is_some() { "in force" } else { "unused" }.into();
        Policy { services: services.into_iter().flatten().copied().cloned().collect(), state, ..policy }
    };
    policies.map(with_services).collect()
}
