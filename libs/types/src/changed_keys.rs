//! Compares two versions of a map. Values that are shared by pointer are compared by pointer first, so the cost is that
//! of going through the keys.

use std::{cmp::Ordering, collections::BTreeMap, sync::Arc};

/// Returns true if two values are the same allocation, or equal.
pub fn is_same<T: PartialEq + ?Sized>(one: &Arc<T>, other: &Arc<T>) -> bool {
    Arc::ptr_eq(one, other) || one == other
}

/// Returns, in order, the keys that only one of the maps has, and those whose values differ.
pub fn changed_keys<'a, K: Ord, V>(
    old: &'a BTreeMap<K, V>,
    new: &'a BTreeMap<K, V>,
    is_same: impl Fn(&V, &V) -> bool,
) -> Vec<&'a K> {
    let mut old = old.iter().peekable();
    let mut new = new.iter().peekable();
    let mut changed = vec![];
    loop {
        let order = match (old.peek(), new.peek()) {
            (None, None) => return changed,
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
            (Some((old, _)), Some((new, _))) => old.cmp(new),
        };
        let old = if order.is_le() { old.next() } else { None };
        let new = if order.is_ge() { new.next() } else { None };
        match (old, new) {
            (Some((_, old)), Some((_, new))) if is_same(old, new) => {}
            (old, new) => changed.extend(old.or(new).map(|(key, _)| key)),
        }
    }
}

/// Returns the positions at which two lists do not have the same allocation, with what each has there.
pub fn changed_positions<'a, T>(
    old: &'a [Arc<T>],
    new: &'a [Arc<T>],
) -> impl Iterator<Item = (usize, Option<&'a Arc<T>>, Option<&'a Arc<T>>)> {
    let all = (0..old.len().max(new.len())).map(|index| (index, old.get(index), new.get(index)));
    all.filter(|(_, old, new)| old.map(Arc::as_ptr) != new.map(Arc::as_ptr))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn added_removed_and_different_values_are_found() {
        let old = BTreeMap::from([(1, 'a'), (2, 'b'), (4, 'd')]);
        let new = BTreeMap::from([(2, 'b'), (3, 'c'), (4, 'e'), (5, 'f')]);
        assert_eq!(changed_keys(&old, &new, char::eq), [&1, &3, &4, &5]);
        assert_eq!(changed_keys(&new, &new, char::eq), [] as [&i32; 0]);
        assert_eq!(changed_keys(&BTreeMap::new(), &old, char::eq).len(), 3);
    }
}
