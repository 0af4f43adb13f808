//! The workloads that differ from those of the previous compilation, so that each step can tell whether it is concerned.

use std::{collections::BTreeMap, sync::Arc};

use crate::compile::Workload;

/// If more workloads of a namespace changed, all that depends on the namespace is compiled again: to ask each selector
/// about each workload would cost more.
const MAX_CHANGED: usize = 512;

/// The old and the new versions of the workloads of a namespace that changed. `None`: too many to list.
pub(crate) type Changed = Option<Vec<Arc<Workload>>>;

/// Changed workloads by namespace.
#[derive(Debug, Default)]
pub(crate) struct WorkloadChanges(pub(crate) BTreeMap<String, Changed>);

/// One workload that is new, gone or different.
pub(crate) struct WorkloadChange {
    pub(crate) old: Option<Arc<Workload>>,
    pub(crate) new: Option<Arc<Workload>>,
}

impl WorkloadChange {
    /// Returns false if only the fields differ that endpoints alone depend on, such as the state. Policies and the other
    /// objects that select workloads read none of these fields.
    pub(crate) fn concerns_selectors(&self) -> bool {
        let (Some(old), Some(new)) = (&self.old, &self.new) else { return true };
        old.labels != new.labels
            || old.identity != new.identity
            || old.sidecar != new.sidecar
            || old.ports != new.ports
            || old.is_ambient() != new.is_ambient()
    }
}

impl WorkloadChanges {
    /// Returns true if a workload in a namespace has changed.
    pub(crate) fn is_any_in(&self, namespace: &str) -> bool {
        self.0.contains_key(namespace)
    }

    /// Returns true if a changed workload passes a test, or passed it before. The scope `None` is all namespaces.
    pub(crate) fn any(&self, scope: Option<&str>, test: impl Fn(&Workload) -> bool) -> bool {
        let passes = |changed: &Changed| changed.as_ref().is_none_or(|all| all.iter().any(|workload| test(workload)));
        match scope {
            Some(namespace) => self.0.get(namespace).is_some_and(passes),
            None => self.0.values().any(passes),
        }
    }
}

impl<'a> FromIterator<&'a WorkloadChange> for WorkloadChanges {
    fn from_iter<I: IntoIterator<Item = &'a WorkloadChange>>(changes: I) -> Self {
        let mut by_namespace = BTreeMap::<&str, Vec<Arc<Workload>>>::new();
        for workload in changes.into_iter().flat_map(|change| change.old.iter().chain(&change.new)) {
            by_namespace.entry(workload.identity.namespace()).or_default().push(Arc::clone(workload));
        }
        let limit =
            |(namespace, all): (&str, Vec<_>)| (namespace.to_owned(), (all.len() <= MAX_CHANGED).then_some(all));
        Self(by_namespace.into_iter().map(limit).collect())
    }
}
