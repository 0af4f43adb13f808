//! Which drills belong to one command, such as those of a region.
//!
//! The command gives them a random number as their group. An operation cannot gain a field, so its origin publishes the
//! group in its annex. Every cluster keeps a group for as long as the drill, because the origin may lose its files.

use std::collections::BTreeMap;

use super::{Operations, TrackedOperation, operation_key};
use crate::remote_clusters::RemoteClusters;

/// A command starts all its drills within this time, in milliseconds.
const START_WINDOW_MS: u64 = 5_000;

impl Operations {
    /// Puts the local operation of this name into a group.
    pub(crate) fn set_group(&mut self, name: &str, group: u64) {
        let key = self.find_local(name).map(|operation| operation_key(&self.local_cluster, operation));
        self.saved.groups.extend(key.map(|key| (key, group)));
    }

    /// Returns the groups of the local drills, as the annex has them.
    pub(crate) fn local_groups(&self) -> BTreeMap<u64, u64> {
        let groups = self.local().filter_map(|operation| {
            let group = self.saved.groups.get(&operation_key(&self.local_cluster, operation))?;
            Some((operation.created_ms, *group))
        });
        groups.collect()
    }

    /// Notes the groups that other clusters publish for their drills.
    pub(super) fn learn_groups(&mut self, remote_clusters: &RemoteClusters) {
        for (key, tracked) in &self.tracked {
            let annex = remote_clusters.contents.get(&tracked.origin).and_then(|contents| contents.annex());
            if let Some(group) = annex.and_then(|annex| annex.drill_groups.get(&tracked.operation.created_ms)) {
                self.saved.groups.insert(key.clone(), *group);
            }
        }
    }

    /// Returns true if the drills with these keys belong to one command.
    pub(super) fn are_in_one_group(&self, first: &str, second: &str) -> bool {
        match (self.saved.groups.get(first), self.saved.groups.get(second)) {
            (None, None) => {
                let both = self.tracked.get(first).zip(self.tracked.get(second));
                both.is_some_and(|(first, second)| look_alike(first, second))
            }
            (first, second) => first == second,
        }
    }
}

/// The command and the control plane of release 0.5.0 name no group. There only what drills share shows their command.
fn look_alike(first: &TrackedOperation, second: &TrackedOperation) -> bool {
    first.origin == second.origin
        && first.operation.author == second.operation.author
        && first.operation.reason == second.operation.reason
        && first.operation.duration == second.operation.duration
        && first.operation.created_ms.abs_diff(second.operation.created_ms) <= START_WINDOW_MS
}
