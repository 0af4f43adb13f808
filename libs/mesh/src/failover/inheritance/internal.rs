//! What only the control plane needs of an inheritance.

use super::{Administration, Inheritance, namesakes::Namesakes};
use crate::{failover_policy::PublishedPolicy, statement::annex::InheritedPolicy};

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
