//! Compares two versions of a [`PersistentMap`].

use std::{cmp::Ordering, sync::Arc};

use super::{Chunk, PersistentMap, Slot};

/// The entries of a map that are not compared yet.
struct Cursor<'a, K, V> {
    entries: &'a [(K, Slot<V>)],
    chunks: &'a [Chunk<K, V>],
}

impl<'a, K, V> Cursor<'a, K, V> {
    fn key(&self) -> Option<&'a K> {
        self.entries.first().or_else(|| self.chunks.first()?.first()).map(|(key, _)| key)
    }

    fn advance(&mut self) -> Option<&'a (K, Slot<V>)> {
        if self.entries.is_empty() {
            self.entries = self.chunks.split_off_first()?;
        }
        self.entries.split_off_first()
    }

    fn skip_shared(&mut self, other: &mut Self) {
        while let ([], [], [one, rest @ ..], [another, others @ ..]) =
            (self.entries, other.entries, self.chunks, other.chunks)
            && Arc::ptr_eq(one, another)
        {
            self.chunks = rest;
            other.chunks = others;
        }
    }
}

impl<K: Ord, V> PersistentMap<K, V> {
    /// Returns, in order, the keys that are new or differ with their values, and those that are gone with `None`.
    pub fn changes_since<'a>(
        &'a self,
        old: &'a Self,
        is_same: impl Fn(&V, &V) -> bool,
    ) -> impl Iterator<Item = (&'a K, Option<&'a V>)> {
        self.slot_changes_since(old, is_same).map(|(key, slot)| (key, slot.map(Slot::get)))
    }

    /// Does the same, and leaves [packed values](super::internal) packed.
    #[doc(hidden)]
    pub fn slot_changes_since<'a>(
        &'a self,
        old: &'a Self,
        is_same: impl Fn(&V, &V) -> bool,
    ) -> impl Iterator<Item = (&'a K, Option<&'a Slot<V>>)> {
        self.diff(old, move |old, new| old.is_same_as(new, &is_same))
    }

    fn diff<'a>(
        &'a self,
        old: &'a Self,
        is_same: impl Fn(&Slot<V>, &Slot<V>) -> bool,
    ) -> impl Iterator<Item = (&'a K, Option<&'a Slot<V>>)> {
        let [mut old, mut new] = [old, self].map(|map| Cursor { entries: &[], chunks: &map.chunks });
        std::iter::from_fn(move || {
            loop {
                old.skip_shared(&mut new);
                let order = match (old.key(), new.key()) {
                    (Some(old), Some(new)) => old.cmp(new),
                    (Some(_), None) => Ordering::Less,
                    (None, _) => Ordering::Greater,
                };
                if order.is_lt() {
                    return old.advance().map(|(key, _)| (key, None));
                }
                let (key, slot) = new.advance()?;
                if order.is_gt() || !is_same(&old.advance()?.1, slot) {
                    return Some((key, Some(slot)));
                }
            }
        })
    }
}

#[doc(hidden)]
impl<K: Ord, T: PartialEq> PersistentMap<K, Arc<T>> {
    /// Does what [`Self::slot_changes_since`] does for values that are not equal, and need not parse packed ones for it.
    pub fn changed_slots<'a>(&'a self, old: &'a Self) -> impl Iterator<Item = (&'a K, Option<&'a Slot<Arc<T>>>)> {
        self.diff(old, Slot::is_equal_to)
    }
}
