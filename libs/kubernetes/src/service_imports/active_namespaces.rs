//! Follows the namespaces into which objects can be written, and says which of them are new.

use std::collections::BTreeMap;

use kube::{Resource, runtime::watcher::Event};

/// The namespaces that exist and are not being deleted.
#[derive(Default)]
pub(super) struct ActiveNamespaces {
    /// Their UIDs by name. `None` before the first list is complete.
    uids: Option<BTreeMap<String, String>>,
    /// The list that is arriving.
    listed: BTreeMap<String, String>,
}

impl ActiveNamespaces {
    pub(super) fn are_known(&self) -> bool {
        self.uids.is_some()
    }

    /// Returns the UID of an active namespace.
    pub(super) fn uid(&self, name: &str) -> Option<&str> {
        self.uids.as_ref()?.get(name).map(String::as_str)
    }

    /// Applies an event of a watch. Returns the namespaces that were created since the first list, also in the place of a
    /// deleted one.
    pub(super) fn on_event(&mut self, event: Event<impl Resource>) -> Vec<String> {
        match event {
            Event::Init => self.listed.clear(),
            Event::InitApply(namespace) => self.listed.extend(active(&namespace)),
            Event::InitDone => {
                let listed = std::mem::take(&mut self.listed);
                let is_new =
                    |name: &&String| self.are_known() && self.uid(name) != listed.get(*name).map(String::as_str);
                let created = listed.keys().filter(is_new).cloned().collect();
                self.uids = Some(listed);
                return created;
            }
            Event::Apply(namespace) => match active(&namespace) {
                Some((name, uid)) if self.uid(&name) != Some(uid.as_str()) => {
                    self.uids.get_or_insert_default().insert(name.clone(), uid);
                    return vec![name];
                }
                Some(_) => {}
                None => self.remove(&namespace),
            },
            Event::Delete(namespace) => self.remove(&namespace),
        }
        vec![]
    }

    fn remove(&mut self, namespace: &impl Resource) {
        if let Some((uids, name)) = self.uids.as_mut().zip(namespace.meta().name.as_ref()) {
            uids.remove(name);
        }
    }
}

/// Returns the name and UID of a namespace, unless it is being deleted.
fn active(namespace: &impl Resource) -> Option<(String, String)> {
    let metadata = namespace.meta();
    metadata.name.clone().zip(metadata.uid.clone()).filter(|_| metadata.deletion_timestamp.is_none())
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::Namespace;
    use serde_json::json;

    use super::*;

    fn namespace(uid: &str, is_terminating: bool) -> Namespace {
        let deleted = is_terminating.then_some("2026-11-27T10:00:00Z");
        serde_json::from_value(json!({ "metadata": { "name": "shop", "uid": uid, "deletionTimestamp": deleted } }))
            .unwrap()
    }

    fn list(namespaces: &mut ActiveNamespaces, uid: &str) -> Vec<String> {
        let events = [Event::Init, Event::InitApply(namespace(uid, false)), Event::InitDone];
        events.into_iter().flat_map(|event| namespaces.on_event(event)).collect()
    }

    #[test]
    fn a_namespace_is_new_when_its_uid_changes() {
        let mut namespaces = ActiveNamespaces::default();
        assert!(list(&mut namespaces, "1").is_empty() && namespaces.are_known());
        assert!(namespaces.on_event(Event::Apply(namespace("1", false))).is_empty());
        assert_eq!(list(&mut namespaces, "2"), ["shop"], "it was replaced while the watch was down");
        assert!(namespaces.on_event(Event::Apply(namespace("2", true))).is_empty());
        assert_eq!(namespaces.uid("shop"), None);
        assert_eq!(namespaces.on_event(Event::Apply(namespace("3", false))), ["shop"]);
    }
}
