//! The ServiceImports and EndpointSlices of the mesh that exist, by import, and the imports whose objects have changed since
//! the writer has last compared them with its writes.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_mesh::name::ServiceName;
use kube::{Resource, core::ObjectMeta, runtime::watcher::Event};

use super::{mirror::Mirror, objects::Listed, slices::SERVICE_NAME_LABEL};

/// One object, and the import to which it belongs.
#[derive(Clone)]
struct Object {
    import: ServiceName,
    name: String,
    /// Its `resourceVersion`.
    version: String,
}

impl Object {
    /// Returns `None` for a name that no import can have. The mesh has not written such an object, whatever its labels say.
    fn parse(metadata: &ObjectMeta, import: Option<&String>) -> Option<Self> {
        Some(Self {
            import: ServiceName::new(metadata.namespace.as_ref()?, import?).ok()?,
            name: metadata.name.clone()?,
            version: metadata.resource_version.clone()?,
        })
    }
}

pub(super) struct Existing {
    imports: Mirror<Object>,
    slices: Mirror<Object>,
    by_import: BTreeMap<ServiceName, Listed>,
    touched: BTreeSet<ServiceName>,
}

impl Existing {
    pub(super) fn new() -> Self {
        Self { imports: Mirror::new(), slices: Mirror::new(), by_import: BTreeMap::new(), touched: BTreeSet::new() }
    }

    /// Returns true once both kinds have been listed.
    pub(super) fn are_known(&self) -> bool {
        self.imports.is_listed() && self.slices.is_listed()
    }

    pub(super) fn on_import_event<K: Resource>(&mut self, event: Event<K>) {
        let changes = self.imports.on_event(event, |import| Object::parse(import.meta(), import.meta().name.as_ref()));
        for object in changes.removed {
            self.edit(object.import, |listed| listed.import = None);
        }
        for object in changes.added {
            self.edit(object.import, |listed| listed.import = Some(object.version));
        }
    }

    pub(super) fn on_slice_event<K: Resource>(&mut self, event: Event<K>) {
        let parse = |slice: &K| Object::parse(slice.meta(), slice.meta().labels.as_ref()?.get(SERVICE_NAME_LABEL));
        let changes = self.slices.on_event(event, parse);
        for object in changes.removed {
            self.edit(object.import, |listed| drop(listed.slices.remove(&object.name)));
        }
        for object in changes.added {
            self.edit(object.import, |listed| drop(listed.slices.insert(object.name, object.version)));
        }
    }

    /// Has an import compared the next time, although no event may come for it.
    pub(super) fn touch(&mut self, import: ServiceName) {
        self.touched.insert(import);
    }

    /// Returns the imports that were touched since the last call, each with its objects.
    pub(super) fn take_touched(&mut self) -> Vec<(ServiceName, Listed)> {
        let with_objects = |import: ServiceName| {
            let listed = self.by_import.get(&import).cloned().unwrap_or_default();
            (import, listed)
        };
        std::mem::take(&mut self.touched).into_iter().map(with_objects).collect()
    }

    fn edit(&mut self, import: ServiceName, change: impl FnOnce(&mut Listed)) {
        let listed = self.by_import.entry(import.clone()).or_default();
        change(listed);
        if listed.import.is_none() && listed.slices.is_empty() {
            self.by_import.remove(&import);
        }
        self.touched.insert(import);
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::discovery::v1::EndpointSlice;
    use kube::core::PartialObjectMeta;
    use serde_json::json;

    use super::*;

    fn slice(name: &str, import: &str) -> PartialObjectMeta<EndpointSlice> {
        let labels = json!({ SERVICE_NAME_LABEL: import });
        let metadata = json!({ "name": name, "namespace": "shop", "resourceVersion": "1", "labels": labels });
        serde_json::from_value(json!({ "metadata": metadata })).unwrap()
    }

    /// Returns each touched import with the number of its slices.
    fn touched(existing: &mut Existing) -> Vec<String> {
        let touched = existing.take_touched();
        touched.iter().map(|(import, listed)| format!("{import} {}", listed.slices.len())).collect()
    }

    fn listed(slices: Vec<PartialObjectMeta<EndpointSlice>>, existing: &mut Existing) {
        let events = [Event::Init].into_iter().chain(slices.into_iter().map(Event::InitApply));
        events.chain([Event::InitDone]).for_each(|event| existing.on_slice_event(event));
    }

    #[test]
    fn a_slice_with_another_label_touches_both_imports_and_no_other() {
        let mut existing = Existing::new();
        listed(vec![slice("a", "cart"), slice("b", "db")], &mut existing);
        assert_eq!(touched(&mut existing), ["shop/cart 1", "shop/db 1"]);
        assert!(touched(&mut existing).is_empty());
        existing.on_slice_event(Event::Apply(slice("a", "other")));
        assert_eq!(touched(&mut existing), ["shop/cart 0", "shop/other 1"]);
    }

    #[test]
    fn a_slice_that_was_deleted_while_the_watch_was_broken_is_found_by_the_next_list() {
        let mut existing = Existing::new();
        listed(vec![slice("a", "cart")], &mut existing);
        existing.take_touched();
        listed(vec![], &mut existing);
        assert_eq!(touched(&mut existing), ["shop/cart 0"]);
        assert!(existing.by_import.is_empty());
    }
}
