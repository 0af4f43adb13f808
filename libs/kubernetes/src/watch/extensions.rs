//! Watches TrafficExtensions and WasmPlugins, and reports them as one kind.

use std::collections::BTreeMap;

use kube::Client;
use tokio::sync::mpsc;

use super::{crd, health::ApiServerHealth};
use crate::{Kind, cache::ObjectEvent, metadata::NamespacedName, object::WatchedObject, wasm_plugin};

const KIND: Kind = Kind::TrafficExtension;

/// Sends events until the receiver is dropped.
pub(super) async fn watch(
    client: Client,
    crd_name: &str,
    sender: &mpsc::Sender<ObjectEvent>,
    health: &ApiServerHealth,
) {
    let (extension_sender, mut extensions) = mpsc::channel(1);
    let (plugin_sender, mut plugins) = mpsc::channel(1);
    let merging = async {
        let mut merged = Merged::default();
        loop {
            let next = tokio::select! {
                Some(event) = extensions.recv() => merged.on_event("", event),
                Some(event) = plugins.recv() => merged.on_event(wasm_plugin::MARK, event),
                else => return,
            };
            if let Some(event) = next
                && sender.send(event).await.is_err()
            {
                return;
            }
        }
    };
    let resource = |version: &str| KIND.api_resource(version);
    tokio::select! {
        () = crd::watch(client.clone(), KIND, crd_name, resource, &extension_sender, health) => {}
        () = crd::watch(client, KIND, wasm_plugin::CRD, wasm_plugin::api_resource, &plugin_sender, health) => {}
        () = merging => {}
    }
}

/// The objects of each watch that has reported, by the mark of their keys. `None`: its CRD is not installed.
#[derive(Default)]
struct Merged(BTreeMap<&'static str, Option<BTreeMap<NamespacedName, WatchedObject>>>);

impl Merged {
    fn on_event(&mut self, mark: &'static str, event: ObjectEvent) -> Option<ObjectEvent> {
        let own = self.0.entry(mark).or_default();
        let merged = match event {
            ObjectEvent::NotInstalled(_) => {
                *own = None;
                self.list()
            }
            ObjectEvent::Listed(_, objects) => {
                *own =
                    Some(objects.into_iter().map(|one| marked(one, mark)).map(|one| (one.key.clone(), one)).collect());
                self.list()
            }
            ObjectEvent::Applied(_, object) => {
                let object = marked(*object, mark);
                own.get_or_insert_default().insert(object.key.clone(), object.clone());
                ObjectEvent::Applied(KIND, object.into())
            }
            ObjectEvent::Deleted(_, mut key) => {
                key.name.push_str(mark);
                own.get_or_insert_default().remove(&key);
                ObjectEvent::Deleted(KIND, key)
            }
        };
        // A list replaces all objects of its kind, so it waits for both watches.
        (self.0.len() == 2).then_some(merged)
    }

    fn list(&self) -> ObjectEvent {
        if self.0.values().all(Option::is_none) {
            return ObjectEvent::NotInstalled(KIND);
        }
        ObjectEvent::Listed(KIND, self.0.values().flatten().flat_map(BTreeMap::values).cloned().collect())
    }
}

fn marked(mut object: WatchedObject, mark: &str) -> WatchedObject {
    object.key.name.push_str(mark);
    if let Some(status) = &mut object.status {
        status.key.clone_from(&object.key);
    }
    object
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::Cache;

    fn listed(kind: &str) -> ObjectEvent {
        let metadata = json!({"name": "login", "namespace": "shop"});
        let object = json!({"apiVersion": "extensions.istio.io/v1alpha1", "kind": kind, "metadata": metadata});
        ObjectEvent::Listed(KIND, vec![WatchedObject::parse(KIND, serde_json::from_value(object).unwrap()).unwrap()])
    }

    #[test]
    fn a_plugin_and_an_extension_of_one_name_stay_apart_even_after_a_restart() {
        let mut merged = Merged::default();
        let mut cache = Cache::default();
        assert!(merged.on_event("", listed("TrafficExtension")).is_none());
        cache.apply(merged.on_event(wasm_plugin::MARK, listed("WasmPlugin")).unwrap());
        let status = cache.statuses().get("WasmPlugin/shop/login").unwrap();
        assert_eq!((status.name(), &*status.api_resource().plural), ("login", "wasmplugins"));

        let saved: BTreeMap<_, _> = cache.documents().map(|(name, text)| (name.to_owned(), text.to_owned())).collect();
        assert!(saved["WasmPlugin/shop/login"].contains(r#""kind": "WasmPlugin""#));
        let mut cache = Cache::from_saved(&saved, cache.to_saved());
        assert_eq!(cache.documents().count(), 2);
        cache.apply(merged.on_event(wasm_plugin::MARK, ObjectEvent::NotInstalled(KIND)).unwrap());
        assert_eq!(Vec::from_iter(cache.documents().map(|(name, _)| name)), ["TrafficExtension/shop/login"]);
    }
}
