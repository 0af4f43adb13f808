//! Compiles PeerAuthentications. Of several on one level, the oldest counts, as in Istio.

use std::collections::BTreeMap;

use isthmus_mesh::model::security::{MtlsMode, PeerPolicy};

use crate::{
    compile::{
        finding::{Finding, Kind},
        inputs::located::Located,
    },
    resource::istio::peer_authentication::{Mode, PeerAuthenticationSpec},
};

/// The selectors of the PeerAuthentications so far, as a trie of their labels in order. A search follows only the labels
/// that it has, and does not visit every selector.
#[derive(Default)]
pub(super) struct Selectors {
    /// The node that follows a node by a label's name and value. The root is node 0.
    edges: BTreeMap<usize, BTreeMap<String, BTreeMap<String, usize>>>,
    last_node: usize,
    /// The rank and the origin of the policy whose selector ends at a node.
    policies: BTreeMap<usize, (usize, String)>,
}

impl Selectors {
    pub(super) fn add(&mut self, policy: &PeerPolicy) {
        let mut node = 0;
        for (name, value) in &policy.labels {
            let by_value = self.edges.entry(node).or_default().entry(name.clone()).or_default();
            node = *by_value.entry(value.clone()).or_insert_with(|| {
                self.last_node += 1;
                self.last_node
            });
        }
        let rank = self.policies.len();
        self.policies.entry(node).or_insert_with(|| (rank, policy.origin.clone()));
    }

    /// Returns the first policy of the same level that selects every workload which these labels select.
    fn first_covering(&self, labels: &BTreeMap<String, String>) -> Option<&str> {
        let mut found = vec![];
        let mut rest = vec![0];
        while let Some(node) = rest.pop() {
            // The policy at the root is the default of the namespace, which is another level than one with labels.
            found.extend(self.policies.get(&node).filter(|_| node != 0 || labels.is_empty()));
            let Some(edges) = self.edges.get(&node) else { continue };
            let follow = |name: &String| edges.get(name)?.get(labels.get(name)?).copied();
            if edges.len() < labels.len() {
                rest.extend(edges.keys().filter_map(follow));
            } else {
                rest.extend(labels.keys().filter_map(follow));
            }
        }
        found.into_iter().min().map(|(_, origin)| origin.as_str())
    }
}

/// Compiles an object that comes after `earlier`, or says why it has no effect.
pub(super) fn compile(
    located: &Located,
    spec: &PeerAuthenticationSpec,
    is_root: bool,
    earlier: &Selectors,
) -> Result<PeerPolicy, Finding> {
    let labels = spec.selector.match_labels.clone();
    if is_root && !labels.is_empty() {
        let reason = "as in Istio, a PeerAuthentication with a selector is ignored in the root namespace; move it to \
                      the namespace of its workloads";
        return Err(located.finding(Kind::FullyInvalid, "spec.selector", reason.into()).advice());
    }
    if let Some(origin) = earlier.first_covering(&labels) {
        let reason = format!("PeerAuthentication {origin} comes first for the same workloads; merge the two");
        return Err(located.finding(Kind::Conflicted, "spec.selector", reason));
    }
    Ok(PeerPolicy {
        origin: located.qualified_name(),
        labels,
        mode: mode(spec.mtls.mode),
        ports: spec.ports().filter_map(|(port, own)| Some((port, mode(own)?))).collect(),
    })
}

fn mode(mode: Mode) -> Option<MtlsMode> {
    match mode {
        Mode::Unset => None,
        Mode::Disable => Some(MtlsMode::Disable),
        Mode::Permissive => Some(MtlsMode::Permissive),
        Mode::Strict => Some(MtlsMode::Strict),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::compile::inputs::workloads::selects;

    proptest! {
        #[test]
        fn the_trie_finds_what_a_pass_over_all_selectors_finds(
            all in prop::collection::vec(prop::collection::btree_map(prop::sample::select(vec!["a", "b", "c", "d"]), 0..2_u8, 0..4), 0..12)
        ) {
            let mut selectors = Selectors::default();
            let mut earlier = Vec::<PeerPolicy>::new();
            for (number, labels) in all.iter().enumerate() {
                let labels: BTreeMap<_, _> = labels.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
                let covers = |one: &&PeerPolicy| one.labels.is_empty() == labels.is_empty() && selects(&one.labels, &labels);
                prop_assert_eq!(selectors.first_covering(&labels), earlier.iter().find(covers).map(|one| one.origin.as_str()));
                let policy = PeerPolicy { origin: number.to_string(), labels, ..PeerPolicy::default() };
                selectors.add(&policy);
                earlier.push(policy);
            }
        }
    }
}
