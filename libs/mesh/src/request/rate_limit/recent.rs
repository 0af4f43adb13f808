//! A map that forgets the keys that were not used for longest.

use std::collections::HashMap;

/// A key is kept until at least this many others were used after it. At most twice as many are kept.
const GENERATION: usize = 50_000;

#[derive(Debug, Default)]
pub(super) struct Recent<T> {
    current: HashMap<u64, T>,
    previous: HashMap<u64, T>,
}

impl<T: Default> Recent<T> {
    /// Returns the value of a key, which is the default if the key is new or forgotten.
    pub(super) fn entry(&mut self, key: u64) -> &mut T {
        if self.current.len() > GENERATION {
            self.previous = std::mem::take(&mut self.current);
        }
        self.current.entry(key).or_insert_with(|| self.previous.remove(&key).unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_keys_displace_only_idle_ones() {
        let mut recent = Recent::<u32>::default();
        for key in 1..=120_000 {
            *recent.entry(if key % 40_000 == 0 { 0 } else { key }) += 1;
        }
        assert!(recent.current.len() + recent.previous.len() <= 2 * GENERATION);
        assert_eq!([0, 1].map(|key| *recent.entry(key)), [3, 0]);
    }
}
