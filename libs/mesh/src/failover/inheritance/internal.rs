//! What only the control plane needs of an inheritance.

use std::collections::BTreeSet;

use super::{Administration, Inheritance, namesakes::Namesakes, without_repetitions};
use crate::{
    failover_policy::PublishedPolicy, internal::fair_share, json_size::json_size, statement::annex::InheritedPolicy,
};

/// Takes back the policies that a cluster had passed on before it lost its store.
///
/// The record of its namesakes is lost too. None of its own policies had replaced what the cluster still passed on, so each
/// own policy with such a name counts as a namesake again.
pub fn restore(inheritance: &mut Inheritance, inherited: Vec<InheritedPolicy>, own_policies: &[&PublishedPolicy]) {
    let without_a_say =
        Administration { own_policies: own_policies.to_vec(), is_only_administered: true, ..Administration::default() };
    let mut namesakes = Namesakes::default();
    namesakes.update(inherited.iter(), &without_a_say);
    inheritance.recall(&Inheritance { inherited, namesakes, ..Inheritance::default() });
}

#[doc(hidden)]
impl Inheritance {
    /// Returns every policy of which this cluster has a copy. They are in force while the operators are not known.
    #[must_use]
    pub fn all(&self) -> Vec<InheritedPolicy> {
        without_repetitions(self.held().cloned())
    }

    /// Leaves out what exceeds a store of about `bytes`. Returns the namespaces that lose anything, which are the largest.
    pub fn truncate(&mut self, bytes: usize) -> BTreeSet<String> {
        let of_policies = self.held().map(|one| (one.policy.namespace.as_str(), json_size(one)));
        // Without its namesakes a policy could be replaced by mistake, so these come first.
        let sizes: Vec<_> = self.namesakes.sizes().chain(of_policies).collect();
        let admitted = fair_share::admit(sizes.iter().copied(), bytes);
        let refused = sizes.iter().zip(&admitted).filter(|(_, is_admitted)| !**is_admitted);
        let namespaces = refused.map(|((namespace, _), _)| (*namespace).to_owned()).collect();
        let mut admitted = admitted.into_iter();
        let mut is_next_admitted = || admitted.next() == Some(true);
        self.namesakes.retain(&mut is_next_admitted);
        self.inherited.retain(|_| is_next_admitted());
        for copies in self.copies.values_mut() {
            copies.policies.retain(|_| is_next_admitted());
        }
        namespaces
    }
}
