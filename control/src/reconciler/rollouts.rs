//! Gives [`crate::rollouts`] its inputs, and publishes its answers.

use isthmus_mesh::{model::ClusterHealth, name::ClusterName, statement::operation::validate_text};

use super::{Reconciler, unix_ms};
use crate::{
    api::{SkipRequest, Skipped},
    rollouts::Clusters,
};

impl Reconciler {
    /// Decides on the rollouts. Returns true if the exports have to be published again.
    pub(super) fn advance_rollouts(&mut self) -> bool {
        // Without the other clusters, a wave of `*` would be empty, and the times of their successes would be forgotten.
        if self.compiled.partial || self.compiled.resources.is_empty() {
            return false;
        }
        let clusters = Clusters { reachable: self.current_clusters().collect(), operators: self.effective_operators() };
        let has_changed = self.rollouts.advance(&self.compiled.rollouts, clusters, unix_ms());
        self.outputs.rollout_answers.send_replace(self.rollouts.answers().cloned());
        has_changed
    }

    /// Returns the other clusters from which a failure of a release would be heard.
    fn current_clusters(&self) -> impl Iterator<Item = ClusterName> {
        let is_watching = self.federation.is_watching;
        self.health.records().into_iter().filter_map(move |(cluster, record)| {
            // A cluster without a path still publishes through the federation.
            let publishes =
                matches!(record.health, ClusterHealth::Healthy | ClusterHealth::Recovering | ClusterHealth::PathDown);
            (publishes && is_watching).then_some(cluster)
        })
    }

    /// Lets the revisions that wait for a cluster go on, or takes that back.
    pub(super) fn skip_in_rollouts(&mut self, request: &SkipRequest) -> Result<Vec<Skipped>, String> {
        self.ensure_active()?;
        validate_text("the reason", &request.reason).map_err(|error| error.to_string())?;
        validate_text("the author", &request.author).map_err(|error| error.to_string())?;
        let remote_clusters = self.federation.remote_clusters.clone().unwrap_or_default();
        let local_cluster = &self.settings.cluster;
        let skipped =
            self.rollouts.skip(request, |cluster| remote_clusters.operators_of(cluster).contains(local_cluster));
        let SkipRequest { cluster, undo, author, reason, .. } = request;
        for Skipped { service, revision, .. } in &skipped {
            tracing::info!(%service, revision, %cluster, undo, author, reason, "an operator has changed whom a rollout waits for");
        }
        if self.advance_rollouts() {
            self.publish_contents();
        }
        self.persist();
        self.send_active_state();
        Ok(skipped)
    }
}
