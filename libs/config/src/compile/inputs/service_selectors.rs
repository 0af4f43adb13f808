//! The Services by each label of their selector, so that a Gateway finds those of its proxies among thousands.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::located::Located;
use crate::resource::Body;

/// A label with its value, in a namespace.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SelectedLabel(Arc<str>);

impl SelectedLabel {
    pub(crate) fn new(namespace: &str, label: &str, value: &str) -> Self {
        Self(format!("{namespace}/{label}={value}").into())
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct ServiceSelectors {
    /// By label, file and position.
    services: BTreeMap<(SelectedLabel, Arc<str>, usize), Located>,
    changed: BTreeSet<SelectedLabel>,
}

impl ServiceSelectors {
    pub(crate) fn with_label(&self, label: SelectedLabel) -> impl Iterator<Item = &Located> {
        let from = self.services.range((label.clone(), Arc::<str>::from(""), 0)..);
        from.take_while(move |((own, ..), _)| *own == label).map(|(_, located)| located)
    }

    /// Adds or removes an object, if it is a Service.
    pub(super) fn set(&mut self, located: &Located, exists: bool) {
        let Body::Service(spec) = &located.object.body else { return };
        for (label, value) in &spec.selector {
            let label = SelectedLabel::new(located.namespace(), label, value);
            self.changed.insert(label.clone());
            let key = (label, Arc::clone(&located.file), located.index);
            if exists {
                self.services.insert(key, located.clone());
            } else {
                self.services.remove(&key);
            }
        }
    }

    /// Returns the labels whose Services have changed since the last call.
    pub(super) fn take_changes(&mut self) -> BTreeSet<SelectedLabel> {
        std::mem::take(&mut self.changed)
    }
}
