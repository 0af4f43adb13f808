//! Encodes a catalog, and decodes and validates it entry by entry.

use isthmus_mesh::name::{ClusterName, ServiceName};
use prost::{Message, bytes::Bytes};

use super::{
    catalog::{Catalog, Entry, MAX_SERVICES, Place},
    part::{Content, InvalidSummary, require},
    status::MAX_CLUSTERS,
};

/// A [`Catalog`] whose entries are not decoded yet.
#[derive(Message)]
pub(super) struct EncodedCatalog {
    #[prost(string, repeated, tag = "1")]
    pub(super) clusters: Vec<String>,
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub(super) entries: Vec<Bytes>,
    #[prost(uint64, tag = "3")]
    pub(super) omitted: u64,
}

impl EncodedCatalog {
    pub(super) fn read(bytes: Bytes) -> Result<Self, InvalidSummary> {
        let catalog = Self::decode(bytes)?;
        let is_small = catalog.clusters.len() <= MAX_CLUSTERS && catalog.entries.len() <= MAX_SERVICES;
        require(is_small, "the size of the catalog")?;
        catalog.clusters.iter().try_for_each(|name| name.parse::<ClusterName>().map(drop))?;
        Ok(catalog)
    }
}

impl Entry {
    /// Decodes and validates an entry of a catalog that has this number of clusters.
    pub(super) fn read(bytes: &[u8], clusters: usize) -> Result<Self, InvalidSummary> {
        let mut entry = Self::decode(bytes)?;
        // The allocator ignores `shrink_to_fit` unless half of a block is unused. A copy has no spare capacity.
        entry.places = entry.places.as_slice().to_vec();
        let is_valid = |place: &Place| {
            (place.cluster as usize) < clusters
                && [place.traffic, place.withheld].iter().all(|part| (0.0..=1.0).contains(part))
                && place.limit.is_none_or(|limit| limit >= 0.0)
        };
        let are_known = entry.reserves.iter().all(|index| usize::from(*index) < clusters);
        require(entry.reserves.len() <= clusters && are_known, "a list of reserves")?;
        entry.service.parse::<ServiceName>()?;
        require(entry.places.len() <= clusters && entry.places.iter().all(is_valid), "a route")?;
        require((0.0..=1.0).contains(&entry.healthy_share) && entry.capacity() >= 0.0, "a service's number")?;
        let kinds = entry.objectives.iter().map(|target| target.threshold_ms.is_some());
        let are_percentages = entry.objectives.iter().all(|target| (0.0..100.0).contains(&target.percent));
        require(are_percentages && kinds.is_sorted_by(|a, b| a < b), "an objective")?;
        require(entry.versions.len() <= Entry::MAX_VERSIONS, "the number of versions")?;
        require(entry.ports.len() <= Entry::MAX_PORTS, "the number of ports")?;
        require(entry.also_served.len() <= Entry::MAX_ALSO_SERVED, "the number of services of a pod")?;
        Ok(entry)
    }
}

impl Content for Catalog {
    const MAX_SIZE: usize = 88 << 10;

    fn to_bytes(&self) -> Vec<u8> {
        self.encode_to_vec()
    }

    fn from_bytes(bytes: &[u8]) -> Result<Self, InvalidSummary> {
        let EncodedCatalog { clusters, entries, omitted } = EncodedCatalog::read(Bytes::copy_from_slice(bytes))?;
        let mut decoded = Vec::with_capacity(entries.len());
        for entry in &entries {
            decoded.push(Entry::read(entry, clusters.len())?);
        }
        Ok(Self { clusters, entries: decoded, omitted })
    }

    fn shrink(&mut self) {
        self.omitted += self.entries.drain(self.entries.len() / 2..).filter(|entry| entry.total > 0).count() as u64;
    }
}
