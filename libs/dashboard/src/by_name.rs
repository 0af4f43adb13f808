//! Maps whose keys are names.

use std::collections::BTreeMap;

/// Changes a value, which is created if it is new. Only then is the key copied.
pub(crate) fn update<T: Default>(map: &mut BTreeMap<String, T>, key: &str, change: impl FnOnce(&mut T)) {
    match map.get_mut(key) {
        Some(value) => change(value),
        None => change(map.entry(key.to_owned()).or_default()),
    }
}
