//! Follows the resources of further kinds. Such a resource may qualify another one, as the withdrawal qualifies a drain. So it
//! is in force from the message that brings it, and a removal waits for the end of the change that it is part of.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_mesh::{
    feed::internal::further::{is_further, version_3::DrainedMembers},
    model::Drained,
};

use crate::feed::{Body, internal::FurtherResources};

/// The resources in force.
#[derive(Default)]
pub(super) struct Further {
    received: BTreeMap<String, Body>,
    /// The keys in `received` that control has removed during the current change.
    removed: BTreeSet<String>,
    /// What a control plane of wire version 3 has sent inside `drained`.
    in_drained: Vec<Body>,
    current: FurtherResources,
}

impl Further {
    /// Takes the resources of a message, of whichever kind. Returns what is in force with that message.
    pub(super) fn follow<'a>(
        &mut self,
        upserts: impl Iterator<Item = &'a Body>,
        removals: &[String],
        ends_change: bool,
    ) -> FurtherResources {
        let mut has_changed = false;
        for body in upserts {
            has_changed |= self.insert(body);
        }
        for key in removals {
            if key == Drained::KEY {
                self.in_drained.clear();
                has_changed = true;
            } else if is_further(key) {
                self.removed.insert(key.clone());
            }
        }
        if ends_change {
            for key in std::mem::take(&mut self.removed) {
                has_changed |= self.received.remove(&key).is_some();
            }
        }
        if has_changed {
            self.current = self.in_drained.iter().chain(self.received.values()).cloned().collect();
        }
        self.current.clone()
    }

    /// Returns false for a resource of another kind.
    fn insert(&mut self, body: &Body) -> bool {
        match body.key() {
            Drained::KEY => match DrainedMembers::further_resources(&body.json()) {
                Ok(resources) => self.in_drained = resources.iter().map(|(key, json)| Body::new(key, json)).collect(),
                Err(error) => {
                    tracing::warn!(%error, "the public zone or the withdrawal cannot be read; the previous one stays");
                }
            },
            key if is_further(key) => {
                self.removed.remove(key);
                self.received.insert(key.to_owned(), body.clone());
            }
            _ => return false,
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use isthmus_mesh::request::ingress::Withdrawal;

    use super::*;

    const KEY: &str = "further/ingresses/*/withdrawal";

    fn hosts(resources: &FurtherResources) -> Vec<String> {
        let hosts = resources.get::<Withdrawal>(None).and_then(|withdrawal| withdrawal.served_elsewhere);
        hosts.unwrap_or_default().into_keys().collect()
    }

    #[test]
    fn an_ingress_keeps_its_withdrawal_while_it_moves_between_replicas_of_two_releases() {
        let of_older = Body::new(Drained::KEY, br#"{"kind":"drained","cluster":"d","servedElsewhere":{"old":true}}"#);
        let plain = Body::new(Drained::KEY, br#"{"kind":"drained","cluster":"d"}"#);
        let of_newer = Body::new(KEY, br#"{"kind":"withdrawal","content":{"servedElsewhere":{"new":true}}}"#);
        let mut further = Further::default();
        assert_eq!(hosts(&further.follow([&of_older].into_iter(), &[], true)), ["old"]);

        assert_eq!(hosts(&further.follow([&of_newer].into_iter(), &[], false)), ["new"]);
        assert_eq!(hosts(&further.follow([&plain].into_iter(), &[], true)), ["new"]);

        assert_eq!(hosts(&further.follow([].into_iter(), &[KEY.into()], false)), ["new"]);
        assert_eq!(hosts(&further.follow([&of_older].into_iter(), &[], true)), ["old"]);

        assert_eq!(further.follow([].into_iter(), &[Drained::KEY.into()], true), FurtherResources::default());
    }
}
