//! Pure: what the ConfigMaps with the roots contain, and which of them have to be written.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use k8s_openapi::api::core::v1::ConfigMap;
use kube::{
    ResourceExt,
    runtime::watcher::{self, Event},
};
use tokio::time::Instant;

use crate::shared_secret::FIELD_MANAGER;

/// Key of the PEM text.
pub const ROOTS_KEY: &str = "roots.pem";
/// The labels of each ConfigMap.
pub(super) const LABELS: [(&str, &str); 2] =
    [("app.kubernetes.io/part-of", "isthmus"), ("app.kubernetes.io/managed-by", FIELD_MANAGER)];
/// Changes made by others are reverted within this time. They are not reverted at once, because the replicas learn of
/// new roots at different times and would overwrite each other until then.
pub(super) const RESYNC_INTERVAL: Duration = Duration::from_secs(60);

/// What is known of the ConfigMaps.
#[derive(Default)]
pub(super) struct Tracker {
    /// The ConfigMaps by namespace, as the watch has reported them.
    observed: BTreeMap<String, ConfigMap>,
    /// The part of a list that has arrived.
    listing: BTreeMap<String, ConfigMap>,
    is_ready: bool,
    /// The roots that the namespaces are compared with.
    roots: String,
    /// The namespaces that were compared or written in this interval.
    checked: BTreeSet<String>,
    /// When the interval ends.
    next_check: Option<Instant>,
}

impl Tracker {
    /// Takes note of an event of the watch. Returns true if something may have to be written now.
    pub(super) fn on_event(&mut self, event: watcher::Result<Event<ConfigMap>>) -> bool {
        let namespace = |map: &ConfigMap| map.namespace().unwrap_or_default();
        match event {
            Ok(Event::Init) => self.listing.clear(),
            Ok(Event::InitApply(map)) => drop(self.listing.insert(namespace(&map), map)),
            Ok(Event::InitDone) => {
                self.observed = std::mem::take(&mut self.listing);
                self.checked.retain(|name| self.observed.contains_key(name));
                self.is_ready = true;
                return true;
            }
            Ok(Event::Apply(map)) => drop(self.observed.insert(namespace(&map), map)),
            Ok(Event::Delete(map)) => {
                self.observed.remove(&namespace(&map));
                self.checked.remove(&namespace(&map));
                return true;
            }
            // Roles that were written for an earlier release may not allow the watch. Nothing is observed then, so every
            // namespace is written in each interval.
            Err(error) => {
                tracing::debug!(%error, "the ConfigMaps with the trust roots cannot be watched");
                self.is_ready = true;
            }
        }
        false
    }

    /// Returns true once the first list has arrived or failed.
    pub(super) fn is_ready(&self) -> bool {
        self.is_ready
    }

    /// Returns when all namespaces are due again.
    pub(super) fn next_check(&self) -> Option<Instant> {
        self.next_check
    }

    /// Returns the namespaces to compare now. Deleted namespaces are forgotten, since a new one with the same name is
    /// empty.
    pub(super) fn due_namespaces(&mut self, namespaces: Vec<String>, roots: &str, now: Instant) -> Vec<String> {
        if self.roots != roots || self.next_check.is_none_or(|at| at <= now) {
            roots.clone_into(&mut self.roots);
            self.checked.clear();
            self.next_check = Some(now + RESYNC_INTERVAL);
        }
        let namespaces = BTreeSet::from_iter(namespaces);
        self.checked.retain(|name| namespaces.contains(name));
        namespaces.difference(&self.checked).cloned().collect()
    }

    /// Returns true if the ConfigMap of a namespace has the roots, the labels and the owner.
    pub(super) fn is_current(&self, namespace: &str, owner_uid: Option<&str>) -> bool {
        let Some(map) = self.observed.get(namespace) else { return false };
        let has_label = |(key, value): &(&str, &str)| map.labels().get(*key).is_some_and(|found| found == value);
        map.data.as_ref().and_then(|data| data.get(ROOTS_KEY)) == Some(&self.roots)
            && LABELS.iter().all(has_label)
            && owner_uid.is_none_or(|uid| map.owner_references().iter().any(|owner| owner.uid == uid))
    }

    /// Takes note that a namespace has the right ConfigMap.
    pub(super) fn mark_checked(&mut self, namespace: String) {
        self.checked.insert(namespace);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const NONE: [&str; 0] = [];

    fn config_map(namespace: &str, roots: &str) -> ConfigMap {
        let owner = json!({ "apiVersion": "v1", "kind": "ClusterRole", "name": "control", "uid": "1" });
        let metadata =
            json!({ "namespace": namespace, "labels": Value::from_iter(LABELS), "ownerReferences": [owner] });
        serde_json::from_value(json!({ "metadata": metadata, "data": { ROOTS_KEY: roots } })).unwrap()
    }

    /// Returns a tracker that has listed the roots `old` in the namespaces `a` and `b`.
    fn listed() -> Tracker {
        let mut tracker = Tracker::default();
        for event in [Event::Init, Event::InitApply(config_map("a", "old")), Event::InitApply(config_map("b", "old"))] {
            assert!(!tracker.on_event(Ok(event)) && !tracker.is_ready());
        }
        assert!(tracker.on_event(Ok(Event::InitDone)));
        tracker
    }

    /// Returns the namespaces that a run writes to.
    fn writes(tracker: &mut Tracker, namespaces: &[&str], roots: &str, now: Instant) -> Vec<String> {
        let mut due = tracker.due_namespaces(namespaces.iter().map(ToString::to_string).collect(), roots, now);
        due.iter().for_each(|name| tracker.mark_checked(name.clone()));
        due.retain(|name| !tracker.is_current(name, Some("1")));
        due
    }

    #[test]
    fn only_config_maps_that_differ_are_written() {
        let now = Instant::now();
        let mut tracker = listed();
        assert_eq!(writes(&mut tracker, &["a", "b"], "old", now), NONE);
        assert_eq!(writes(&mut tracker, &["a", "b"], "old", now + RESYNC_INTERVAL), NONE);
        assert_eq!(writes(&mut tracker, &["a", "b", "c"], "old", now + RESYNC_INTERVAL), ["c"]);
        assert!(!tracker.is_current("a", Some("2")), "the mesh was installed again");
        tracker.on_event(Ok(Event::Apply(config_map("a", "new"))));
        assert_eq!(writes(&mut tracker, &["a", "b"], "new", now + RESYNC_INTERVAL), ["b"]);
    }

    #[test]
    fn a_deleted_config_map_returns_at_once_and_a_changed_one_within_the_interval() {
        let now = Instant::now();
        let mut tracker = listed();
        writes(&mut tracker, &["a", "b"], "old", now);
        assert!(!tracker.on_event(Ok(Event::Apply(config_map("a", "other")))));
        assert!(tracker.on_event(Ok(Event::Delete(config_map("b", "old")))));
        assert_eq!(writes(&mut tracker, &["a", "b"], "old", now), ["b"]);
        assert_eq!(tracker.next_check(), Some(now + RESYNC_INTERVAL));
        assert_eq!(writes(&mut tracker, &["a"], "old", now + RESYNC_INTERVAL), ["a"]);
    }

    #[test]
    fn without_the_watch_every_namespace_is_written_once_in_each_interval() {
        let now = Instant::now();
        let mut tracker = Tracker::default();
        tracker.on_event(Err(watcher::Error::NoResourceVersion));
        assert!(tracker.is_ready());
        assert_eq!(writes(&mut tracker, &["a", "b"], "old", now), ["a", "b"]);
        assert_eq!(writes(&mut tracker, &["a"], "old", now), NONE);
        assert_eq!(writes(&mut tracker, &["a", "b"], "old", now), ["b"], "it was deleted in between");
        assert_eq!(writes(&mut tracker, &["a"], "old", now + RESYNC_INTERVAL), ["a"]);
    }
}
