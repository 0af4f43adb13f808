//! A value for each route that was used recently. Paths are chosen by others, so the table has a fixed size.

/// Names a route.
pub(crate) type RouteKey = u32;

const MAX_ROUTES: usize = 256;
/// A new route replaces the route that was unused for longest among this many neighbours.
const CANDIDATES: usize = 8;

#[derive(Clone, Debug, Default)]
pub(super) struct RouteTable<T> {
    /// Sorted by key.
    entries: Vec<Entry<T>>,
    uses: u64,
}

#[derive(Clone, Debug)]
struct Entry<T> {
    key: RouteKey,
    last_use: u64,
    value: T,
}

impl<T: Default> RouteTable<T> {
    pub(super) fn get(&self, key: RouteKey) -> Option<&T> {
        self.entries.get(self.find(key).ok()?).map(|entry| &entry.value)
    }

    /// Returns the value of a route, which is added if it is new.
    pub(super) fn entry(&mut self, key: RouteKey) -> Option<&mut T> {
        let position = match self.find(key) {
            Ok(position) => position,
            Err(position) => self.insert(position, key)?,
        };
        self.uses += 1;
        let entry = self.entries.get_mut(position)?;
        entry.last_use = self.uses;
        Some(&mut entry.value)
    }

    fn find(&self, key: RouteKey) -> Result<usize, usize> {
        self.entries.binary_search_by_key(&key, |entry| entry.key)
    }

    /// Adds a route that belongs at this position. Returns where it is.
    fn insert(&mut self, position: usize, key: RouteKey) -> Option<usize> {
        let new = Entry { key, last_use: 0, value: T::default() };
        if self.entries.len() < MAX_ROUTES {
            self.entries.insert(position, new);
            return Some(position);
        }
        let first = position.saturating_sub(CANDIDATES / 2).min(MAX_ROUTES - CANDIDATES);
        let neighbours = self.entries.get_mut(first..first + CANDIDATES)?;
        *neighbours.iter_mut().min_by_key(|entry| entry.last_use)? = new;
        neighbours.sort_unstable_by_key(|entry| entry.key);
        self.find(key).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hash::mix;

    #[test]
    fn a_route_in_use_outlasts_any_number_of_others() {
        let mut table = RouteTable::<u32>::default();
        for number in 1..=20_000 {
            *table.entry(mix(number) as RouteKey).unwrap() += 1;
            if number % 20 == 0 {
                *table.entry(7).unwrap() += 1;
            }
        }
        assert_eq!(table.get(7), Some(&1000));
        assert_eq!(table.entries.len(), MAX_ROUTES);
        assert!(table.entries.is_sorted_by_key(|entry| entry.key));
    }
}
