//! The resources of a client, in the buckets in which control sends and compares them ([`buckets`]). Clones share the
//! buckets that they have in common.

use std::sync::Arc;

use isthmus_mesh::hash::{fnv1a, mix};
use isthmus_wire::buckets;

use crate::feed::Body;

/// The buckets for the scoped resources, of which an ingress has some for each host.
const SCOPED_BUCKETS: usize = 256;

/// A resource as control encoded it, and its version. Versions are comparable within one run of control.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::feed) struct Entry {
    pub(in crate::feed) version: u64,
    pub(in crate::feed) body: Body,
}

/// Resources by key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::feed) struct Entries {
    /// Each is in the order of its keys. After control's buckets comes one for the keys that it puts in none,
    /// and then come those for the scoped keys.
    buckets: Vec<Arc<Vec<Entry>>>,
}

impl Default for Entries {
    fn default() -> Self {
        Self { buckets: vec![Arc::default(); buckets::COUNT + 1 + SCOPED_BUCKETS] }
    }
}

impl Entries {
    pub(in crate::feed) fn len(&self) -> usize {
        self.buckets.iter().map(|bucket| bucket.len()).sum()
    }

    pub(in crate::feed) fn iter(&self) -> impl Iterator<Item = &Entry> + Clone {
        self.buckets.iter().flat_map(|bucket| bucket.iter())
    }

    /// Returns the resources in a bucket of control.
    pub(in crate::feed) fn bucket(&self, index: usize) -> &[Entry] {
        self.buckets.get(index).filter(|_| index < buckets::COUNT).map_or(&[], |bucket| bucket)
    }

    pub(in crate::feed) fn get(&self, key: &str) -> Option<&Entry> {
        let bucket = self.buckets.get(bucket_of(key))?;
        bucket.get(search(bucket, key).ok()?)
    }

    /// Returns false if the same entry was there already.
    pub(in crate::feed) fn insert(&mut self, entry: Entry) -> bool {
        let Some(bucket) = self.buckets.get_mut(bucket_of(entry.body.key())) else { return false };
        let replaced = match search(bucket, entry.body.key()) {
            Ok(index) if bucket.get(index) == Some(&entry) => return false,
            Ok(index) => index..index + 1,
            Err(index) => index..index,
        };
        let entries = Arc::make_mut(bucket);
        entries.reserve_exact(1 - replaced.len());
        entries.splice(replaced, [entry]);
        true
    }

    /// Returns false if there was no such key.
    pub(super) fn remove(&mut self, key: &str) -> bool {
        let Some(bucket) = self.buckets.get_mut(bucket_of(key)) else { return false };
        search(bucket, key).map(|index| Arc::make_mut(bucket).remove(index)).is_ok()
    }

    /// Sets all versions to 0, which no run of control uses.
    pub(super) fn forget_versions(&mut self) {
        self.buckets.iter_mut().flat_map(Arc::make_mut).for_each(|entry| entry.version = 0);
    }

    /// Returns the entries that another version does not have, or has with another content.
    pub(super) fn difference<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'a Entry> {
        let changed = self.buckets.iter().zip(&other.buckets).filter(|(one, other)| !Arc::ptr_eq(one, other));
        changed.flat_map(|(bucket, _)| bucket.iter()).filter(|entry| other.get(entry.body.key()) != Some(entry))
    }
}

fn bucket_of(key: &str) -> usize {
    match buckets::bucket_of(key) {
        Some(bucket) => bucket,
        None if buckets::is_scoped(key) => buckets::COUNT + 1 + mix(fnv1a(key.bytes())) as usize % SCOPED_BUCKETS,
        None => buckets::COUNT,
    }
}

fn search(bucket: &[Entry], key: &str) -> Result<usize, usize> {
    bucket.binary_search_by(|entry| entry.body.cmp_key(key))
}
