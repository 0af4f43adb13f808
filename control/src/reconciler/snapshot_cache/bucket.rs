//! The resources of one bucket of keys, with what changed in it lately.

pub(super) mod compat;

use std::sync::Arc;

use isthmus_wire::{buckets, feed::Resource as WireResource};

use super::{ClientKind, StoredResource, VersionedResource};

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
    /// In the order of their keys. A tree would take several times the memory.
    resources: Vec<Arc<StoredResource>>,
    /// The last removed keys, each with the snapshot version of its removal, oldest first.
    removals: Vec<(Arc<str>, u64)>,
    /// The snapshot version of the last removal that is no longer in `removals`.
    forgotten: u64,
}

impl Content {
    /// Returns where a key is or belongs.
    fn search(&self, key: &str) -> Result<usize, usize> {
        self.resources.binary_search_by(|resource| (**resource.key()).cmp(key))
    }
}

/// What a client has to apply so that it has the bucket.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    /// New and changed resources.
    pub(crate) upserts: Vec<WireResource>,
    /// The keys of removed resources.
    pub(crate) removals: Vec<Arc<str>>,
    /// True if `upserts` has all resources of the bucket, so that the client must remove its others.
    pub(crate) complete: bool,
}

impl Changes {
    /// Returns true if the client has the bucket already.
    pub(crate) fn is_empty(&self) -> bool {
        self.upserts.is_empty() && self.removals.is_empty() && !self.complete
    }
}

impl Bucket {
    /// Returns the digest of the resources for these clients.
    pub(crate) fn digest_for(&self, clients: ClientKind) -> u64 {
        self.digests.get(clients as usize).copied().unwrap_or_default()
    }

    /// Returns all resources.
    pub fn resources(&self) -> impl Iterator<Item = &Arc<VersionedResource>> {
        self.stored().map(StoredResource::versioned)
    }

    pub(super) fn stored(&self) -> impl Iterator<Item = &StoredResource> {
        self.content.resources.iter().map(AsRef::as_ref)
    }

    pub(super) fn len(&self) -> usize {
        self.content.resources.len()
    }

    /// Returns a resource.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<&Arc<VersionedResource>> {
        self.find(key).map(StoredResource::versioned)
    }

    pub(super) fn find(&self, key: &str) -> Option<&StoredResource> {
        self.content.resources.get(self.content.search(key).ok()?).map(AsRef::as_ref)
    }

    /// Returns the whole bucket for these clients.
    pub(crate) fn whole_for(&self, clients: ClientKind) -> Changes {
        let upserts = self.stored().filter(|one| clients.gets(one.key())).map(|one| one.to_wire(clients)).collect();
        Changes { upserts, removals: vec![], complete: true }
    }

    /// Returns what has changed after a snapshot version, or the whole bucket if that is no longer known.
    pub(crate) fn changes_for(&self, version: u64, clients: ClientKind) -> Changes {
        if self.changed_at <= version {
            return Changes::default();
        }
        if version < self.content.forgotten {
            return self.whole_for(clients);
        }
        let changed = self.stored().filter(|one| one.encoding(clients).changed_at > version && clients.gets(one.key()));
        let removed = self.content.removals.iter().filter(|(key, at)| *at > version && clients.gets(key));
        Changes {
            upserts: changed.map(|one| one.to_wire(clients)).collect(),
            removals: removed.map(|(key, _)| Arc::clone(key)).collect(),
            complete: false,
        }
    }

    pub(super) fn insert(&mut self, mut resource: StoredResource) {
        self.changed_at = resource.encoding(ClientKind::Proxies).changed_at;
        let content = Arc::make_mut(&mut self.content);
        content.removals.retain(|(key, _)| key != resource.key());
        let (index, replaced) = match content.search(resource.key()) {
            Ok(index) => (index, Some(content.resources.remove(index))),
            Err(index) => (index, None),
        };
        if let Some(replaced) = &replaced {
            resource.succeed(replaced);
        }
        let resource = Arc::new(resource);
        content.resources.insert(index, Arc::clone(&resource));
        self.update_digests(resource.key(), replaced.as_deref(), Some(&resource));
    }

    pub(super) fn remove(&mut self, key: &str, at: u64) {
        let Ok(index) = self.content.search(key) else { return };
        let content = Arc::make_mut(&mut self.content);
        let removed = content.resources.remove(index);
        content.removals.push((Arc::clone(removed.key()), at));
        if content.removals.len() > MAX_REMOVALS {
            content.forgotten = content.removals.remove(0).1;
        }
        self.changed_at = at;
        self.update_digests(key, Some(&removed), None);
    }

    fn update_digests(&mut self, key: &str, old: Option<&StoredResource>, new: Option<&StoredResource>) {
        for (digest, clients) in self.digests.iter_mut().zip(ClientKind::ALL) {
            if clients.gets(key) {
                let digest_of = |resource: &StoredResource| buckets::digest_of(key, resource.encoding(clients).version);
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
        let resource = bucket.find("cluster/a").unwrap().slot().clone();
        let before = bucket.digest_for(ClientKind::Proxies);
        for at in 2..100 {
            let key: Arc<str> = format!("service/a/s{at}").into();
            bucket.insert(StoredResource::new(&key, &resource, at).unwrap());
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
