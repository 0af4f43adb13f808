//! Explains a reason for a caller that has only its text.

use std::time::Duration;

use isthmus_mesh::name::ClusterName;

use crate::health::HealthTracker;

#[doc(hidden)]
impl HealthTracker {
    /// Returns the reason with the error of the path or of the federation member in parentheses, if the reason is
    /// the health of a cluster that lacks one of them.
    #[must_use]
    pub fn explain(&self, cluster: &ClusterName, reason: &str, now: Duration) -> String {
        let is_health = self.health_of(cluster).is_some_and(|(.., health)| reason.ends_with(health));
        if is_health { self.add_error(cluster, reason, now) } else { reason.to_owned() }
    }
}
