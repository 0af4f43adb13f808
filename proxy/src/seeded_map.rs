//! The hash map for lookups that every request makes.

use std::collections::HashMap;

/// A map with a faster hash than the standard one. Its random seed defeats collisions that were computed in advance, but
/// the hash is not cryptographic, so a client that can observe the map might still find some.
pub(crate) type SeededMap<K, V> = HashMap<K, V, foldhash::fast::RandomState>;
