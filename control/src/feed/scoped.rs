//! The resources that only some clients get: Gateways, credentials and those of the cluster proxy by the identity that a
//! client has proven, and never by its labels; the pods of headless imports by subscription; and for a node agent or node proxy, the pods
//! of its node.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use isthmus_mesh::{
    model::{
        NodePod, Pods,
        cluster_proxy::{self, Listeners, Replicas, ServedEndpoints},
        ingress::{SHARED_NAMESPACES, Settings},
    },
    name::{ServiceName, SpiffeId},
    persistent_map::PersistentMap,
};

use crate::reconciler::snapshot_cache::{Snapshot, StoredResource, VersionedResource};

/// The most subscriptions of one stream. Further ones are ignored.
const MAX_SUBSCRIPTIONS: usize = 4096;
/// For a client with up to this many resources, looking at all of them is cheaper than comparing two snapshots.
const MAX_LISTED: usize = 64;

/// What a client gets and has of these resources.
#[derive(Default)]
pub(super) struct Scoped {
    /// The beginnings of the keys that it gets.
    prefixes: Vec<String>,
    /// The keys that it has asked for.
    subscriptions: BTreeSet<String>,
    /// True if it has asked for a key since it last got everything.
    has_new_subscription: bool,
    /// The versions that it has.
    known: BTreeMap<String, u64>,
    /// The resources for which `due` and `gone` are complete. `None`: all keys have to be looked at.
    compared: Option<PersistentMap<Arc<str>, Arc<StoredResource>>>,
    /// The keys of which it may have another version than it should.
    due: BTreeSet<String>,
    /// The keys that it has and does not get any more.
    gone: BTreeSet<String>,
}

impl Scoped {
    pub(super) fn new(identity: &SpiffeId, is_ingress: bool, known: HashMap<String, u64>) -> Self {
        let namespace = identity.namespace();
        let mut prefixes = vec![credential_prefix(identity)];
        if is_ingress && SHARED_NAMESPACES.contains(&namespace) {
            prefixes.push("ingress/".into());
        } else if is_ingress {
            prefixes.extend([Settings::KEY.into(), format!("ingress/{namespace}/")]);
        } else {
            // The settings tell a sidecar which identity the mesh's own ingress has.
            prefixes.push(Settings::KEY.into());
        }
        if identity.is_system(cluster_proxy::SERVICE_ACCOUNT) {
            prefixes.extend([cluster_proxy::KEY_PREFIX.into(), Pods::KEY_PREFIX.into()]);
        }
        let mut scoped = Self { prefixes, ..Self::default() };
        // After a restart, the application may still use the addresses that it has learned from these resources.
        scoped.subscribe(known.keys().cloned());
        Self { known: known.into_iter().collect(), ..scoped }
    }

    /// Returns what a gateway gets, which passes connections on to the cluster proxy.
    pub(super) fn of_gateway(known: HashMap<String, u64>) -> Self {
        let prefixes = vec![Replicas::KEY.into(), ServedEndpoints::KEY_PREFIX.into()];
        Self { prefixes, known: known.into_iter().collect(), ..Self::default() }
    }

    /// Returns what the agent of a node gets.
    pub(super) fn of_node_agent(node: &str, known: HashMap<String, u64>) -> Self {
        Self { prefixes: vec![NodePod::key_prefix(node)], known: known.into_iter().collect(), ..Self::default() }
    }

    /// Returns what the proxy of a node gets. It has the pods of all imports, which any of its pods may ask for.
    pub(super) fn of_node_proxy(node: &str, known: HashMap<String, u64>) -> Self {
        let prefixes = vec![Settings::KEY.into(), Pods::KEY_PREFIX.into(), NodePod::key_prefix(node)];
        Self { prefixes, known: known.into_iter().collect(), ..Self::default() }
    }

    /// Returns what the stream of an ambient pod gets: only what its node proxy may not have by its own identity.
    pub(super) fn of_ambient_pod(identity: &SpiffeId, known: HashMap<String, u64>) -> Self {
        Self { prefixes: vec![credential_prefix(identity)], known: known.into_iter().collect(), ..Self::default() }
    }

    /// Adds subscriptions. Any pod can read the pods of an import in DNS, so these need no permission. Other keys are
    /// ignored.
    pub(super) fn subscribe(&mut self, keys: impl IntoIterator<Item = String>) {
        let is_of_pods =
            |key: &str| key.strip_prefix(Pods::KEY_PREFIX).is_some_and(|name| name.parse::<ServiceName>().is_ok());
        for key in keys {
            if !is_of_pods(&key) || self.has_prefix_of(&key) {
                continue;
            }
            if self.subscriptions.len() >= MAX_SUBSCRIPTIONS {
                tracing::warn!(
                    key,
                    "a sidecar gets no pods of a headless import, because it has those of {MAX_SUBSCRIPTIONS}"
                );
                return;
            }
            if self.subscriptions.insert(key.clone()) {
                self.has_new_subscription = true;
                self.due.insert(key);
            }
        }
    }

    /// Returns true if the client may lack a resource although the snapshot has not changed.
    pub(super) fn has_new_subscription(&self) -> bool {
        self.has_new_subscription
    }

    fn has_prefix_of(&self, key: &str) -> bool {
        self.prefixes.iter().any(|prefix| key.starts_with(prefix))
    }

    fn gets(&self, key: &str) -> bool {
        self.has_prefix_of(key) || self.subscriptions.contains(key)
    }

    /// Finds the keys that [`Self::next_upsert`] has to look at.
    pub(super) fn find_changes(&mut self, snapshot: &Snapshot) {
        let all = snapshot.unbucketed();
        let compared = self.compared.take();
        let keys: Vec<&str> = match &compared {
            Some(old) => {
                all.changes_since(old, Arc::ptr_eq).map(|(key, _)| &**key).filter(|key| self.gets(key)).collect()
            }
            None => {
                self.due.extend(self.known.keys().chain(&self.subscriptions).cloned());
                self.prefixes.iter().flat_map(|prefix| all.with_prefix(prefix)).map(|(key, _)| &**key).collect()
            }
        };
        self.due.extend(keys.into_iter().map(str::to_owned));
        self.compared = (self.known.len().max(self.due.len()) > MAX_LISTED).then(|| all.clone());
    }

    /// Returns a resource that the client lacks. It returns the same resource until that is marked as sent.
    pub(super) fn next_upsert(&mut self, snapshot: &Snapshot) -> Option<Arc<VersionedResource>> {
        while let Some(key) = self.due.pop_first() {
            self.gone.remove(&key);
            let resource = if self.gets(&key) { snapshot.get(&key).cloned() } else { None };
            match resource {
                Some(resource) if self.known.get(&key) != Some(&resource.version) => {
                    self.due.insert(key);
                    return Some(resource);
                }
                None if self.known.contains_key(&key) => {
                    self.gone.insert(key);
                }
                _ => {}
            }
        }
        None
    }

    /// Sends everything again, to a client that has merged a partial snapshot with what it had.
    pub(super) fn forget_versions(&mut self) {
        self.known.values_mut().for_each(|version| *version = 0);
        self.compared = None;
    }

    pub(super) fn mark_sent(&mut self, resource: &VersionedResource) {
        self.known.insert(resource.key.to_string(), resource.version);
    }

    /// Returns the keys that the client must remove, after it was sent all that it lacks. They count as sent.
    pub(super) fn take_removals(&mut self, snapshot: &Snapshot) -> Vec<String> {
        self.has_new_subscription = false;
        // The client would keep what follows from the exports of other clusters, and has to be told later.
        let is_kept = |key: &str| {
            snapshot.partial && [Pods::KEY_PREFIX, Listeners::KEY_PREFIX].iter().any(|kind| key.starts_with(kind))
        };
        let removals: Vec<_> = self.gone.extract_if(.., |key| !is_kept(key)).collect();
        for key in &removals {
            self.known.remove(key);
        }
        removals
    }
}

fn credential_prefix(identity: &SpiffeId) -> String {
    format!("credential/{}/{}/", identity.namespace(), identity.service_account())
}
