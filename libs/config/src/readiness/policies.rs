//! What remains of the AuthorizationPolicies of a port once the known attributes of a call are decided, as digests.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_mesh::{
    json_size::json_size,
    model::{
        is_default,
        security::{
            Applied,
            authorization::{Attribute, AuthorizationPolicy},
        },
    },
    request::{
        authorization::{Call, Residual, ResidualRule},
        route::{RequestHead, Source},
    },
};
use serde::{Deserialize, Serialize};

use super::{
    clauses::Clause,
    configuration::{Configuration, Labels},
    digest::{Digest, json},
};
use crate::explain::describe::some_of;

/// The most pairs of a source and an operation that are compared one by one.
const MAX_CLAUSES: usize = 256;

/// Clauses, by the objects that they come from.
pub(super) type ByObject = BTreeMap<String, BTreeSet<Clause>>;

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Policies {
    #[serde(skip_serializing_if = "is_default")]
    pub(super) deny: ByObject,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) custom: ByObject,
    /// A call must match a clause of each entry.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) allow: ByObject,
    /// Stands for all rules if there are too many. The objects then have no clauses.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) whole: Option<Digest>,
}

impl Policies {
    pub(super) fn new(residual: &Residual<'_>, max_bytes: usize, configuration: &Configuration) -> Self {
        let all = || {
            residual.denials.iter().chain(&residual.custom).chain(residual.allow_sets.iter().flat_map(|set| &set.rules))
        };
        let count: usize = all().map(|one| one.rule.from.len().max(1) * one.rule.to.len().max(1)).sum();
        if count <= MAX_CLAUSES {
            let policies = Self::with_clauses(residual, &|one| Clause::all_of(&one.rule, configuration).collect());
            // Names do not count, so that equal rules get the same form in each cluster.
            let clauses = policies.deny.values().chain(policies.custom.values()).chain(policies.allow.values());
            if clauses.flatten().map(json_size).sum::<usize>() <= max_bytes {
                return policies;
            }
        }
        let rules: BTreeSet<_> = all().map(|one| (one.policy.action.name(), json(&one.rule))).collect();
        let mut policies = Self::with_clauses(residual, &|_| vec![]);
        for objects in [&mut policies.deny, &mut policies.custom, &mut policies.allow] {
            *objects = objects.pop_first().into_iter().collect();
        }
        Self { whole: Some(Digest::of_json(&rules)), ..policies }
    }

    fn with_clauses(residual: &Residual<'_>, clauses: &dyn Fn(&ResidualRule<'_>) -> Vec<Clause>) -> Self {
        let mut policies = Self::default();
        for (rules, objects) in [(&residual.denials, &mut policies.deny), (&residual.custom, &mut policies.custom)] {
            for rule in rules {
                objects.entry(name(&[rule.policy])).or_default().extend(clauses(rule));
            }
        }
        for set in &residual.allow_sets {
            policies.allow.entry(name(&set.policies)).or_default().extend(set.rules.iter().flat_map(clauses));
        }
        policies
    }

    pub(super) fn may_test_token(&self) -> bool {
        self.whole.is_some() || self.deny.values().chain(self.allow.values()).flatten().any(Clause::tests_token)
    }

    /// Returns the objects that deny every request without a token.
    pub(super) fn demanding_token(&self) -> Option<&String> {
        let allowing = self.allow.iter().find(|(_, all)| !all.is_empty() && all.iter().all(Clause::needs_token));
        let denying = self.deny.iter().find(|(_, all)| all.iter().any(Clause::matches_all_without_token));
        allowing.or(denying).map(|(object, _)| object)
    }
}

/// Returns the objects with a clause that the others do not cover.
pub(super) fn uncovered<'a>(objects: &'a ByObject, others: &'a ByObject) -> impl Iterator<Item = &'a String> {
    let is_covered = |clause: &Clause| clause.is_covered_by(others.values().flatten());
    objects.iter().filter(move |(_, clauses)| !clauses.iter().all(is_covered)).map(|(object, _)| object)
}

pub(super) fn name(policies: &[&AuthorizationPolicy]) -> String {
    let names: BTreeSet<_> = policies.iter().map(|policy| format!("{}/{}", policy.namespace, policy.name)).collect();
    format!("AuthorizationPolicy {}", some_of(&Vec::from_iter(names)))
}

/// Returns a request that has nothing but a method and a port.
pub(super) fn bare_request(method: &str, port: u16) -> RequestHead<'_> {
    static HEADERS: Vec<(String, String)> = vec![];
    static LABELS: Labels = Labels::new();
    let source = Source { namespace: "", labels: &LABELS };
    RequestHead { scheme: "http", method, authority: "", target: "/", port, headers: &HEADERS, source }
}

impl Configuration {
    /// Takes a call through all stages of a port. `is_known` gets the stage beside the attribute.
    pub(super) fn residual<'a>(
        &self,
        applied: &Applied<'a>,
        call: &Call<'_>,
        is_known: &dyn Fn(&Attribute, &Applied<'_>) -> bool,
    ) -> Residual<'a> {
        let domains = self.trust_domains(&applied.settings().trust_domain_aliases);
        let mut residual = Residual::default();
        for stage in applied.stages(Some(call.port)) {
            let stage = applied.of_stage(*stage);
            residual.add_stage(&stage, call, &domains, &|attribute| is_known(attribute, &stage));
        }
        residual
    }
}
