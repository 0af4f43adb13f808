//! Reads the successive catalogs of one cluster. Few entries change from one to the next, and only those are decoded.

use std::{
    collections::HashMap,
    hash::{BuildHasher as _, RandomState},
};

use super::{
    catalog::{Catalog, Entry},
    encoded_catalog::EncodedCatalog,
    part::{InvalidSummary, Part, decompress},
};

/// Recognises the entries of the last catalog that it has read.
#[derive(Debug, Default)]
pub(crate) struct CatalogReader {
    /// Its key is random, so no sender can choose two entries with one hash.
    hasher: RandomState,
    hashes: Vec<u64>,
}

enum Next {
    /// The entry at this position of the last catalog.
    Kept(usize),
    New(Box<Entry>),
}

impl CatalogReader {
    /// Turns the last catalog into the next one. Returns the old entries that have changed or are gone. After an error
    /// nothing has changed.
    pub(super) fn read(&mut self, catalog: &mut Part<Catalog>, bytes: &[u8]) -> Result<Vec<Entry>, InvalidSummary> {
        let plain = if bytes.is_empty() { vec![] } else { decompress(bytes)? };
        let EncodedCatalog { clusters, entries: encoded, omitted } = EncodedCatalog::read(plain.into())?;
        // Whether an entry is valid also depends on the number of clusters.
        let hashes: Vec<u64> = encoded.iter().map(|entry| self.hasher.hash_one((clusters.len(), entry))).collect();
        let mut positions: HashMap<u64, usize> = self.hashes.iter().copied().zip(0..).collect();
        let mut next = Vec::with_capacity(encoded.len());
        for (entry, hash) in encoded.iter().zip(&hashes) {
            next.push(match positions.remove(hash) {
                Some(position) => Next::Kept(position),
                None => Next::New(Box::new(Entry::read(entry, clusters.len())?)),
            });
        }
        // The list keeps its allocation. A new one for each catalog would leave the allocator with half-empty large pages.
        let mut entries = std::mem::take(catalog).into_content().entries;
        let mut old: Vec<Option<Entry>> = entries.drain(..).map(Some).collect();
        entries.reserve_exact(next.len());
        entries.shrink_to(next.len());
        entries.extend(next.into_iter().filter_map(|next| match next {
            Next::Kept(position) => old.get_mut(position)?.take(),
            Next::New(entry) => Some(*entry),
        }));
        *catalog = Part::decoded(Catalog { clusters, entries, omitted }, bytes.to_vec());
        self.hashes = hashes;
        Ok(old.into_iter().flatten().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn catalog(names: &str) -> Part<Catalog> {
        let entry = |name: char| Entry { service: format!("shop/{name}"), reserves: vec![0], ..Entry::default() };
        Part::new(Catalog { clusters: vec!["east".into()], entries: names.chars().map(entry).collect(), omitted: 1 })
    }

    #[test]
    fn entries_that_stay_or_move_are_kept() {
        let mut reader = CatalogReader::default();
        let mut known = Part::default();
        for (next, replaced) in [("abc", ""), ("cda", "b"), ("aac", "d"), ("", "aac")] {
            assert_eq!(reader.read(&mut known, catalog(next).bytes()).unwrap(), catalog(replaced).entries);
            assert_eq!(*known, *catalog(next));
        }
    }

    #[test]
    fn a_catalog_that_drops_the_cluster_of_a_known_entry_is_rejected_and_changes_nothing() {
        let mut reader = CatalogReader::default();
        let mut known = Part::default();
        reader.read(&mut known, catalog("ab").bytes()).unwrap();
        let invalid = Part::new(Catalog { entries: catalog("ba").entries.clone(), ..Catalog::default() });
        assert!(reader.read(&mut known, invalid.bytes()).is_err());
        assert_eq!(reader.read(&mut known, catalog("b").bytes()).unwrap(), catalog("a").entries);
    }
}
