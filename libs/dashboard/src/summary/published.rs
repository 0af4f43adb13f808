//! The summary of the local cluster as other clusters get it. Only changed bytes travel, so it leaves out the changes
//! whose number grows with the mesh. A small mesh gets everything.

use super::{Catalog, ClusterStatus, ClusterSummary, Config, Dependencies, Entry, Part, Peer};
use crate::api::ConfigObject;

/// With more unused services than this, other clusters get none of them.
const MAX_UNUSED: usize = 200;
/// If the other clusters would together keep more ServiceExports without a fault than this, they get none of them.
const MAX_EXPORT_COPIES: usize = 5000;
/// With up to this many links, each summary has their current figures.
const FEW_LINKS: usize = 8;
/// With more links, the figures are renewed after this time for each link.
const RENEWAL_MS_PER_LINK: u64 = 1000;
/// Receivers need the exact uptime only shortly after a start.
const STARTUP_MS: u64 = 25_000;
/// The shortest time between two renewals of the transfers.
const TRANSFERS_RENEWAL_MS: u64 = 30_000;

/// What other clusters get of the local summary.
#[derive(Debug, Default)]
pub struct PublishedSummary {
    summary: ClusterSummary,
    /// The catalog from which the shared one was made.
    source: Part<Catalog>,
    /// The uptime at which the transfers were last renewed.
    transfers_at_ms: u64,
}

impl PublishedSummary {
    /// Follows the local summary, and returns the summary to publish.
    pub fn update(&mut self, local: &ClusterSummary) -> &ClusterSummary {
        let last = &self.summary;
        // A simulation needs the routes of all calls that the rehearsal names.
        let has_other_calls =
            !last.rehearsal.is_same(&local.rehearsal) && last.rehearsal.dependencies != local.rehearsal.dependencies;
        // The parts that are not named here are published as they are.
        self.summary = ClusterSummary {
            status: last.status.clone(),
            catalog: last.catalog.clone(),
            config: last.config.clone(),
            transfers: last.transfers.clone(),
            ..local.clone()
        };
        if is_outdated(&self.summary.status, &local.status) {
            self.summary.status = local.status.clone();
        }
        if has_other_calls || !self.source.is_same(&local.catalog) {
            self.source = local.catalog.clone();
            self.summary.catalog = without_unused(&local.catalog, &local.rehearsal.dependencies);
        }
        self.update_config(&local.config, local.status.peers.len());
        self.update_transfers(local);
        &self.summary
    }

    fn update_transfers(&mut self, local: &ClusterSummary) {
        let links = local.status.peers.len();
        let shared = &self.summary.transfers;
        // The overhead grows all the time. In a large mesh that alone is no news, so a quiet cluster sends nothing.
        let is_news = links <= FEW_LINKS
            || shared.rows != local.transfers.rows
            || (!shared.rows.is_empty() && local.transfers.window_ms / 2 > shared.window_ms);
        let pause_ms = TRANSFERS_RENEWAL_MS.max(RENEWAL_MS_PER_LINK * links as u64);
        let are_first = shared.rows.is_empty() && !local.transfers.rows.is_empty();
        if are_first || (is_news && local.status.uptime_ms.abs_diff(self.transfers_at_ms) >= pause_ms) {
            let is_quiet = links > FEW_LINKS && local.transfers.rows.is_empty();
            self.summary.transfers = if is_quiet { Part::default() } else { local.transfers.clone() };
            self.transfers_at_ms = local.status.uptime_ms;
        }
    }

    fn update_config(&mut self, local: &Part<Config>, receivers: usize) {
        let is_plain = |object: &&ConfigObject| object.kind == "ServiceExport" && object.faults.is_empty();
        if local.objects.iter().filter(is_plain).count() * receivers <= MAX_EXPORT_COPIES {
            self.summary.config = local.clone();
        } else {
            let objects = local.objects.iter().filter(|object| !is_plain(object)).cloned().collect();
            self.summary.config.set(Config { objects, authors: local.authors.clone() });
        }
    }
}

fn is_outdated(shared: &ClusterStatus, local: &ClusterStatus) -> bool {
    let without_figures = |status: &ClusterStatus| {
        let mut status = ClusterStatus { uptime_ms: status.uptime_ms.min(STARTUP_MS), ..status.clone() };
        status.peers.values_mut().for_each(Peer::clear_figures);
        status
    };
    local.peers.len() <= FEW_LINKS
        || local.uptime_ms.abs_diff(shared.uptime_ms) >= RENEWAL_MS_PER_LINK * local.peers.len() as u64
        || without_figures(shared) != without_figures(local)
}

fn without_unused(catalog: &Part<Catalog>, dependencies: &Dependencies) -> Part<Catalog> {
    if catalog.entries.iter().filter(|entry| entry.is_unused).count() <= MAX_UNUSED {
        return catalog.clone();
    }
    let is_needed = |entry: &&Entry| !entry.is_unused || dependencies.mentions(&entry.service);
    let entries = catalog.entries.iter().filter(is_needed).cloned().collect();
    Part::new(Catalog { entries, clusters: catalog.clusters.clone(), omitted: catalog.omitted })
}
