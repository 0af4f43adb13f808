//! Builds the snapshots of a process that has one workload.

use std::sync::Arc;

use isthmus_runtime::feed::{Upsert, internal::FurtherResources};

use super::{CatalogBuilder, Snapshot, View};
use crate::config::{Settings, labels::Labels};

/// Builds snapshots from the updates of the feed.
pub(crate) struct Builder {
    catalog: CatalogBuilder,
    view: View,
}

impl Builder {
    pub(crate) fn of(config: &Settings, labels: &Labels) -> Self {
        Self::with_view(View::of(config, labels))
    }

    fn with_view(view: View) -> Self {
        let mut catalog = CatalogBuilder::default();
        catalog.addressing = view.snapshot.context.addressing;
        catalog.namespace = Some(Arc::clone(&view.viewpoint.namespace));
        Self { catalog, view }
    }

    /// Applies an update of the feed and returns the new snapshot.
    pub(crate) fn apply(&mut self, upserts: Vec<Upsert>, removals: &[String], synced: bool) -> Snapshot {
        self.stage(upserts, removals, synced);
        let (catalog, changes) = self.catalog.publish();
        self.view.follow(&catalog, &changes)
    }

    /// Applies an update that a later snapshot will have.
    pub(crate) fn stage(&mut self, upserts: Vec<Upsert>, removals: &[String], synced: bool) {
        self.catalog.stage(upserts, removals, synced);
    }

    /// Replaces the resources of further kinds in the next snapshot.
    pub(crate) fn stage_further(&mut self, further: &FurtherResources) {
        self.catalog.stage_further(further);
    }

    /// Drops the states of services that no request has used for long. Call it once a minute.
    pub(crate) fn release_unused(&self) {
        self.view.release_unused();
    }
}

#[cfg(test)]
impl Builder {
    pub(crate) fn new(common: isthmus_runtime::config::Common, workers: usize) -> Self {
        Self::with_view(View::new(common, workers))
    }

    pub(crate) fn with_addressing(mut self, addressing: super::Addressing) -> Self {
        Arc::make_mut(&mut self.view.snapshot.context).addressing = addressing;
        Self::with_view(self.view)
    }

    pub(crate) fn without_service_listeners(mut self) -> Self {
        Arc::make_mut(&mut self.view.snapshot.context).has_service_listeners = false;
        self
    }

    pub(crate) fn in_namespace(mut self, namespace: &str) -> Self {
        self.view.set_namespace(namespace);
        Self::with_view(self.view)
    }
}

#[cfg(test)]
pub(super) mod tests;
