//! The services by name, in a table whose clones share almost everything: a change copies one of its buckets.

use std::sync::{Arc, LazyLock};

use super::entry::Entry;

/// The number of buckets. Each has a few of ten thousand services.
const BUCKETS: usize = 4096;

#[derive(Clone)]
pub(super) struct Services {
    buckets: Arc<Vec<Arc<[Arc<Entry>]>>>,
}

impl Default for Services {
    fn default() -> Self {
        // The first snapshot of every workload is empty.
        static EMPTY: LazyLock<Services> =
            LazyLock::new(|| Services { buckets: Arc::new(vec![Arc::default(); BUCKETS]) });
        EMPTY.clone()
    }
}

fn index_of(namespace: &str, name: &str) -> usize {
    // FNV-1a. Only control chooses the names, so nobody can fill one bucket.
    let bytes = name.bytes().chain(*b".").chain(namespace.bytes());
    let hash = bytes.fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
    usize::try_from(hash ^ (hash >> 16)).unwrap_or_default() % BUCKETS
}

fn is(entry: &Entry, namespace: &str, name: &str) -> bool {
    entry.name.name() == name && entry.name.namespace() == namespace
}

impl Services {
    pub(super) fn get(&self, namespace: &str, name: &str) -> Option<&Arc<Entry>> {
        self.buckets.get(index_of(namespace, name))?.iter().find(|entry| is(entry, namespace, name))
    }

    /// Adds an entry, or replaces the one of the same name.
    pub(super) fn insert(&mut self, entry: Arc<Entry>) {
        let Some(bucket) =
            Arc::make_mut(&mut self.buckets).get_mut(index_of(entry.name.namespace(), entry.name.name()))
        else {
            return;
        };
        let others = bucket.iter().filter(|other| other.name != entry.name);
        *bucket = others.chain([&entry]).cloned().collect();
    }

    pub(super) fn remove(&mut self, namespace: &str, name: &str) {
        if self.get(namespace, name).is_some()
            && let Some(bucket) = Arc::make_mut(&mut self.buckets).get_mut(index_of(namespace, name))
        {
            *bucket = bucket.iter().filter(|entry| !is(entry, namespace, name)).cloned().collect();
        }
    }

    /// Returns all entries, in no particular order.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Arc<Entry>> {
        self.buckets.iter().flat_map(|bucket| bucket.iter())
    }
}
