//! The resources of one bucket of keys, with what changed in it lately.

pub(super) mod compat;

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use isthmus_wire::buckets;

use super::VersionedResource;

/// Removals that a bucket remembers. A client that missed more gets the whole bucket.
const MAX_REMOVALS: usize = 32;

/// The resources whose keys are in one bucket ([`isthmus_wire::buckets`]). Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Bucket {
    /// The version of the snapshot in which the bucket last changed.
    changed_at: u64,
    /// The digest of what each [`ClientKind`] gets.
    digests: [u64; ClientKind::ALL.len()],
    content: Arc<Content>,
}

#[derive(Clone, Debug, Default)]
struct Content {
    resources: BTreeMap<Arc<str>, Forms>,
    /// The last removed keys, each with the snapshot version of its removal, oldest first.
    removals: Vec<(Arc<str>, u64)>,
    /// The snapshot version of the last removal that is no longer in `removals`.
    forgotten: u64,
}

/// A resource as proxies and as gateways get it. Both are usually the same allocation.
#[derive(Clone, Debug)]
struct Forms {
    whole: Arc<VersionedResource>,
    for_gateways: Arc<VersionedResource>,
}

impl Forms {
    fn new(whole: Arc<VersionedResource>, for_gateways: Option<Bytes>, previous: Option<&Self>) -> Self {
        let Some(json) = for_gateways else { return Self { for_gateways: Arc::clone(&whole), whole } };
        let version = buckets::content_version(&json);
        let unchanged = previous.map(|forms| &forms.for_gateways).filter(|known| known.version == version);
        let for_gateways = Arc::new(VersionedResource {
            key: Arc::clone(&whole.key),
            changed_at: unchanged.unwrap_or(&whole).changed_at,
            version,
            resource: Arc::clone(&whole.resource),
            json,
        });
        Self { whole, for_gateways }
    }

    fn of(&self, clients: ClientKind) -> &Arc<VersionedResource> {
        if clients == ClientKind::Gateways { &self.for_gateways } else { &self.whole }
    }
}

/// What a client has to apply so that it has the bucket.
#[derive(Debug, Default)]
pub struct Difference {
    /// New and changed resources.
    pub upserts: Vec<Arc<VersionedResource>>,
    /// The keys of removed resources.
    pub removals: Vec<Arc<str>>,
    /// True if `upserts` has all resources of the bucket, so that the client must remove its others.
    pub complete: bool,
}

impl Difference {
    /// Returns true if the client has the bucket already.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.upserts.is_empty() && self.removals.is_empty() && !self.complete
    }
}

/// Clients that get the same resources of each bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClientKind {
    /// Sidecars, ingresses and node proxies, which get all but the exclusions of transit.
    Proxies,
    /// Gateways between clusters. They need neither the failover nor the routes of services.
    Gateways,
    /// Node agents, and the streams of ambient pods. They need only the roots, to verify control.
    NodeAgents,
}

impl ClientKind {
    const ALL: [Self; 3] = [Self::Proxies, Self::Gateways, Self::NodeAgents];

    /// Returns true if these clients get the resource.
    pub(crate) fn gets(self, key: &str) -> bool {
        if self == Self::Proxies {
            return !key.starts_with("transit/");
        }
        let (kind, name) = key.split_once('/').unwrap_or((key, ""));
        match (self, kind) {
            (_, "trust") | (Self::Gateways, "mesh" | "cluster" | "transit" | "udp" | "split" | "workload") => true,
            // The names of hosts outside the mesh may have characters that no Service has.
            (Self::Gateways, "service" | "endpoints") => !name.contains(['.', '*', '_']),
            _ => false,
        }
    }
}

impl Bucket {
    /// Returns the digest of the resources for these clients.
    pub(crate) fn digest_for(&self, clients: ClientKind) -> u64 {
        self.digests.get(clients as usize).copied().unwrap_or_default()
    }

    /// Returns all resources.
    pub fn resources(&self) -> impl Iterator<Item = &Arc<VersionedResource>> {
        self.forms_for(ClientKind::Proxies)
    }

    fn forms_for(&self, clients: ClientKind) -> impl Iterator<Item = &Arc<VersionedResource>> {
        self.content.resources.values().map(move |forms| forms.of(clients))
    }

    pub(super) fn len(&self) -> usize {
        self.content.resources.len()
    }

    /// Returns a resource.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<&Arc<VersionedResource>> {
        self.content.resources.get(key).map(|forms| &forms.whole)
    }

    /// Returns the whole bucket for these clients.
    pub(crate) fn whole_for(&self, clients: ClientKind) -> Difference {
        let upserts = self.forms_for(clients).filter(|resource| clients.gets(&resource.key)).cloned().collect();
        Difference { upserts, removals: vec![], complete: true }
    }

    /// Returns what has changed after a snapshot version, or the whole bucket if that is no longer known.
    pub(crate) fn changes_for(&self, version: u64, clients: ClientKind) -> Difference {
        if self.changed_at <= version {
            return Difference::default();
        }
        if version < self.content.forgotten {
            return self.whole_for(clients);
        }
        let changed =
            self.forms_for(clients).filter(|resource| resource.changed_at > version && clients.gets(&resource.key));
        let removed = self.content.removals.iter().filter(|(key, at)| *at > version && clients.gets(key));
        Difference {
            upserts: changed.cloned().collect(),
            removals: removed.map(|(key, _)| Arc::clone(key)).collect(),
            complete: false,
        }
    }

    pub(super) fn insert(&mut self, resource: Arc<VersionedResource>, for_gateways: Option<Bytes>) {
        self.changed_at = resource.changed_at;
        let content = Arc::make_mut(&mut self.content);
        content.removals.retain(|(key, _)| *key != resource.key);
        let key = Arc::clone(&resource.key);
        let forms = Forms::new(resource, for_gateways, content.resources.get(&key));
        let replaced = content.resources.insert(Arc::clone(&key), forms.clone());
        self.update_digests(&key, replaced.as_ref(), Some(&forms));
    }

    pub(super) fn remove(&mut self, key: &str, at: u64) {
        let content = Arc::make_mut(&mut self.content);
        let Some(removed) = content.resources.remove(key) else { return };
        content.removals.push((Arc::clone(&removed.whole.key), at));
        if content.removals.len() > MAX_REMOVALS {
            content.forgotten = content.removals.remove(0).1;
        }
        self.changed_at = at;
        self.update_digests(key, Some(&removed), None);
    }

    fn update_digests(&mut self, key: &str, old: Option<&Forms>, new: Option<&Forms>) {
        for (digest, clients) in self.digests.iter_mut().zip(ClientKind::ALL) {
            if clients.gets(key) {
                let digest_of = |forms: &Forms| buckets::digest_of(key, forms.of(clients).version);
                *digest = digest.wrapping_add(new.map_or(0, digest_of)).wrapping_sub(old.map_or(0, digest_of));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reconciler::snapshot_cache::{SnapshotCache, tests::cluster};

    #[test]
    fn a_client_that_missed_many_removals_gets_the_whole_bucket() {
        let mut cache = SnapshotCache::default();
        cache.replace(vec![cluster("a", 0)]).unwrap();
        let mut bucket =
            cache.snapshot().buckets().iter().find(|bucket| bucket.get("cluster/a").is_some()).unwrap().clone();
        let resource = bucket.get("cluster/a").unwrap().clone();
        let before = bucket.digest_for(ClientKind::Proxies);
        for at in 2..100 {
            let key: Arc<str> = format!("service/a/s{at}").into();
            let (resource, json) = (resource.resource.clone(), resource.json.clone());
            bucket.insert(
                Arc::new(VersionedResource { key: key.clone(), changed_at: at, version: at, resource, json }),
                None,
            );
            bucket.remove(&key, at);
        }
        assert_eq!(bucket.digest_for(ClientKind::Proxies), before);
        let missed_some = bucket.changes_for(90, ClientKind::Proxies);
        assert_eq!((missed_some.complete, missed_some.removals.len(), missed_some.upserts.len()), (false, 9, 0));
        let missed_all = bucket.changes_for(1, ClientKind::Proxies);
        assert_eq!((missed_all.complete, missed_all.removals.len(), missed_all.upserts.len()), (true, 0, 1));
        assert!(bucket.changes_for(99, ClientKind::Proxies).is_empty());
    }
}
