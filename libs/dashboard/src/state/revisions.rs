//! Tells when a service has changed in a cluster, so that earlier requests no longer prove anything.

use std::cell::OnceCell;

use isthmus_mesh::hash::fnv1a;

use super::track_record::{Pods, Sites};
use crate::{
    by_name::SeededMap,
    summary::{ClusterSummary, Entry},
};

/// Returns a digest of the versions of a service's pods, and of the configuration that applies to them. `None`: the
/// cluster does not tell its configuration, because it has just started or runs an older release.
pub(crate) fn revision(summary: &ClusterSummary, entry: &Entry) -> Option<u64> {
    let is_told = summary.rehearsal.revision.is_some() && !summary.rehearsal.configurations.is_empty();
    is_told.then(|| fnv1a(format!("{} {:?}", configuration(summary, &entry.service), entry.versions).into_bytes()))
}

/// Returns the digest of a cluster's configuration for a service; 0 if it tells none.
pub(crate) fn configuration(summary: &ClusterSummary, service: &str) -> u32 {
    summary.rehearsal.configurations.get(service).copied().unwrap_or_default()
}

/// The catalogs of the clusters that report. Each is indexed when a flow first needs it, so an idle mesh pays nothing.
pub(crate) struct Catalogs<'a>(SeededMap<&'a str, Indexed<'a>>);

struct Indexed<'a> {
    summary: &'a ClusterSummary,
    entries: OnceCell<SeededMap<&'a str, &'a Entry>>,
}

impl<'a> Catalogs<'a> {
    pub(crate) fn new(summaries: impl Iterator<Item = (&'a str, &'a ClusterSummary)>) -> Self {
        Self(summaries.map(|(cluster, summary)| (cluster, Indexed { summary, entries: OnceCell::new() })).collect())
    }

    fn entry(&self, service: &str, cluster: &str) -> Option<(&'a ClusterSummary, &'a Entry)> {
        let indexed = self.0.get(cluster)?;
        let summary = indexed.summary;
        let index = || summary.catalog.entries.iter().map(|entry| (entry.service.as_str(), entry)).collect();
        Some((summary, indexed.entries.get_or_init(index).get(service).copied()?))
    }
}

impl Sites for Catalogs<'_> {
    fn has_route(&self, service: &str, cluster: &str) -> bool {
        self.entry(service, cluster).is_some()
    }

    fn configuration(&self, service: &str, cluster: &str) -> u32 {
        self.0.get(cluster).map_or(0, |indexed| configuration(indexed.summary, service))
    }

    fn pods(&self, service: &str, cluster: &str) -> Option<Pods> {
        let (summary, entry) = self.entry(service, cluster)?;
        Some(Pods { revision: revision(summary, entry)?, ready: entry.healthy })
    }
}
