//! Lets all pods leave after the agent was [removed](crate::removal), as if control had taken them out of the mesh.

use std::time::Duration;

use isthmus_mesh::model::{NodePod, node_pod::Mode};

use super::Service;

/// The time that pods get to leave in order. It is below the least `ambient.drainSeconds`.
const DEADLINE: Duration = Duration::from_secs(24);

impl Service {
    pub(super) fn begin_release(&mut self) {
        let outside = |pod: &NodePod| {
            let ambient = pod.ambient()?;
            Some(NodePod { mode: Mode::Outside { has_gate: ambient.has_gate }, ..pod.clone() })
        };
        // Control of a revision without the agent lists no pods, so those that only have a sandbox count too.
        let pods = self.relevant().iter().filter_map(|uid| outside(self.known_as(uid)?)).collect();
        self.apply_feed(pods, &[]);
        self.removed_at = Some(self.now());
    }

    /// Closes the remaining connections once the pods have left. They would keep the agent and its namespace for a day.
    pub(super) fn finish_release(&mut self) {
        let Some(removed_at) = self.removed_at else { return };
        let is_leaving = self.sandboxes.values().any(|it| it.pod.live_instance().is_some() || it.pod.is_busy());
        if is_leaving && self.now() < removed_at + DEADLINE {
            return;
        }
        for tracked in std::mem::take(&mut self.sandboxes).into_values() {
            tracked.pod.instances().for_each(|id| self.remove_instance(id));
        }
    }
}
