//! The telemetry, filters and security policies that a node proxy gets: those of the mesh, and those of each namespace that
//! has a pod on its node. They are sent before the pod, or in the same message.
//!
//! The policies of a namespace are kept up to date after its last pod is gone, and are never taken away while they exist.
//! The proxy may still serve a deleted pod, which would be open to everybody without them.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use isthmus_mesh::model::{NodePod, Resource, Telemetry, filter::Filters, security::Security};

use crate::reconciler::snapshot_cache::{Snapshot, VersionedResource};

/// Returns the keys of a namespace's resources; `None` stands for the whole mesh.
fn keys_of(namespace: Option<&str>) -> [String; 3] {
    [Security::key(namespace), Filters::key(namespace), Telemetry::key(namespace)]
}

/// What a node proxy has of these resources.
pub(super) struct PodNamespaces {
    /// The beginning of the keys of its node's pods.
    pod_prefix: String,
    /// Its version of each resource. `Some(0)`: it has none. `None`: not known.
    known: BTreeMap<String, Option<u64>>,
}

/// A resource that the proxy lacks, or must remove.
pub(super) enum Change {
    Upsert(Arc<VersionedResource>),
    Removal(String),
}

impl PodNamespaces {
    /// Takes the versions of these resources out of those that the proxy's hello lists.
    pub(super) fn new(node: &str, listed: &mut HashMap<String, u64>) -> Self {
        let prefixes = keys_of(Some(""));
        let known = listed.extract_if(|key, _| prefixes.iter().any(|prefix| key.starts_with(prefix)));
        Self {
            pod_prefix: NodePod::key_prefix(node),
            known: known.map(|(key, version)| (key, Some(version))).collect(),
        }
    }

    /// Sends everything again, to a proxy that has merged a partial snapshot with what it had.
    pub(super) fn forget_versions(&mut self) {
        self.known.values_mut().for_each(|version| *version = None);
    }

    /// Returns the changes. Each counts as sent once it is taken.
    pub(super) fn take_changes<'a>(&'a mut self, snapshot: &'a Snapshot) -> impl Iterator<Item = Change> + 'a {
        let namespaces = snapshot.unbucketed_with(&self.pod_prefix).filter_map(|entry| match entry.resource.as_ref() {
            Resource::NodePod(pod) => Some(Some(pod.namespace.as_str())),
            _ => None,
        });
        let namespaces: BTreeSet<_> = namespaces.chain([None]).collect();
        let needed: BTreeSet<String> = namespaces.into_iter().flat_map(keys_of).collect();
        // Namespaces come and go, and those without pods and resources need no entry.
        self.known.retain(|key, version| *version != Some(0) || needed.contains(key));
        for key in needed {
            self.known.entry(key).or_default();
        }
        self.known.iter_mut().filter_map(move |(key, known)| {
            let resource = snapshot.get(key).cloned();
            let version = resource.as_ref().map_or(0, |resource| resource.version);
            let change = || resource.map_or_else(|| Change::Removal(key.clone()), Change::Upsert);
            (known.replace(version) != Some(version)).then(change)
        })
    }
}
