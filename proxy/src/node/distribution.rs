//! Gives each workload its part of the node's one feed: a snapshot from the shared catalog, and the policies, filters and
//! telemetry settings that can concern it.

use std::{collections::BTreeMap, sync::Arc};

use isthmus_mesh::model::Resource;
use isthmus_runtime::feed::{Upsert, internal::FurtherResources};
use tokio::sync::mpsc;

use crate::{
    clock::now,
    snapshot::{Catalog, CatalogBuilder, Changes, Snapshot, View},
    tasks::control_client::{Follower, LocalReadiness},
    worker::Shared,
};

/// One version of the feed, as one workload sees it.
pub(super) struct Delivery {
    pub(super) upserts: Vec<Upsert>,
    pub(super) removals: Vec<String>,
    pub(super) snapshot: Snapshot,
    /// False if more of the same change follows. Half of a change of policies must not be put in force.
    pub(super) is_complete: bool,
}

struct Subscriber {
    shared: Arc<Shared>,
    view: View,
    readiness: LocalReadiness,
    deliveries: mpsc::UnboundedSender<Delivery>,
}

/// The feed and its subscribers.
pub(super) struct Distribution {
    builder: CatalogBuilder,
    /// The last version, with which a new subscriber begins.
    catalog: Catalog,
    is_complete: bool,
    /// The resources of that version that workloads keep for themselves, by key.
    selectable: BTreeMap<Arc<str>, Upsert>,
    /// Those that have changed since. `None`: it was removed.
    staged: BTreeMap<Arc<str>, Option<Upsert>>,
    /// By [`Shared::id`].
    subscribers: BTreeMap<u64, Subscriber>,
}

impl Distribution {
    pub(super) fn new() -> Self {
        let mut builder = CatalogBuilder::of_node();
        let (catalog, _) = builder.publish();
        Self {
            builder,
            catalog,
            is_complete: false,
            selectable: BTreeMap::new(),
            staged: BTreeMap::new(),
            subscribers: BTreeMap::new(),
        }
    }

    /// Sends a workload the last version, and then every later one.
    pub(super) fn subscribe(&mut self, shared: Arc<Shared>, deliveries: mpsc::UnboundedSender<Delivery>) {
        let mut view = View::of(&shared.config, &shared.labels);
        let snapshot = view.follow(&self.catalog, &Changes::default());
        let mut readiness = LocalReadiness::default();
        readiness.follow(&shared, snapshot.endpoints_of_services_at(shared.config.application).iter());
        let upserts = select(self.selectable.values(), &shared.config.namespace);
        let _ = deliveries.send(Delivery { upserts, removals: vec![], snapshot, is_complete: self.is_complete });
        self.subscribers.insert(shared.id, Subscriber { shared, view, readiness, deliveries });
    }

    /// Sends a workload the last version again, as it looks with the workload's current labels.
    pub(super) fn follow_labels(&mut self, workload: u64) {
        let Some(Subscriber { view, deliveries, .. }) = self.subscribers.get_mut(&workload) else { return };
        let snapshot = view.follow(&self.catalog, &Changes::default());
        let _ =
            deliveries.send(Delivery { upserts: vec![], removals: vec![], snapshot, is_complete: self.is_complete });
    }

    /// Call it when the workload has no task left.
    pub(super) fn unsubscribe(&mut self, workload: u64) {
        if let Some(subscriber) = self.subscribers.remove(&workload) {
            subscriber.view.leave();
        }
    }

    /// Applies an update that the next version will have.
    pub(super) fn stage(&mut self, upserts: Vec<Upsert>, removals: &[String], is_complete: bool) {
        for Subscriber { shared, readiness, .. } in self.subscribers.values_mut() {
            readiness.follow(shared, upserts.iter().map(|upsert| &upsert.resource));
        }
        for upsert in upserts.iter().filter(|upsert| is_selectable(&upsert.resource)) {
            self.staged.insert(Arc::clone(&upsert.key), Some(upsert.clone()));
        }
        for key in removals.iter().map(String::as_str) {
            if self.selectable.contains_key(key) || self.staged.contains_key(key) {
                self.staged.insert(key.into(), None);
            }
        }
        self.builder.stage(upserts, removals, is_complete);
    }

    /// Replaces the resources of further kinds in the next version.
    pub(super) fn stage_further(&mut self, further: &FurtherResources) {
        self.builder.stage_further(further);
    }

    /// Sends the next version to all subscribers.
    pub(super) fn publish(&mut self, is_complete: bool) {
        let (catalog, changes) = self.builder.publish();
        let staged = std::mem::take(&mut self.staged);
        let removed = staged.iter().filter(|(_, upsert)| upsert.is_none());
        let removals: Vec<_> = removed.map(|(key, _)| key.to_string()).collect();
        for Subscriber { shared, view, deliveries, .. } in self.subscribers.values_mut() {
            let upserts = select(staged.values().flatten(), &shared.config.namespace);
            let snapshot = view.follow(&catalog, &changes);
            let _ = deliveries.send(Delivery { upserts, removals: removals.clone(), snapshot, is_complete });
        }
        for (key, upsert) in staged {
            match upsert {
                Some(upsert) => self.selectable.insert(key, upsert),
                None => self.selectable.remove(&key),
            };
        }
        self.catalog = catalog;
        self.is_complete = is_complete;
    }

    /// Lets go of what no request has used for long. Call it once a minute.
    pub(super) fn release_unused(&self) {
        for Subscriber { shared, view, .. } in self.subscribers.values() {
            shared.replaced.expire(now());
            view.release_unused();
        }
    }
}

/// Credentials are not among these, because each pod gets its own on its own stream.
fn is_selectable(resource: &Resource) -> bool {
    matches!(
        resource,
        Resource::Security(_)
            | Resource::Filters(_)
            | Resource::Fences(_)
            | Resource::Telemetry(_)
            | Resource::IngressSettings(_)
            | Resource::IstioSettings(_)
    )
}

/// Returns the resources that can concern a workload of a namespace.
fn select<'a>(all: impl Iterator<Item = &'a Upsert>, namespace: &str) -> Vec<Upsert> {
    let is_own = |of: &Option<String>| of.as_deref().is_none_or(|of| of == namespace);
    let concerns = |upsert: &&Upsert| match &upsert.resource {
        Resource::Security(security) => security.concerns(namespace),
        Resource::Filters(filters) => is_own(&filters.namespace),
        Resource::Telemetry(telemetry) => is_own(&telemetry.namespace),
        _ => true,
    };
    all.filter(concerns).cloned().collect()
}

impl Delivery {
    /// Puts it in force.
    pub(super) async fn apply(self, follower: &Follower) {
        follower.stage(&self.upserts, &self.removals);
        if self.is_complete {
            follower.complete(self.snapshot).await;
        } else {
            follower.publish(self.snapshot);
        }
    }
}
