//! Keeps the policies with promises in force after their cluster has left the mesh, or has ceased to administer it.
//!
//! Each cluster keeps a copy of such policies of its operators, because their statements vanish with an ejection. An
//! operator also publishes what it has inherited, for the clusters that join later. A valid policy with the same namespace
//! and name replaces an inherited policy for good, and can then be edited or deleted.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{
    failover_policy::PublishedPolicy,
    name::ClusterName,
    statement::{Content, annex::InheritedPolicy, content_index::ContentIndex},
};

/// What a cluster knows about the mesh.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Administration<'a> {
    /// The federation key of each other member.
    pub keys: BTreeMap<&'a ClusterName, &'a [u8]>,
    /// The other members whose policies apply here, with their statements if any have arrived.
    pub operators: BTreeMap<&'a ClusterName, Option<&'a ContentIndex>>,
    /// True if the cluster chooses its operators itself.
    pub declares_operators: bool,
    /// Its own policies.
    pub own_policies: Vec<&'a PublishedPolicy>,
}

/// The copies of one cluster. They have to outlive its control plane.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Inheritance {
    copies: BTreeMap<ClusterName, Copies>,
    inherited: Vec<InheritedPolicy>,
}

/// The policies with promises that one operator has or has inherited.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Copies {
    /// Its federation key. A replacement under the same name has another key.
    key: Vec<u8>,
    policies: Vec<InheritedPolicy>,
}

impl Inheritance {
    /// Follows a change of the mesh. Returns the policies that are in force without being among the operators' statements.
    pub fn update(&mut self, mesh: &Administration<'_>) -> Vec<InheritedPolicy> {
        self.inherit(mesh);
        self.copy(mesh);
        let published = mesh.operators.values().flatten().flat_map(|contents| policies(contents));
        let valid = published.chain(mesh.own_policies.iter().copied()).filter(|policy| !policy.partial);
        let replaced: BTreeSet<_> = valid.map(PublishedPolicy::full_name).collect();
        self.inherited.retain(|one| !replaced.contains(&one.policy.full_name()));
        let is_published = |one: &InheritedPolicy| {
            let key = format!("failover-policy/{}", one.policy.full_name());
            mesh.operators.get(&one.cluster).copied().flatten().is_some_and(|contents| contents.get(&key).is_some())
        };
        let copies = self.copies.values().flat_map(|copies| &copies.policies);
        let missing = copies.filter(|one| !replaced.contains(&one.policy.full_name()) && !is_published(one));
        without_repetitions(self.inherited.iter().chain(missing).cloned())
    }

    /// Returns the policies that this cluster has inherited itself.
    #[must_use]
    pub fn inherited(&self) -> &[InheritedPolicy] {
        &self.inherited
    }

    /// Adds what an earlier run has stored.
    pub fn recall(&mut self, stored: &Self) {
        for (cluster, copies) in &stored.copies {
            self.copies.entry(cluster.clone()).or_insert_with(|| copies.clone());
        }
        self.inherited = without_repetitions(self.inherited.iter().chain(&stored.inherited).cloned());
    }

    fn inherit(&mut self, mesh: &Administration<'_>) {
        for (cluster, copies) in std::mem::take(&mut self.copies) {
            let is_member = mesh.keys.get(&cluster) == Some(&copies.key.as_slice());
            if is_member && mesh.operators.contains_key(&cluster) {
                self.copies.insert(cluster, copies);
            } else if !is_member || !mesh.declares_operators {
                // The exception is a cluster that has taken a member off its own list, and so has declined these policies.
                self.inherited = without_repetitions(copies.policies.into_iter().chain(self.inherited.drain(..)));
            }
        }
    }

    fn copy(&mut self, mesh: &Administration<'_>) {
        for (cluster, contents) in &mesh.operators {
            // Without its card, the statements are incomplete, as after a restore of the federation.
            let Some(contents) = contents.filter(|contents| contents.get("card").is_some()) else { continue };
            let Some(key) = mesh.keys.get(cluster) else { continue };
            let annex = contents.annex().map(AsRef::as_ref);
            let own = policies(contents).map(|policy| InheritedPolicy::new(cluster, policy, annex));
            let inherited = annex.iter().flat_map(|annex| annex.inherited.iter().cloned());
            let policies: Vec<_> = own.chain(inherited).filter(|one| one.policy.spec.has_promises()).collect();
            let before = self.copies.remove(*cluster).into_iter().flat_map(|copies| copies.policies);
            // An operator also stops passing a policy on while its author administers again, which this cluster may have
            // missed. So only a replacement ends such a policy.
            let names: BTreeSet<_> = policies.iter().map(|one| one.policy.full_name()).collect();
            let vanished = before.filter(|one| one.cluster != **cluster && !names.contains(&one.policy.full_name()));
            self.inherited = without_repetitions(self.inherited.drain(..).chain(vanished));
            if !policies.is_empty() {
                self.copies.insert((*cluster).clone(), Copies { key: key.to_vec(), policies });
            }
        }
    }
}

fn policies(contents: &ContentIndex) -> impl Iterator<Item = &PublishedPolicy> {
    contents.others().filter_map(|content| match content.as_ref() {
        Content::FailoverPolicy(policy) => Some(policy.as_ref()),
        _ => None,
    })
}

/// Keeps the first copy of each policy, and sorts them.
fn without_repetitions(policies: impl Iterator<Item = InheritedPolicy>) -> Vec<InheritedPolicy> {
    let mut by_name = BTreeMap::new();
    for one in policies {
        by_name.entry((one.cluster.clone(), one.policy.full_name())).or_insert(one);
    }
    by_name.into_values().collect()
}
