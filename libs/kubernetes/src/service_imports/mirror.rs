//! What a watch has shown of the objects of one kind. A writer compares it with its own writes, so that it finds the
//! changes of others without listing all objects again.

use std::{collections::BTreeMap, fmt::Debug};

use futures_util::{Stream, StreamExt, future};
use isthmus_runtime::{errors::root_cause, logs::OnChange};
use kube::{
    Api, Resource,
    runtime::{
        WatchStreamExt,
        watcher::{Event, watcher},
    },
};
use serde::de::DeserializeOwned;

use crate::{
    metadata::NamespacedName,
    watch::{WatchBackoff, watch_config},
};

/// Returns the events of the objects that a label selector matches. After a failure, which is logged, the watch is repeated.
pub(super) fn events<K>(api: Api<K>, what: &'static str, selector: &str) -> impl Stream<Item = Event<K>> + use<K>
where
    K: Resource + Clone + Debug + DeserializeOwned + Send + 'static,
{
    let mut last_failure = OnChange::default();
    watcher(api, watch_config().labels(selector)).backoff(WatchBackoff::default()).filter_map(move |event| {
        match &event {
            Err(error) => {
                let reason = root_cause(error);
                if last_failure.is_new(&reason) {
                    tracing::warn!(reason, "{what} could not be watched, so changes by others stay; retrying");
                }
            }
            // `Init` comes before each attempt to list, and so does not show that the API server responds.
            Ok(Event::Init) => {}
            Ok(_) => {
                if last_failure.clear() {
                    tracing::info!("{what} are watched again");
                }
            }
        }
        future::ready(event.ok())
    })
}

/// What an event has done to a [`Mirror`]. An object that has changed is in both lists.
pub(super) struct Changes<V> {
    pub(super) removed: Vec<V>,
    pub(super) added: Vec<V>,
}

/// A value for each object that exists.
pub(super) struct Mirror<V> {
    /// `None` until the first list is complete.
    objects: Option<BTreeMap<NamespacedName, V>>,
    /// The pages of a list that is not complete yet.
    listing: BTreeMap<NamespacedName, V>,
}

impl<V: Clone> Mirror<V> {
    pub(super) fn new() -> Self {
        Self { objects: None, listing: BTreeMap::new() }
    }

    pub(super) fn is_listed(&self) -> bool {
        self.objects.is_some()
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &V> {
        self.objects.iter().flat_map(BTreeMap::values)
    }

    /// Follows an event. An object for which `parse` returns `None` counts as absent.
    pub(super) fn on_event<K: Resource>(&mut self, event: Event<K>, parse: impl Fn(&K) -> Option<V>) -> Changes<V> {
        let name_of = |object: &K| NamespacedName::from_metadata(object.meta());
        match event {
            Event::Init => self.listing.clear(),
            Event::InitApply(object) => self.listing.extend(parse(&object).map(|value| (name_of(&object), value))),
            Event::InitDone => {
                let previous = self.objects.replace(std::mem::take(&mut self.listing));
                let removed = previous.into_iter().flat_map(BTreeMap::into_values).collect();
                return Changes { removed, added: self.values().cloned().collect() };
            }
            Event::Apply(object) => return self.set(name_of(&object), parse(&object)),
            Event::Delete(object) => return self.set(name_of(&object), None),
        }
        Changes { removed: vec![], added: vec![] }
    }

    fn set(&mut self, name: NamespacedName, value: Option<V>) -> Changes<V> {
        let objects = self.objects.get_or_insert_default();
        let previous = match &value {
            Some(value) => objects.insert(name, value.clone()),
            None => objects.remove(&name),
        };
        Changes { removed: Vec::from_iter(previous), added: Vec::from_iter(value) }
    }
}
