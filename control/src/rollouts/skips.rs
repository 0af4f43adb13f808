//! Lets the revisions that wait for a cluster go on without it, at the request of an operator.

use std::{collections::BTreeMap, sync::Arc};

use isthmus_mesh::{
    name::{ClusterName, ServiceName},
    rollout::Skip,
};

use super::Rollouts;
use crate::api::{SkipRequest, Skipped};

impl Rollouts {
    /// Skips a cluster for each revision that waits for it, in this cluster or in one that `is_operated`. Returns what was
    /// skipped, or with `undo` what no longer is.
    pub fn skip(&mut self, request: &SkipRequest, is_operated: impl Fn(&ClusterName) -> bool) -> Vec<Skipped> {
        let is_selected = |name: &&ServiceName| request.service.as_ref().is_none_or(|service| service == *name);
        let mut changed = vec![];
        for (name, tracker) in Arc::make_mut(&mut self.trackers).iter_mut().filter(|(name, _)| is_selected(name)) {
            let skipped = |revision, clusters| Skipped { service: name.clone(), revision, clusters };
            if request.undo {
                let undone = tracker.undo_skips(&request.cluster);
                changed.extend(undone.into_iter().map(|skip| skipped(skip.revision, vec![])));
                continue;
            }
            let Some(answer) = self.answers.get(name) else { continue };
            // A skip reaches other clusters in the export.
            let applies_to = |cluster| cluster == &self.cluster || answer.source.is_exported && is_operated(cluster);
            let mut waiting = BTreeMap::<_, Vec<_>>::new();
            for row in answer.report.clusters.iter().filter(|row| applies_to(&row.cluster)) {
                let waits = row.waits_for.iter().any(|wait| wait.cluster == request.cluster);
                if let Some(revision) = row.revision.as_ref().filter(|_| waits) {
                    waiting.entry(revision.clone()).or_default().push(row.cluster.clone());
                }
            }
            for (revision, clusters) in waiting {
                tracker.skip(Skip { cluster: request.cluster.clone(), revision: revision.clone() });
                changed.push(skipped(revision, clusters));
            }
        }
        if !changed.is_empty() {
            self.clusters = None;
            self.is_unsaved = true;
        }
        changed
    }
}
