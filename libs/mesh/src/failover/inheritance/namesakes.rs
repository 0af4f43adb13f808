//! Remembers the policies that have the name of an operator's policy, and were not written to replace it.
//!
//! Suppose that us-east administers and keeps `shop/records` in its region, while us-west tunes its own failback with a
//! policy of the same name. When us-west becomes the operator, its policy looks like a replacement that ends the
//! constraint. What tells them apart is that it existed before it could replace anything. It counts as a replacement once
//! its promises change, or once it is deleted and applied again.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{Administration, policies};
use crate::{
    failover_policy::{FailoverPolicy, PublishedPolicy},
    internal::fair_share::namespace_in,
    json_size::json_size,
    name::ClusterName,
    statement::annex::InheritedPolicy,
};

/// The namesakes by `namespace/name`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Namesakes(BTreeMap<String, Vec<Namesake>>);

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Namesake {
    /// `None` stands for the local cluster.
    cluster: Option<ClusterName>,
    /// Only its selection and its promises, so that an edit of any other field does not make it a replacement.
    promises: FailoverPolicy,
}

impl Namesakes {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns true if a policy of a cluster has not changed its promises since it was noted.
    pub(super) fn contains(&self, cluster: Option<&ClusterName>, policy: &PublishedPolicy) -> bool {
        let mut known = self.0.get(&policy.full_name()).into_iter().flatten();
        known.any(|one| one.cluster.as_ref() == cluster && has_same_promises(&one.promises, &policy.spec))
    }

    /// Notes the namesakes of the `held` policies, and forgets those that are deleted.
    pub(super) fn update<'a>(&mut self, held: impl Iterator<Item = &'a InheritedPolicy>, mesh: &Administration<'_>) {
        let mut by_name = BTreeMap::<_, Vec<_>>::new();
        held.for_each(|one| by_name.entry(one.policy.full_name()).or_default().push(one));
        self.0.retain(|name, _| by_name.contains_key(name));
        if by_name.is_empty() {
            return;
        }
        let of_others =
            mesh.statements.iter().flat_map(|(name, contents)| policies(contents).map(|policy| (Some(*name), policy)));
        let mut existing = BTreeSet::new();
        for (cluster, policy) in mesh.own_policies.iter().map(|policy| (None, *policy)).chain(of_others) {
            let name = policy.full_name();
            let Some(originals) = by_name.get(&name) else { continue };
            let is_namesake_of = |original: &&InheritedPolicy| {
                let could_replace = mesh.administers(cluster) && !mesh.is_published(original);
                !could_replace && !has_same_promises(&policy.spec, &original.policy.spec)
            };
            if originals.iter().any(is_namesake_of) {
                self.note(cluster, policy);
            }
            existing.insert((name, cluster));
        }
        for (name, known) in &mut self.0 {
            known.retain(|one| {
                let cluster = one.cluster.as_ref();
                existing.contains(&(name.clone(), cluster)) || cluster.is_some_and(|name| is_unheard(mesh, name))
            });
        }
        self.0.retain(|_, known| !known.is_empty());
    }

    fn note(&mut self, cluster: Option<&ClusterName>, policy: &PublishedPolicy) {
        let FailoverPolicy { services, constraints, single_active, .. } = policy.spec.clone();
        let promises = FailoverPolicy { services, constraints, single_active, ..FailoverPolicy::default() };
        let known = self.0.entry(policy.full_name()).or_default();
        match known.iter_mut().find(|one| one.cluster.as_ref() == cluster) {
            Some(one) => one.promises = promises,
            None => known.push(Namesake { cluster: cluster.cloned(), promises }),
        }
    }

    /// Adds what an earlier run has stored.
    pub(super) fn recall(&mut self, stored: &Self) {
        for (name, known) in &stored.0 {
            self.0.entry(name.clone()).or_insert_with(|| known.clone());
        }
    }

    /// Returns the namespace and the bytes of the entry for each name.
    pub(super) fn sizes(&self) -> impl Iterator<Item = (&str, usize)> {
        self.0.iter().map(|(name, known)| (namespace_in(name), name.len() + json_size(known)))
    }

    /// Asks for each entry of [`Self::sizes`] whether it stays.
    pub(super) fn retain(&mut self, mut stays: impl FnMut() -> bool) {
        self.0.retain(|_, _| stays());
    }
}

/// Returns true for a member whose statements are incomplete, so that a missing policy proves nothing.
fn is_unheard(mesh: &Administration<'_>, cluster: &ClusterName) -> bool {
    mesh.keys.contains_key(cluster)
        && mesh.statements.get(cluster).is_none_or(|contents| contents.get("card").is_none())
}

/// Returns true if two policies promise the same for the same services.
pub(super) fn has_same_promises(one: &FailoverPolicy, other: &FailoverPolicy) -> bool {
    one.services == other.services && one.constraints == other.constraints && one.single_active == other.single_active
}
