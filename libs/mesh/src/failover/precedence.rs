//! Finds the policy that applies to a service, and adds up the promises of all policies that select it.

use std::{cmp::Reverse, collections::BTreeMap};

use crate::{
    failover_policy::{Constraints, PublishedPolicy, SingleActive},
    name::{ClusterName, ServiceName},
};

/// A policy and its cluster.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Candidate<'a> {
    /// The cluster that published it.
    pub cluster: &'a ClusterName,
    /// The policy.
    pub policy: &'a PublishedPolicy,
}

impl std::fmt::Display for Candidate<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{} of {}", self.policy.namespace, self.policy.name, self.cluster)
    }
}

/// Returns the policies for a service by precedence. The first applies. `candidates` has only policies of the operators
/// of `importer` ([`crate::failover::operators`]).
#[must_use]
pub fn by_precedence<'a>(
    importer: &ClusterName,
    service: &ServiceName,
    labels: &BTreeMap<String, String>,
    candidates: impl IntoIterator<Item = Candidate<'a>>,
) -> Vec<Candidate<'a>> {
    let ranked = |candidate: Candidate<'a>| {
        let specific = candidate.policy.spec.services.specificity(&candidate.policy.namespace, service, labels)?;
        let rank =
            (candidate.policy.partial, Reverse(specific), candidate.cluster != importer, candidate.policy.created_ms);
        Some(((rank, candidate.cluster, &candidate.policy.namespace, &candidate.policy.name), candidate))
    };
    let mut all: Vec<_> = candidates.into_iter().filter_map(ranked).collect();
    all.sort_by_key(|(rank, _)| *rank);
    all.into_iter().map(|(_, candidate)| candidate).collect()
}

/// What holds for a service, whichever policy decides its tiers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Promises {
    /// The clusters that it may use.
    pub constraints: Constraints,
    /// Set if one cluster at a time serves it.
    pub single_active: Option<SingleActive>,
}

/// Returns true for a release before 0.5.0, which takes both promises from the first policy, and enforces `singleActive`
/// without the consent of other clusters.
#[must_use]
pub fn predates_guarantees(release: &str) -> bool {
    ["0.1.", "0.2.", "0.3.", "0.4."].iter().any(|old| release.starts_with(old))
}

/// Adds up the promises of the policies that [`by_precedence`] has returned for the same arguments.
#[must_use]
pub fn promises(
    importer: &ClusterName,
    service: &ServiceName,
    labels: &BTreeMap<String, String>,
    ranked: &[Candidate<'_>],
) -> Promises {
    let scope = |Candidate { cluster, policy }: &Candidate<'_>| {
        (policy.spec.services.specificity(&policy.namespace, service, labels), *cluster == importer)
    };
    let mut stating = ranked.iter().filter(|one| one.policy.spec.constraints != Constraints::default());
    let mut constraints = Constraints::default();
    if let Some(narrowest) = stating.next() {
        constraints.clone_from(&narrowest.policy.spec.constraints);
        // Only a narrower policy makes an exception. Age is no reason, and nobody knows what an invalid policy means.
        for other in stating.filter(|other| other.policy.partial || scope(other) == scope(narrowest)) {
            constraints.tighten(&other.policy.spec.constraints);
        }
    }
    Promises { constraints, single_active: ranked.iter().find_map(|one| one.policy.spec.single_active.clone()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        failover_policy::{FailoverPolicy, ServiceSelector},
        selector::LabelSelector,
    };

    fn policy(namespace: &str, name: &str, created_ms: u64, services: ServiceSelector) -> PublishedPolicy {
        let spec = FailoverPolicy { services, ..Default::default() };
        PublishedPolicy { namespace: namespace.into(), name: name.into(), created_ms, spec, partial: false }
    }

    fn names(of: &[&str]) -> ServiceSelector {
        ServiceSelector { names: of.iter().map(ToString::to_string).collect(), ..Default::default() }
    }

    #[test]
    fn what_is_left_of_an_invalid_policy_displaces_no_valid_one() {
        let cluster: ClusterName = "east".parse().unwrap();
        let invalid = PublishedPolicy { partial: true, ..policy("shop", "invalid", 0, names(&["cart"])) };
        let valid = policy("shop", "valid", 1, ServiceSelector::default());
        let offered = [&invalid, &valid].map(|policy| Candidate { cluster: &cluster, policy });
        assert_eq!(by_precedence(&cluster, &"shop/cart".parse().unwrap(), &BTreeMap::new(), offered)[0].policy, &valid);
    }

    #[test]
    fn only_a_narrower_policy_with_constraints_of_its_own_lifts_a_constraint() {
        let cluster: ClusterName = "east".parse().unwrap();
        let service = "shop/cart".parse().unwrap();
        let never = |mut policy: PublishedPolicy, name: &str| {
            policy.spec.constraints.never = vec![name.parse().unwrap()];
            policy
        };
        let wide = never(policy("isthmus-system", "wide", 0, ServiceSelector::default()), "a");
        let silent = policy("shop", "silent", 1, names(&["cart"]));
        let narrow = never(policy("shop", "narrow", 2, names(&["cart"])), "b");
        let younger = never(policy("shop", "younger", 3, names(&["cart"])), "c");
        let excluded = |policies: &[&PublishedPolicy]| {
            let offered = policies.iter().map(|policy| Candidate { cluster: &cluster, policy });
            let ranked = by_precedence(&cluster, &service, &BTreeMap::new(), offered);
            let never = promises(&cluster, &service, &BTreeMap::new(), &ranked).constraints.never;
            never.iter().map(ClusterName::as_str).collect::<String>()
        };
        assert_eq!(excluded(&[&wide, &silent]), "a");
        assert_eq!(excluded(&[&wide, &silent, &narrow]), "b");
        assert_eq!(excluded(&[&wide, &narrow, &younger]), "bc");
    }

    #[test]
    fn specificity_decides_then_the_importing_cluster_then_age() {
        let [east, west] = ["east", "west"].map(|name| name.parse::<ClusterName>().unwrap());
        let service = ServiceName::new("shop", "cart").unwrap();
        let labels = BTreeMap::from([("tier".to_owned(), "web".to_owned())]);
        let by_label = LabelSelector { match_labels: labels.clone(), ..Default::default() };
        let all = policy("isthmus-system", "all", 1, ServiceSelector::default());
        let namespace = policy("shop", "namespace", 2, ServiceSelector::default());
        let label = policy("shop", "label", 3, ServiceSelector { selector: Some(by_label), ..Default::default() });
        let name = policy("isthmus-system", "name", 4, names(&["shop/cart"]));
        let (younger, other) =
            (policy("shop", "younger", 9, names(&["cart"])), policy("shop", "other", 0, names(&["x"])));
        let other_namespace = policy("bank", "elsewhere", 0, ServiceSelector::default());
        let of = |cluster, policy| Candidate { cluster, policy };
        let offered = [
            of(&east, &all),
            of(&east, &namespace),
            of(&east, &label),
            of(&east, &name),
            of(&east, &other),
            of(&east, &other_namespace),
            of(&east, &younger),
            of(&west, &younger),
        ];
        let bound = by_precedence(&west, &service, &labels, offered);
        let order: Vec<_> = bound.iter().map(ToString::to_string).collect();
        assert_eq!(
            order,
            [
                "shop/younger of west",
                "isthmus-system/name of east",
                "shop/younger of east",
                "shop/label of east",
                "shop/namespace of east",
                "isthmus-system/all of east"
            ]
        );
    }
}
