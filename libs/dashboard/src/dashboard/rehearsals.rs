//! What control needs of the summaries to rehearse failovers.

use isthmus_mesh::{name::ClusterName, readiness::Finding};

use super::Dashboard;
use crate::summary::Rehearsal;

impl Dashboard {
    /// Returns `None` for a cluster that does not report, or does not rehearse.
    pub fn rehearsal(&self, cluster: &ClusterName) -> Option<&Rehearsal> {
        self.state.rehearsal(cluster)
    }

    /// Returns true if a cluster's summary omits findings, and [`Dashboard::set_all_findings`] has not supplied them.
    pub fn lacks_findings(&self, cluster: &ClusterName) -> bool {
        let is_fetched = self.state.received.get(cluster).is_some_and(|received| received.all_findings.is_some());
        !is_fetched && self.rehearsal(cluster).is_some_and(|rehearsal| rehearsal.omitted > 0)
    }

    /// Takes the whole list of a cluster's findings. It holds until the cluster reports other findings.
    pub fn set_all_findings(&mut self, cluster: &ClusterName, findings: Vec<Finding>) {
        if let Some(received) = self.state.received.get_mut(cluster) {
            received.all_findings = Some(findings.into());
        }
    }
}
