//! All resources in force, as an immutable value.

use std::sync::Arc;

use isthmus_mesh::{
    feed::internal::further::{self, FurtherKind},
    model::Resource,
    persistent_map::{PersistentMap, internal::Slot},
};
use isthmus_wire::{buckets, feed::Resource as WireResource};

use super::{Bucket, StoredResource, VersionedResource};

/// All resources in force. A clone shares all of them, and a change copies only the bucket that it concerns.
#[derive(Clone, Debug)]
pub struct Snapshot {
    /// Counts the changes in this run of control.
    pub version: u64,
    /// True if the statements of other clusters are not known yet. Clients then keep the clusters that they have.
    pub partial: bool,
    buckets: Vec<Bucket>,
    /// The resources that only some proxies get, such as nodes, by key.
    unbucketed: PersistentMap<Arc<str>, Arc<StoredResource>>,
    /// The resources of further kinds as they are sent, by key.
    pub(super) further: PersistentMap<Arc<str>, WireResource>,
}

impl Default for Snapshot {
    fn default() -> Self {
        Self {
            version: 0,
            partial: false,
            buckets: vec![Bucket::default(); buckets::COUNT],
            unbucketed: PersistentMap::default(),
            further: PersistentMap::default(),
        }
    }
}

impl Snapshot {
    /// Returns the buckets in their order. Nodes and telemetry are in none.
    #[must_use]
    pub fn buckets(&self) -> &[Bucket] {
        &self.buckets
    }

    /// Returns a resource.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<&Arc<VersionedResource>> {
        self.find(key).map(StoredResource::versioned)
    }

    /// Returns a resource without unpacking it.
    pub(crate) fn slot(&self, key: &str) -> Option<&Slot<Arc<Resource>>> {
        self.find(key).map(StoredResource::slot)
    }

    fn find(&self, key: &str) -> Option<&StoredResource> {
        match buckets::bucket_of(key) {
            Some(index) => self.buckets.get(index)?.find(key),
            None => self.unbucketed.get(key).map(AsRef::as_ref),
        }
    }

    /// Returns the resources outside the buckets.
    pub(crate) fn unbucketed(&self) -> &PersistentMap<Arc<str>, Arc<StoredResource>> {
        &self.unbucketed
    }

    /// Returns the resources outside the buckets whose keys begin with `prefix`.
    pub fn unbucketed_with<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a Arc<VersionedResource>> {
        self.unbucketed.with_prefix(prefix).map(|(_, resource)| resource.versioned())
    }

    /// Returns the resources of further kinds. [`Self::resources`] and [`Self::len`] leave them out.
    pub(crate) fn further(&self) -> &PersistentMap<Arc<str>, WireResource> {
        &self.further
    }

    /// Reads the resource of a further kind for a namespace, or the one that all namespaces get.
    pub(crate) fn read_further<K: FurtherKind>(&self, namespace: Option<&str>) -> Option<K> {
        further::decode(&self.further.get(further::key::<K>(namespace).as_str())?.body).ok()
    }

    /// Returns all resources, in no particular order.
    pub fn resources(&self) -> impl Iterator<Item = &Arc<VersionedResource>> {
        self.stored().map(StoredResource::versioned)
    }

    /// Returns the same without unpacking them.
    pub(crate) fn stored(&self) -> impl Iterator<Item = &StoredResource> {
        self.buckets.iter().flat_map(Bucket::stored).chain(self.unbucketed.values().map(AsRef::as_ref))
    }

    /// Returns the number of resources.
    #[must_use]
    pub fn len(&self) -> usize {
        self.buckets.iter().map(Bucket::len).sum::<usize>() + self.unbucketed.len()
    }

    /// Returns true if there are no resources.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(super) fn insert(&mut self, resource: StoredResource) {
        match buckets::bucket_of(resource.key()).and_then(|index| self.buckets.get_mut(index)) {
            Some(bucket) => bucket.insert(resource),
            None => drop(self.unbucketed.insert(Arc::clone(resource.key()), Arc::new(resource))),
        }
    }

    pub(super) fn remove(&mut self, key: &str) {
        match buckets::bucket_of(key).and_then(|index| self.buckets.get_mut(index)) {
            Some(bucket) => bucket.remove(key, self.version),
            None => drop(self.unbucketed.remove(key)),
        }
    }
}
