//! What a client gets and has of the [further kinds](further).
//!
//! Each message has all of them that have changed, so none arrives later than a resource of the same snapshot. Only the first
//! message of a pass removes any, and the client lets them go after the last message.

use std::collections::{BTreeMap, HashMap};

use isthmus_mesh::feed::internal::further::{self, Recipients};

use super::part::Part;
use crate::reconciler::snapshot_cache::Snapshot;

/// The first wire version that has further kinds.
pub(super) const FURTHER_KINDS_SINCE: u32 = 4;

/// The further kinds of one client.
pub(super) struct Further {
    /// The beginnings of the keys that it gets.
    prefixes: Vec<String>,
    /// The versions that it has.
    known: BTreeMap<String, u64>,
}

impl Further {
    /// Returns a client that gets nothing. It takes the versions of these resources out of those that the hello lists.
    pub(super) fn new(listed: &mut HashMap<String, u64>) -> Self {
        Self { prefixes: vec![], known: listed.extract_if(|key, _| further::is_further(key)).collect() }
    }

    /// Adds what a sidecar or an ingress gets. `namespace` is that of its certificate.
    pub(super) fn serve_sidecar(&mut self, namespace: &str, is_ingress: bool) {
        let of_ingress = is_ingress.then_some(Recipients::Ingresses);
        for recipients in [Recipients::Proxies, Recipients::Sidecars].into_iter().chain(of_ingress) {
            self.prefixes.extend([recipients.key_prefix_in(None), recipients.key_prefix_in(Some(namespace))]);
        }
    }

    /// Adds what a node proxy gets.
    pub(super) fn serve_node_proxy(&mut self) {
        self.prefixes.push(Recipients::Proxies.key_prefix().into());
    }

    /// Adds what has changed to a message. It counts as sent.
    pub(super) fn add_changes(&mut self, snapshot: &Snapshot, part: &mut Part) {
        let all = snapshot.further();
        for (_, resource) in self.prefixes.iter().flat_map(|prefix| all.with_prefix(prefix)) {
            if self.known.get(&resource.key) != Some(&resource.version) {
                self.known.insert(resource.key.clone(), resource.version);
                part.encoded.push(resource.clone());
            }
        }
        // Later in a pass, the client may still have a resource of an earlier snapshot that needs the removed one.
        if !part.first {
            return;
        }
        let gets = |key: &str| all.contains_key(key) && self.prefixes.iter().any(|prefix| key.starts_with(prefix));
        let is_undecided = |key: &str| snapshot.partial && further::needs_federation(key);
        let gone = self.known.extract_if(.., |key, _| !gets(key) && !is_undecided(key));
        part.removals.extend(gone.map(|(key, _)| key));
    }
}
