//! The current namespaces: their labels, for admission reviews, and the list of active ones, for tasks that write into
//! each.

use std::collections::BTreeMap;

use futures_util::StreamExt;
use isthmus_runtime::drain::Drain;
use k8s_openapi::api::core::v1::Namespace;
use kube::{
    Api, Client, ResourceExt,
    core::PartialObjectMeta,
    runtime::{
        WatchStreamExt,
        reflector::{self, ObjectRef, Store},
        watcher,
    },
};
use tokio::{sync::watch, task::JoinSet};

use crate::client::WATCH_TIMEOUT;

type Meta = PartialObjectMeta<Namespace>;

/// All namespaces. Cheap to clone.
#[derive(Clone)]
pub struct Namespaces {
    store: Store<Meta>,
    changed: watch::Receiver<()>,
}

impl Namespaces {
    /// Starts to watch them, until the drain.
    #[must_use]
    pub fn watch(client: &Client, tasks: &mut JoinSet<()>, drain: &Drain) -> Self {
        let (store, writer) = reflector::store();
        let (change, changed) = watch::channel(());
        let settings = watcher::Config::default().timeout(u32::try_from(WATCH_TIMEOUT.as_secs()).unwrap_or(u32::MAX));
        let watching = watcher(Api::<Meta>::all(client.clone()), settings);
        let mut events = Box::pin(watching.default_backoff().reflect(writer));
        let drain = drain.clone();
        tasks.spawn(async move {
            while let Some(Some(event)) = drain.unless_draining(events.next()).await {
                if event.is_ok() {
                    change.send_replace(());
                }
            }
        });
        Self { store, changed }
    }

    /// The labels of a namespace; `None` if it does not exist, or before the first list is complete.
    #[must_use]
    pub fn labels(&self, name: &str) -> Option<BTreeMap<String, String>> {
        let found = self.store.get(&ObjectRef::new(name))?;
        Some(found.metadata.labels.clone().unwrap_or_default())
    }

    /// Returns true if a namespace is being deleted.
    pub(crate) fn is_terminating(&self, name: &str) -> bool {
        self.store.get(&ObjectRef::new(name)).is_some_and(|found| found.metadata.deletion_timestamp.is_some())
    }

    /// Names of the namespaces that are not terminating; empty before the first list is complete.
    #[must_use]
    pub fn active(&self) -> Vec<String> {
        let all = self.store.state();
        all.iter()
            .filter(|object| object.metadata.deletion_timestamp.is_none())
            .map(|object| object.name_any())
            .collect()
    }

    /// Changes with every update of a namespace; closed when the watch ends.
    #[must_use]
    pub fn changed(&self) -> watch::Receiver<()> {
        self.changed.clone()
    }
}

#[cfg(test)]
mod tests {
    use kube::runtime::watcher::Event;
    use serde_json::json;

    use super::*;

    fn namespace(name: &str, ends: bool) -> Meta {
        let ended = ends.then_some("2026-11-27T10:00:00Z");
        let metadata = json!({ "name": name, "labels": { "of": name }, "deletionTimestamp": ended });
        serde_json::from_value(json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": metadata })).unwrap()
    }

    #[test]
    fn terminating_namespaces_are_known_but_not_active() {
        let (store, mut writer) = reflector::store();
        let namespaces = Namespaces { store, changed: watch::channel(()).1 };
        assert_eq!((namespaces.active(), namespaces.labels("shop")), (vec![], None));
        for object in [namespace("shop", false), namespace("old", true)] {
            writer.apply_watcher_event(&Event::Apply(object));
        }
        assert_eq!(namespaces.active(), ["shop"]);
        assert_eq!(["shop", "old", "other"].map(|name| namespaces.is_terminating(name)), [false, true, false]);
        assert_eq!(namespaces.labels("old").unwrap()["of"], "old");
        writer.apply_watcher_event(&Event::Delete(namespace("shop", false)));
        assert_eq!(namespaces.active(), Vec::<String>::new());
    }
}
