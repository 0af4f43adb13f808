//! The hash map for lookups that every request makes.

use std::collections::HashMap;

/// A map with a faster hash than the standard one. Its seed is random too, so clients cannot choose keys that collide.
pub(crate) type SeededMap<K, V> = HashMap<K, V, foldhash::fast::RandomState>;
