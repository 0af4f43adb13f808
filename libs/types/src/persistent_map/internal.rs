//! Values that a [`PersistentMap`] keeps as compressed JSON until somebody asks for them.
//!
//! A control plane in a large mesh compiles tens of thousands of imports that it never looks at again. With its maps and
//! sets, each takes several times the memory of its JSON, and most of that JSON is the names of its fields.
//!
//! The offered methods of the map lend a value, so they unpack it for as long as it stays in the map. That suits a lookup.
//! Code that walks over all values or all changes uses the methods of this module, which leave the values packed.

use std::{
    borrow::Borrow,
    sync::{Arc, OnceLock},
};

use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};

use super::PersistentMap;
use crate::internal::lz77;

/// The place of a value in a map. Clones share a packed value.
#[derive(Clone, Debug)]
pub struct Slot<V>(Form<V>);

#[derive(Clone, Debug)]
enum Form<V> {
    Plain(V),
    Packed(Arc<Packed<V>>),
}

#[derive(Debug)]
struct Packed<V> {
    /// Equal values have equal bytes.
    compressed: Box<[u8]>,
    /// The map's methods have no bounds by which they could parse a value.
    parse: fn(&[u8]) -> Option<V>,
    /// The value without its bulk, for the many readers that need only the rest.
    abridged: Option<V>,
    /// The value, once it has been lent.
    unpacked: OnceLock<V>,
}

impl<V> Packed<V> {
    #[expect(clippy::expect_used, reason = "`Slot::packed` has compressed these bytes")]
    fn json(&self) -> Vec<u8> {
        lz77::decompress(&[], &self.compressed).expect("a packed value cannot be decompressed")
    }

    #[expect(clippy::expect_used, reason = "`Slot::packed` has parsed the same bytes")]
    fn unpack(&self) -> V {
        (self.parse)(&self.json()).expect("a packed value cannot be parsed")
    }
}

impl<V> Slot<V> {
    /// Keeps a value as it is.
    pub fn plain(value: V) -> Self {
        Self(Form::Plain(value))
    }

    /// Lends the value. A packed value stays unpacked from then on.
    pub fn get(&self) -> &V {
        match &self.0 {
            Form::Plain(value) => value,
            Form::Packed(packed) => packed.unpacked.get_or_init(|| packed.unpack()),
        }
    }

    /// Looks at the value. A packed value is unpacked only for this call.
    pub fn read<R>(&self, look: impl FnOnce(&V) -> R) -> R {
        match &self.0 {
            Form::Packed(packed) if packed.unpacked.get().is_none() => look(&packed.unpack()),
            _ => look(self.get()),
        }
    }

    /// Returns a copy of the value, and leaves it packed.
    pub fn to_value(&self) -> V
    where
        V: Clone,
    {
        self.read(V::clone)
    }

    /// Returns the value unless it was stored packed.
    pub fn as_plain(&self) -> Option<&V> {
        match &self.0 {
            Form::Plain(value) => Some(value),
            Form::Packed(_) => None,
        }
    }

    /// Returns a plain value, or the abridged copy that was stored beside a packed one.
    pub fn abridged(&self) -> Option<&V> {
        match &self.0 {
            Form::Plain(value) => Some(value),
            Form::Packed(packed) => packed.abridged.as_ref(),
        }
    }

    /// Returns the JSON if the value was stored packed. Each call decompresses it.
    pub fn json(&self) -> Option<Bytes> {
        match &self.0 {
            Form::Plain(_) => None,
            Form::Packed(packed) => Some(packed.json().into()),
        }
    }

    /// Returns true if the value takes no memory but its compressed JSON and its abridged copy.
    pub fn is_only_json(&self) -> bool {
        matches!(&self.0, Form::Packed(packed) if packed.unpacked.get().is_none())
    }

    /// Compares two values. A packed value is the same as itself without being unpacked.
    pub(super) fn is_same_as(&self, other: &Self, is_same: impl Fn(&V, &V) -> bool) -> bool {
        match (&self.0, &other.0) {
            (Form::Packed(one), Form::Packed(other)) if Arc::ptr_eq(one, other) => true,
            _ => self.read(|one| other.read(|other| is_same(one, other))),
        }
    }

    pub(super) fn into_value(self) -> V {
        match self.0 {
            Form::Plain(value) => value,
            Form::Packed(packed) => packed.unpack(),
        }
    }
}

impl<T: Serialize + DeserializeOwned + PartialEq> Slot<Arc<T>> {
    /// Packs a value. It stays plain if its JSON would not give the same value again.
    fn packed(value: T, abridged: Option<T>) -> Self {
        let is_exact = |json: &Vec<u8>| serde_json::from_slice::<T>(json).is_ok_and(|parsed| parsed == value);
        let Some(json) = serde_json::to_vec(&value).ok().filter(is_exact) else { return Self::plain(Arc::new(value)) };
        Self(Form::Packed(Arc::new(Packed {
            // A copy has no spare capacity.
            compressed: lz77::compress(&[], &json).as_slice().into(),
            parse: |json| serde_json::from_slice(json).ok().map(Arc::new),
            abridged: abridged.map(Arc::new),
            unpacked: OnceLock::new(),
        })))
    }
}

impl<T: PartialEq> Slot<Arc<T>> {
    /// Compares two values, and packed ones by their JSON.
    pub(super) fn is_equal_to(&self, other: &Self) -> bool {
        match (&self.0, &other.0) {
            (Form::Packed(one), Form::Packed(other)) => one.compressed == other.compressed,
            _ => self.is_same_as(other, |one, other| Arc::ptr_eq(one, other) || one == other),
        }
    }
}

#[doc(hidden)]
impl<K, V> PersistentMap<K, V> {
    /// Returns the slot of a key.
    pub fn slot<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&Slot<V>>
    where
        K: Borrow<Q>,
    {
        let (chunk, index) = self.search(key);
        self.chunks.get(chunk)?.get(index.ok()?).map(|(_, slot)| slot)
    }

    /// Returns all slots in the order of their keys.
    pub fn slots(&self) -> impl Iterator<Item = (&K, &Slot<V>)> + Clone {
        self.slots_at(0, 0)
    }

    /// Returns the slots from a key on.
    pub fn slots_from<'a, Q: Ord + ?Sized>(
        &'a self,
        first: &Q,
    ) -> impl Iterator<Item = (&'a K, &'a Slot<V>)> + use<'a, K, V, Q>
    where
        K: Borrow<Q>,
    {
        let (chunk, Ok(index) | Err(index)) = self.search(first);
        self.slots_at(chunk, index)
    }

    /// Returns the slots whose keys begin with a text.
    pub fn slots_with_prefix<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a K, &'a Slot<V>)>
    where
        K: Borrow<str>,
    {
        self.slots_from(prefix).take_while(move |(key, _)| K::borrow(key).starts_with(prefix))
    }

    fn slots_at(&self, chunk: usize, index: usize) -> impl Iterator<Item = (&K, &Slot<V>)> + Clone {
        self.chunks.iter().skip(chunk).flat_map(|chunk| chunk.iter()).skip(index).map(|(key, slot)| (key, slot))
    }
}

#[doc(hidden)]
impl<K: Ord + Clone, T: Serialize + DeserializeOwned + PartialEq> PersistentMap<K, Arc<T>> {
    /// Sets the value of a key, and packs it. An equal value keeps its slot, so that it does not count as changed.
    pub fn set_packed(&mut self, key: K, value: T) {
        self.set_abridged(key, value, None);
    }

    /// Does the same, and keeps a copy for [`Slot::abridged`]. Equal values must have equal copies.
    pub fn set_abridged(&mut self, key: K, value: T, abridged: Option<T>) {
        let slot = Slot::packed(value, abridged);
        if !self.slot(&key).is_some_and(|known| known.is_equal_to(&slot)) {
            self.insert_slot(key, slot);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    use super::*;

    fn packed(entries: &[(u8, &str)]) -> PersistentMap<u8, Arc<String>> {
        let mut map = PersistentMap::default();
        entries.iter().for_each(|(key, value)| map.set_packed(*key, (*value).to_owned()));
        map
    }

    fn unpacked_keys(map: &PersistentMap<u8, Arc<String>>) -> Vec<u8> {
        map.slots().filter(|(_, slot)| !slot.is_only_json()).map(|(key, _)| *key).collect()
    }

    #[test]
    fn only_a_value_that_is_lent_stays_unpacked() {
        let mut map = packed(&[(1, "a"), (2, "b"), (3, "c"), (4, "d")]);
        assert!(map.contains_key(&1) && map.keys().eq(&[1, 2, 3, 4]));
        assert_eq!(*map.slot(&1).unwrap().to_value(), "a");
        assert_eq!(map, packed(&[(1, "a"), (2, "b"), (3, "c"), (4, "d")]));
        assert_eq!(*map[&2], "b");
        assert_eq!(*map.remove(&4).unwrap(), "d");
        assert_eq!(unpacked_keys(&map), [2]);
    }

    #[test]
    fn a_comparison_finds_the_changed_values_and_unpacks_none() {
        let old = packed(&[(1, "a"), (2, "b"), (3, "c")]);
        let mut new = old.clone();
        new.set_packed(1, "a".into());
        new.set_packed(2, "other".into());
        new.remove(&3);
        let changes = new.changed_slots(&old).map(|(key, slot)| (*key, slot.map(Slot::to_value)));
        assert_eq!(Vec::from_iter(changes), [(2, Some(Arc::new("other".to_owned()))), (3, None)]);
        assert!(unpacked_keys(&old).is_empty() && unpacked_keys(&new).is_empty());
    }

    #[test]
    fn an_abridged_copy_is_read_without_unpacking() {
        let mut map = packed(&[(1, "a")]);
        map.set_abridged(2, "a long text".into(), Some("a long".into()));
        map.set(3, Some("plain".into()));
        let abridged = map.slots().map(|(_, slot)| slot.abridged().map(|text| text.as_str()));
        assert_eq!(Vec::from_iter(abridged), [None, Some("a long"), Some("plain")]);
        assert_eq!(unpacked_keys(&map), [3]);
        assert_eq!(*map[&2], "a long text");
    }

    #[test]
    fn set_makes_an_equal_value_plain_without_changing_it() {
        let old = packed(&[(1, "a")]);
        let mut new = old.clone();
        new.set(1, Some("a".into()));
        assert!(new.slot(&1).unwrap().as_plain().is_some());
        assert_eq!(new.changes_since(&old, Arc::ptr_eq).count(), 0);
    }

    #[test]
    fn a_packed_value_takes_less_than_its_json_and_gives_that_json_back() {
        let value = vec!["spiffe://west.mesh.test/ns/shop/sa/cart".to_owned(); 100];
        let json = serde_json::to_vec(&value).unwrap();
        let slot = Slot::packed(value, None);
        assert_eq!(slot.json().unwrap(), json);
        assert!(matches!(&slot.0, Form::Packed(packed) if packed.compressed.len() < json.len() / 4));
    }

    #[test]
    fn a_value_that_json_cannot_hold_stays_whole() {
        #[derive(Debug, PartialEq, Serialize, Deserialize)]
        struct Lossy {
            #[serde(skip)]
            secret: u8,
        }
        assert_eq!(Slot::packed(Lossy { secret: 7 }, None).get().secret, 7);
    }
}
