//! A last-writer-wins map of the statements of one cluster: for each key the highest version wins, in whatever order
//! statements arrive (docs/architecture/decisions.md, 12).
//!
//! A version is (epoch, number). A writer begins an epoch with the full list of its keys. Keys of older epochs that are
//! not in the list are deleted; the others keep their value until the new epoch writes them again. Deleted keys are
//! remembered with their version, so that an older statement that arrives late does not restore them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

#[doc(hidden)]
#[allow(deprecated)]
pub use crate::compat::statement::next_epoch;
use crate::statement::{Content, Version};

/// The result of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The value is now the current one.
    Applied,
    /// The map already has the same or a newer version.
    Stale,
}

/// What a statement does to its key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Write<T> {
    /// Sets the value.
    Value(T),
    /// Deletes the key.
    Delete,
    /// Begins an epoch that has only these keys.
    Epoch(Vec<String>),
}

/// The statements of one cluster, by key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LwwMap<T = Content> {
    entries: BTreeMap<Arc<str>, (Version, Option<T>)>,
    /// The version at which the current epoch began.
    epoch: Version,
    /// The keys that the current epoch began with, and that have no entry yet. Other keys would be in memory twice.
    keys: BTreeSet<String>,
    /// The highest version of any statement.
    highest: Version,
}

impl<T> Default for LwwMap<T> {
    fn default() -> Self {
        let (entries, epoch, keys, highest) = Default::default();
        Self { entries, epoch, keys, highest }
    }
}

impl<T> LwwMap<T> {
    /// Applies a statement. The caller has verified its signature.
    pub fn write(&mut self, key: &str, version: Version, write: Write<T>) -> Outcome {
        match write {
            Write::Epoch(keys) => self.begin_epoch(version, keys),
            Write::Value(value) => self.insert(key.into(), version, value),
            Write::Delete => self.set(key.into(), version, None),
        }
    }

    /// Writes a value under a key whose memory the map shares with the caller.
    pub fn insert(&mut self, key: Arc<str>, version: Version, value: T) -> Outcome {
        self.set(key, version, Some(value))
    }

    fn set(&mut self, key: Arc<str>, version: Version, value: Option<T>) -> Outcome {
        let known = self.entries.get(&key).map(|(known, _)| *known);
        // Written before the current epoch, which does not have the key any more.
        let is_outdated = version.epoch < self.epoch.epoch && known.is_none() && !self.keys.contains(&*key);
        if is_outdated || known.is_some_and(|known| known >= version) {
            return Outcome::Stale;
        }
        self.keys.remove(&*key);
        self.entries.insert(key, (version, value));
        // Statements mostly arrive in the order of their keys, which leaves each node of a tree half empty. A tree that is
        // built at once has full nodes.
        if known.is_none() && self.entries.len().is_power_of_two() {
            self.entries = std::mem::take(&mut self.entries).into_iter().collect();
        }
        self.highest = self.highest.max(version);
        Outcome::Applied
    }

    fn begin_epoch(&mut self, version: Version, keys: Vec<String>) -> Outcome {
        if version <= self.epoch {
            return Outcome::Stale;
        }
        let mut keys: BTreeSet<String> = keys.into_iter().collect();
        self.entries.retain(|key, (written, _)| written.epoch >= version.epoch || keys.contains(&**key));
        keys.retain(|key| !self.entries.contains_key(key.as_str()));
        self.epoch = version;
        self.keys = keys;
        self.highest = self.highest.max(version);
        Outcome::Applied
    }

    /// Replaces the value that a key has at exactly this version. A statement may arrive without its extension first,
    /// because an earlier release has relayed it.
    pub fn complete(&mut self, key: &str, version: Version, value: T) -> Outcome {
        match self.entries.get_mut(key) {
            Some((known, Some(incomplete))) if *known == version => {
                *incomplete = value;
                Outcome::Applied
            }
            _ => Outcome::Stale,
        }
    }

    /// Returns the value of a key.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<&T> {
        self.entries.get(key).and_then(|(_, value)| value.as_ref())
    }

    /// Returns the version of a key, also of a deleted one.
    #[must_use]
    pub fn version(&self, key: &str) -> Option<Version> {
        if key == "epoch" {
            return (self.epoch != Version::default()).then_some(self.epoch);
        }
        self.entries.get(key).map(|(version, _)| *version)
    }

    /// Returns all values in the order of their keys.
    pub fn iter(&self) -> impl Iterator<Item = (&str, Version, &T)> {
        self.entries.iter().filter_map(|(key, (version, value))| Some((&**key, *version, value.as_ref()?)))
    }

    /// Returns the highest version of any statement.
    #[must_use]
    pub fn highest_version(&self) -> Version {
        self.highest
    }

    /// Returns the number of keys that are kept, including deleted ones.
    #[must_use]
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns true if no key is kept.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }
}

impl LwwMap<Content> {
    /// Applies a statement by its content.
    pub fn apply(&mut self, version: Version, content: Content) -> Outcome {
        let key = content.key();
        match content {
            Content::Epoch { keys } => self.write(&key, version, Write::Epoch(keys)),
            Content::Deleted { .. } => self.write(&key, version, Write::Delete),
            content => self.write(&key, version, Write::Value(content)),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn version(epoch: u64, number: u64) -> Version {
        Version { epoch, number }
    }

    #[test]
    fn an_epoch_deletes_unlisted_keys_and_late_statements_of_older_epochs_are_ignored() {
        let mut map = LwwMap::default();
        assert_eq!(map.write("a", version(1, 1), Write::Value(1)), Outcome::Applied);
        assert_eq!(map.write("b", version(1, 2), Write::Value(2)), Outcome::Applied);
        assert_eq!(map.write("epoch", version(2, 1), Write::Epoch(vec!["a".into()])), Outcome::Applied);
        assert_eq!(map.get("a"), Some(&1));
        assert_eq!(map.get("b"), None);
        assert_eq!(map.write("b", version(1, 9), Write::Value(9)), Outcome::Stale);
        assert_eq!(map.write("a", version(2, 2), Write::Delete), Outcome::Applied);
        assert_eq!(map.write("a", version(2, 1), Write::Value(7)), Outcome::Stale);
        assert_eq!(map.highest_version(), version(2, 2));
    }

    proptest! {
        /// The result does not depend on the order in which statements arrive, nor on duplicates.
        #[test]
        fn the_order_of_arrival_does_not_matter(
            writes in proptest::collection::vec((0u64..3, 0u64..20, 0usize..4), 1..30),
            seed in any::<u64>(),
        ) {
            // One writer never uses a version twice, and an epoch's first statement begins it.
            let mut statements: Vec<(String, Version, Write<u64>)> = vec![];
            for (epoch, number, kind) in writes {
                let version = version(epoch + 1, number + 1);
                if statements.iter().any(|(_, known, _)| *known == version) { continue; }
                let key = ["a", "b", "c", "a"][kind].to_owned();
                let write = if kind == 3 { Write::Delete } else { Write::Value(number) };
                statements.push((key, version, write));
            }
            for epoch in 1..4 {
                statements.push(("epoch".into(), version(epoch, 0), Write::Epoch(vec!["a".into(), "c".into()])));
            }
            let apply = |order: &[usize]| {
                let mut map = LwwMap::default();
                for index in order {
                    let (key, version, write) = statements[*index].clone();
                    map.write(&key, version, write);
                }
                map.iter().map(|(key, version, value)| (key.to_owned(), version, *value)).collect::<Vec<_>>()
            };
            let in_order: Vec<usize> = (0..statements.len()).collect();
            let mut shuffled = in_order.clone();
            fastrand::Rng::with_seed(seed).shuffle(&mut shuffled);
            prop_assert_eq!(apply(&in_order), apply(&shuffled));
        }
    }
}
