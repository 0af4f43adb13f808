//! How control hands the summary of its own cluster to the dashboard.

use isthmus_mesh::name::ClusterName;

use super::Dashboard;
use crate::summary::{CatalogReader, ClusterSummary};

#[doc(hidden)]
impl Dashboard {
    /// Takes the summary of a cluster.
    pub fn insert_summary(&mut self, cluster: &ClusterName, summary: ClusterSummary, at_ms: u64) {
        let received = self.state.received.entry(cluster.clone()).or_default();
        let last = std::mem::replace(&mut received.summary, summary);
        received.note_arrival(at_ms, last.rehearsal.findings_digest);
        self.news.traffic |= !last.traffic.is_same(&received.summary.traffic);
        if !last.catalog.is_same(&received.summary.catalog) {
            received.reader = CatalogReader::default();
            self.follow_catalog(cluster, &last.catalog.entries, last.catalog.entries.len());
        }
    }
}
