//! The resources that only some clients get: Gateways, credentials and those of the cluster proxy by the identity that a
//! client has proven, and never by its labels; the pods of headless imports by subscription; and for a node agent or node proxy, the pods
//! of its node.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use isthmus_core::{
    model::{
        NodePod, Pods,
        cluster_proxy::{self, Listeners, Replicas, ServedEndpoints},
        ingress::{SHARED_NAMESPACES, Settings},
    },
    name::{ServiceName, SpiffeId},
};

use crate::reconciler::snapshot_cache::{Snapshot, VersionedResource};

/// The most subscriptions of one stream. Further ones are ignored.
const MAX_SUBSCRIPTIONS: usize = 4096;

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
            self.has_new_subscription |= self.subscriptions.insert(key);
        }
    }

    /// Returns true if the client may lack a resource although the snapshot has not changed.
    pub(super) fn has_new_subscription(&self) -> bool {
        self.has_new_subscription
    }

    fn has_prefix_of(&self, key: &str) -> bool {
        self.prefixes.iter().any(|prefix| key.starts_with(prefix))
    }

    /// Returns the resources that the client lacks.
    pub(super) fn upserts(&self, snapshot: &Snapshot) -> Vec<Arc<VersionedResource>> {
        let by_prefix = self.prefixes.iter().flat_map(|prefix| snapshot.unbucketed_with(prefix));
        let all = by_prefix.chain(self.subscriptions.iter().filter_map(|key| snapshot.get(key)));
        all.filter(|resource| self.known.get(&*resource.key) != Some(&resource.version)).cloned().collect()
    }

    /// Sends everything again, to a client that has merged a partial snapshot with what it had.
    pub(super) fn forget_versions(&mut self) {
        self.known.values_mut().for_each(|version| *version = 0);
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
        let gets =
            |key: &str| (self.has_prefix_of(key) || self.subscriptions.contains(key)) && snapshot.get(key).is_some();
        let removals: Vec<_> = self.known.keys().filter(|key| !gets(key) && !is_kept(key)).cloned().collect();
        for key in &removals {
            self.known.remove(key);
        }
        removals
    }
}

fn credential_prefix(identity: &SpiffeId) -> String {
    format!("credential/{}/{}/", identity.namespace(), identity.service_account())
}
