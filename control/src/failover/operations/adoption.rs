//! Merges the operations that the federation holds under this cluster's name with those that this replica knows.
//!
//! Either side may be the older one: control may have lost its files, and the federation may have been restored from a
//! backup. So the later start wins for each name, an end wins over its start, and what one side lacks is kept unless a
//! [`Watermark`] says that it has ended.

use std::time::Duration;

use isthmus_mesh::name::ClusterName;
use isthmus_mesh::statement::{
    Content,
    operation::{Action, Operation},
    operation_ends::{Cancellation, OperationEnds, Watermark},
};

use super::{Operations, SavedState, cancellation_key, local::LocalOperation, operation_key};

impl Operations {
    /// Adopts the operations and the ends in statements of this cluster. `unix_ms` is the current time.
    pub fn adopt(&mut self, published: &[Content], unix_ms: u64) {
        // What was started here a moment ago is the latest, even if an earlier replica had a clock that ran ahead.
        let just_started: Vec<_> = self.just_started.iter().filter_map(|name| self.find_local(name)).cloned().collect();
        for ends in published.iter().filter_map(Content::operation_ends) {
            self.merge_ends(&ends.watermark, ends.cancellations.iter());
        }
        for operation in published.iter().flat_map(Content::operations) {
            if self.merge_operation(operation) && operation.ended.is_none() {
                // The published elapsed time may be hours old, and the start was read from this cluster's own clock.
                let key = operation_key(&self.local_cluster, operation);
                self.saved.first_seen.entry(key).or_insert(operation.created_ms.min(unix_ms));
            }
        }
        for operation in just_started {
            if self.find_local(&operation.name).is_none_or(|merged| merged.created_ms != operation.created_ms) {
                self.add(operation);
            }
        }
    }

    /// Continues the operations of lost clusters as local ones, for the rest of their time. Drills end, and so do
    /// operations on a lost cluster, which would otherwise hit its replacement.
    pub fn inherit(&mut self, lost: &[ClusterName], now: Duration) {
        let orphans = self.list(now).filter(|active| active.applies_here && lost.contains(active.origin));
        let orphans = orphans.map(|active| Operation {
            elapsed: Duration::from_secs(active.elapsed.as_secs()),
            ..active.operation.clone()
        });
        for operation in orphans.collect::<Vec<_>>() {
            let is_moot = matches!(operation.action, Action::Drill { .. }) || lost.contains(operation.action.cluster());
            // A control with files from before the takeover finds that it has inherited and ended the operation already.
            let is_earlier = |own: &Operation| own.ended.is_some() && own.created_ms < operation.created_ms;
            if !is_moot && self.find_local(&operation.name).is_none_or(is_earlier) {
                self.add(operation);
            }
        }
    }

    /// Adds what this replica had started or adopted before it received the state of another one.
    pub fn merge_local(&mut self, newer: SavedState) {
        let newer = newer.with_zone_drains_in_local();
        self.merge_ends(&newer.watermark, newer.cancellations.values());
        for local in newer.local.values() {
            self.merge_operation(&local.operation);
        }
        for (key, unix_ms) in newer.first_seen {
            self.saved.first_seen.entry(key).or_insert(unix_ms);
        }
    }

    /// Returns the ends that this cluster publishes beside its operations.
    #[must_use]
    pub fn ends(&self) -> OperationEnds {
        let cancellations = self.saved.cancellations.values().cloned().collect();
        OperationEnds { cancellations, watermark: self.saved.watermark.clone() }
    }

    fn merge_ends<'a>(&mut self, watermark: &Watermark, cancellations: impl Iterator<Item = &'a Cancellation>) {
        self.saved.watermark.merge(watermark);
        self.saved.local.retain(|_, local| !watermark.covers(local.operation.created_ms));
        for cancellation in cancellations {
            if !self.saved.cancellations.contains_key(&cancellation_key(cancellation)) {
                self.add_cancellation(cancellation.clone());
            }
        }
    }

    /// Returns true if the operation is newer than what was known under its name.
    fn merge_operation(&mut self, operation: &Operation) -> bool {
        let progress = |operation: &Operation| (operation.created_ms, operation.ended.is_some(), operation.elapsed);
        let is_newer = !self.saved.watermark.covers(operation.created_ms)
            && self.find_local(&operation.name).is_none_or(|known| progress(known) < progress(operation));
        if is_newer {
            self.ended_since.remove(&operation.name);
            let local = LocalOperation { operation: operation.clone(), committed: false };
            self.saved.local.insert(operation.name.clone(), local);
        }
        is_newer
    }
}
