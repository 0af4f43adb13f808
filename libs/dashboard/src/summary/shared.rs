//! The summary of the local cluster as other clusters get it. Only changed bytes travel, so it leaves out the changes
//! whose number grows with the mesh. A small mesh gets everything.

use super::{Annexes, Catalog, Config, Dependencies, Entry, Part, Peer, Rehearsal, Status, Summary};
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
pub struct SharedSummary {
    summary: Summary,
    /// The catalog from which the shared one was made.
    source: Part<Catalog>,
    /// The rehearsal with which it was made.
    rehearsal: Part<Rehearsal>,
    /// The uptime at which the transfers were last renewed.
    transfers_at_ms: u64,
}

impl SharedSummary {
    /// Follows the local summary, and returns the summary to publish.
    pub fn update(&mut self, local: &Summary) -> &Summary {
        self.update_with(local, &Annexes::default())
    }

    /// Does the same, and keeps the routes that a simulation needs to follow the calls in the annexes.
    pub fn update_with(&mut self, local: &Summary, annexes: &Annexes) -> &Summary {
        let last = std::mem::replace(&mut self.rehearsal, annexes.rehearsal.clone());
        let has_other_calls = !last.is_same(&self.rehearsal) && last.dependencies != self.rehearsal.dependencies;
        if is_outdated(&self.summary.status, &local.status) {
            self.summary.status = local.status.clone();
        }
        if has_other_calls || !self.source.is_same(&local.catalog) {
            self.source = local.catalog.clone();
            self.summary.catalog = without_unused(&local.catalog, &self.rehearsal.dependencies);
        }
        self.summary.traffic = local.traffic.clone();
        self.update_config(&local.config, local.status.peers.len());
        self.summary.trust = local.trust.clone();
        self.update_transfers(local);
        &self.summary
    }

    fn update_transfers(&mut self, local: &Summary) {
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

fn is_outdated(shared: &Status, local: &Status) -> bool {
    let without_figures = |status: &Status| {
        let mut status = Status { uptime_ms: status.uptime_ms.min(STARTUP_MS), ..status.clone() };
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
