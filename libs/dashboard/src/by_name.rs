//! Maps whose keys are names.

use std::collections::{BTreeMap, HashMap};

/// A map that is read for each flow or route, where SipHash would take a tenth of the time. The hash has a random seed, and
/// the limits of a summary bound the number of keys.
pub(crate) type SeededMap<K, V> = HashMap<K, V, foldhash::fast::RandomState>;

/// Changes a value, which is created if it is new. Only then is the key copied.
pub(crate) fn update<T: Default>(map: &mut BTreeMap<String, T>, key: &str, change: impl FnOnce(&mut T)) {
    match map.get_mut(key) {
        Some(value) => change(value),
        None => change(map.entry(key.to_owned()).or_default()),
    }
}
