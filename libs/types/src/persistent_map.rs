//! A sorted map whose versions share what they have in common. A clone copies a pointer, a change copies one chunk of
//! entries and the list of chunks, and a comparison of two versions skips the chunks that they share. So a task can keep
//! the version that it has handled, and find what is new at the cost of the change.

mod diff;
#[doc(hidden)]
pub mod internal;

use std::{
    borrow::Borrow,
    fmt,
    ops::{Index, RangeFrom},
    sync::Arc,
};

use self::internal::Slot;

/// The most entries of a chunk.
const MAX_CHUNK: usize = 64;

/// Entries in order; never none.
type Chunk<K, V> = Arc<Vec<(K, Slot<V>)>>;

/// A sorted map that is cheap to clone and to compare with its clones.
#[derive(Clone)]
pub struct PersistentMap<K, V> {
    chunks: Arc<Vec<Chunk<K, V>>>,
    len: usize,
}

impl<K, V> PersistentMap<K, V> {
    /// Returns the number of entries.
    #[must_use]
    pub fn len(&self) -> usize {
        self.len
    }

    /// Returns true if there are no entries.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns the entries in the order of their keys.
    pub fn iter(&self) -> impl Iterator<Item = (&K, &V)> + Clone {
        self.slots().map(|(key, slot)| (key, slot.get()))
    }

    /// Returns the keys in order.
    pub fn keys(&self) -> impl Iterator<Item = &K> + Clone {
        self.slots().map(|(key, _)| key)
    }

    /// Returns the values in the order of their keys.
    pub fn values(&self) -> impl Iterator<Item = &V> + Clone {
        self.iter().map(|(_, value)| value)
    }

    /// Returns the entries from a key on.
    pub fn range(&self, keys: RangeFrom<K>) -> impl Iterator<Item = (&K, &V)>
    where
        K: Ord,
    {
        self.slots_from(&keys.start).map(|(key, slot)| (key, slot.get()))
    }

    /// Returns the entries whose keys begin with a text.
    pub fn with_prefix<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a K, &'a V)>
    where
        K: Borrow<str>,
    {
        self.slots_with_prefix(prefix).map(|(key, slot)| (key, slot.get()))
    }

    /// Returns the value of a key.
    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.slot(key).map(Slot::get)
    }

    /// Returns true if a key has a value.
    pub fn contains_key<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.slot(key).is_some()
    }

    /// Returns the chunk of a key, and where in it the key is or belongs.
    fn search<Q: Ord + ?Sized>(&self, key: &Q) -> (usize, Result<usize, usize>)
    where
        K: Borrow<Q>,
    {
        let compare = |(other, _): &(K, Slot<V>)| other.borrow().cmp(key);
        let after = self.chunks.partition_point(|chunk| chunk.first().is_some_and(|first| compare(first).is_le()));
        let chunk = after.saturating_sub(1);
        (chunk, self.chunks.get(chunk).map_or(Err(0), |entries| entries.binary_search_by(compare)))
    }
}

impl<K: Ord + Clone, V: Clone> PersistentMap<K, V> {
    /// Sets the value of a key. Returns the previous one.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        self.insert_slot(key, Slot::plain(value)).map(Slot::into_value)
    }

    fn insert_slot(&mut self, key: K, slot: Slot<V>) -> Option<Slot<V>> {
        let (chunk, index) = self.search(&key);
        let chunks = Arc::make_mut(&mut self.chunks);
        if chunks.is_empty() {
            chunks.push(Arc::default());
        }
        let entries = Arc::make_mut(chunks.get_mut(chunk)?);
        match index {
            Ok(index) => return Some(std::mem::replace(&mut entries.get_mut(index)?.1, slot)),
            Err(index) => entries.insert(index, (key, slot)),
        }
        self.len += 1;
        if entries.len() >= MAX_CHUNK {
            let upper = entries.split_off(MAX_CHUNK / 2);
            entries.shrink_to_fit();
            chunks.insert(chunk + 1, Arc::new(upper));
        }
        None
    }

    /// Removes a key. Returns its value.
    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let (chunk, Ok(index)) = self.search(key) else { return None };
        let chunks = Arc::make_mut(&mut self.chunks);
        let entries = Arc::make_mut(chunks.get_mut(chunk)?);
        let (_, slot) = entries.remove(index);
        self.len -= 1;
        if entries.is_empty() {
            chunks.remove(chunk);
        } else if let Some([.., previous, current]) = chunks.get_mut(..=chunk)
            && previous.len() + current.len() <= MAX_CHUNK / 2
        {
            Arc::make_mut(previous).append(Arc::make_mut(current));
            chunks.remove(chunk);
        }
        Some(slot.into_value())
    }
}

impl<K: Ord + Clone, V: PartialEq> PersistentMap<K, Arc<V>> {
    /// Sets or removes the value of a key. An equal value keeps its allocation, so that it does not count as changed.
    pub fn set(&mut self, key: K, value: Option<V>) {
        let Some(value) = value else { return drop(self.remove(&key)) };
        match self.slot(&key).filter(|known| known.read(|known| **known == value)) {
            Some(known) if known.as_plain().is_some() => {}
            // Earlier versions of the map share the packed value, and lend this same allocation from now on.
            Some(packed) => drop(self.insert(key, Arc::clone(packed.get()))),
            None => drop(self.insert(key, Arc::new(value))),
        }
    }
}

impl<K, V> Default for PersistentMap<K, V> {
    fn default() -> Self {
        Self { chunks: Arc::default(), len: 0 }
    }
}

impl<K: Borrow<Q>, Q: Ord + ?Sized, V> Index<&Q> for PersistentMap<K, V> {
    type Output = V;

    #[expect(clippy::expect_used, reason = "it panics like the maps of the standard library")]
    fn index(&self, key: &Q) -> &V {
        self.get(key).expect("the map has no such key")
    }
}

impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for PersistentMap<K, V> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_map().entries(self.iter()).finish()
    }
}

impl<K: Ord, V: PartialEq> PartialEq for PersistentMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.len == other.len && self.slot_changes_since(other, V::eq).next().is_none()
    }
}

impl<K: Ord + Clone, V: Clone> Extend<(K, V)> for PersistentMap<K, V> {
    fn extend<I: IntoIterator<Item = (K, V)>>(&mut self, entries: I) {
        for (key, value) in entries {
            self.insert(key, value);
        }
    }
}

impl<K: Ord + Clone, V: Clone> FromIterator<(K, V)> for PersistentMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut map = Self::default();
        map.extend(entries);
        map
    }
}

impl<K: Ord + Clone, V: Clone, const N: usize> From<[(K, V); N]> for PersistentMap<K, V> {
    fn from(entries: [(K, V); N]) -> Self {
        entries.into_iter().collect()
    }
}

#[cfg(test)]
mod tests {
    use std::{cell::Cell, collections::BTreeMap};

    use proptest::{collection::vec, prelude::*};

    use super::*;
    use crate::changed_keys::changed_keys;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn it_behaves_like_a_btree_map_and_leaves_its_clones_alone(
            edits in vec((0..500_usize, 1..150_usize, 1..4_usize, any::<Option<bool>>()), 1..30),
        ) {
            let mut map = PersistentMap::default();
            let mut model = BTreeMap::new();
            for (first, count, step, value) in edits {
                let old_map = map.clone();
                let old_model = model.clone();
                for key in (first..first + count).step_by(step) {
                    match value {
                        Some(value) => prop_assert_eq!(map.insert(key, value), model.insert(key, value)),
                        None => prop_assert_eq!(map.remove(&key), model.remove(&key)),
                    }
                }
                prop_assert!(map.iter().eq(&model) && old_map.iter().eq(&old_model));
                prop_assert!(map.range(count..).eq(model.range(count..)));
                prop_assert_eq!((map.len(), map.get(&count)), (model.len(), model.get(&count)));
                let changed = changed_keys(&old_model, &model, bool::eq).into_iter().map(|key| (key, model.get(key)));
                prop_assert!(map.changes_since(&old_map, bool::eq).eq(changed));
            }
        }
    }

    #[test]
    fn a_comparison_looks_only_at_the_chunks_that_changed() {
        let old: PersistentMap<_, _> = (0..10_000).map(|key| (key, 0)).collect();
        let mut new = old.clone();
        let compared = Cell::new(0);
        new.remove(&64);
        new.insert(7000, 1);
        let changes = new.changes_since(&old, |one, other| {
            compared.set(compared.get() + 1);
            one == other
        });
        assert_eq!(changes.collect::<Vec<_>>(), [(&64, None), (&7000, Some(&1))]);
        assert!(compared.get() <= 2 * MAX_CHUNK, "{compared:?}");
    }
}
