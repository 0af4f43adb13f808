//! Keeps the policies with promises in force after their cluster has left the mesh, or has ceased to administer it.
//!
//! Each cluster keeps a copy of such policies of its operators, because their statements vanish with an ejection. An
//! operator also publishes what it has inherited, for the clusters that join later. A valid policy of an operator with the
//! same namespace and name replaces an inherited policy for good, and can then be edited or deleted. A policy that has that
//! name by chance replaces nothing (`namesakes`).

#[doc(hidden)]
pub mod internal;
mod namesakes;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use self::namesakes::{Namesakes, has_same_promises};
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
    /// True if the cluster administers no cluster, so that its own policies replace no inherited policy.
    pub is_only_administered: bool,
    /// The statements of all other members, whether they are operators or not.
    pub statements: BTreeMap<&'a ClusterName, &'a ContentIndex>,
}

impl Administration<'_> {
    /// Returns true if the author of a policy is an operator, and publishes this version of it.
    fn is_published(&self, one: &InheritedPolicy) -> bool {
        let key = format!("failover-policy/{}", one.policy.full_name());
        let published = self.operators.get(&one.cluster).copied().flatten().and_then(|contents| contents.get(&key));
        published.is_some_and(|content| matches!(&**content, Content::FailoverPolicy(own) if **own == one.policy))
    }

    /// Returns true if the policies of a cluster may replace inherited policies. `None` stands for the local cluster.
    fn administers(&self, cluster: Option<&ClusterName>) -> bool {
        match cluster {
            Some(name) => self.operators.contains_key(name),
            None => self.declares_operators || !self.is_only_administered,
        }
    }
}

/// The copies of one cluster. They have to outlive its control plane.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Inheritance {
    copies: BTreeMap<ClusterName, Copies>,
    inherited: Vec<InheritedPolicy>,
    /// Release 0.5.0 neither stores nor reads them.
    #[serde(skip_serializing_if = "Namesakes::is_empty")]
    namesakes: Namesakes,
}

/// The policies with promises that one operator has or has inherited.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Copies {
    /// Its federation key. A replacement under the same name has another key.
    key: Vec<u8>,
    policies: Vec<InheritedPolicy>,
}

/// A policy that may replace the inherited policies of its name.
struct Successor<'a> {
    /// `None` stands for the local cluster.
    cluster: Option<&'a ClusterName>,
    policy: &'a PublishedPolicy,
    /// True if its cluster still passes an inherited policy of that name on, and so takes it for a namesake. That tells the
    /// clusters which have joined too late to know.
    is_disowned: bool,
}

impl Inheritance {
    /// Follows a change of the mesh. Returns the policies that are in force without being among the operators' statements.
    pub fn update(&mut self, mesh: &Administration<'_>) -> Vec<InheritedPolicy> {
        self.inherit(mesh);
        self.copy(mesh);
        let mut namesakes = std::mem::take(&mut self.namesakes);
        namesakes.update(self.held(), mesh);
        let successors = Self::successors(mesh);
        let is_replaced = |one: &InheritedPolicy| {
            successors.get(&one.policy.full_name()).into_iter().flatten().any(|successor| {
                let Successor { cluster, policy, is_disowned } = *successor;
                has_same_promises(&policy.spec, &one.policy.spec)
                    || !is_disowned && !namesakes.contains(cluster, policy)
            })
        };
        self.inherited.retain(|one| !is_replaced(one));
        // The former operator may still have the original, and does not need the copy until that changes.
        let own: BTreeMap<_, _> = mesh.own_policies.iter().map(|policy| (policy.full_name(), *policy)).collect();
        let has_original = |one: &InheritedPolicy| {
            own.get(&one.policy.full_name()).is_some_and(|own| !own.partial && own.spec == one.policy.spec)
        };
        let copies = self.copies.values().flat_map(|copies| &copies.policies);
        let missing = copies.filter(|one| !is_replaced(one) && !mesh.is_published(one));
        let in_force =
            without_repetitions(self.inherited.iter().chain(missing).filter(|one| !has_original(one)).cloned());
        self.namesakes = namesakes;
        in_force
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
        self.namesakes.recall(&stored.namesakes);
    }

    fn held(&self) -> impl Iterator<Item = &InheritedPolicy> {
        self.inherited.iter().chain(self.copies.values().flat_map(|copies| &copies.policies))
    }

    /// Returns the valid policies of the administering clusters by name, each with its cluster.
    fn successors<'a>(mesh: &Administration<'a>) -> BTreeMap<String, Vec<Successor<'a>>> {
        let mut successors = BTreeMap::<_, Vec<_>>::new();
        let mut add = |successor: Successor<'a>| {
            if !successor.policy.partial && mesh.administers(successor.cluster) {
                successors.entry(successor.policy.full_name()).or_default().push(successor);
            }
        };
        for (&cluster, contents) in &mesh.operators {
            let Some(contents) = *contents else { continue };
            let passed_on = contents.annex().into_iter().flat_map(|annex| &annex.inherited);
            let passed_on: BTreeSet<_> = passed_on.map(|one| one.policy.full_name()).collect();
            for policy in policies(contents) {
                let is_disowned = passed_on.contains(&policy.full_name());
                add(Successor { cluster: Some(cluster), policy, is_disowned });
            }
        }
        for &policy in &mesh.own_policies {
            add(Successor { cluster: None, policy, is_disowned: false });
        }
        successors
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
            let names: BTreeSet<_> = policies.iter().map(identity).collect();
            let vanished = before.filter(|one| one.cluster != **cluster && !names.contains(&identity(one)));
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
        by_name.entry(identity(&one)).or_insert(one);
    }
    by_name.into_values().collect()
}

fn identity(one: &InheritedPolicy) -> (ClusterName, String) {
    (one.cluster.clone(), one.policy.full_name())
}
