//! All workloads of a cluster, in a set whose versions share what did not change. So a compilation finds a changed
//! workload without a pass over the others.

use std::sync::Arc;

use isthmus_mesh::{changed_keys::is_same, name::EndpointId, persistent_map::PersistentMap};

use super::Workload;

/// The namespace and the id of a workload. With the id alone, a pod could hide a pod of another namespace by its name.
pub type WorkloadKey = (Arc<str>, EndpointId);

/// Workloads by namespace and id. A clone copies a pointer.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct WorkloadSet(PersistentMap<WorkloadKey, Arc<Workload>>);

impl Workload {
    /// Returns its key in a [`WorkloadSet`].
    #[must_use]
    pub fn key(&self) -> WorkloadKey {
        (self.identity.namespace().into(), self.id.clone())
    }
}

impl WorkloadSet {
    /// Adds or replaces a workload. An equal workload keeps its allocation, so that it does not count as changed.
    pub fn insert(&mut self, workload: Arc<Workload>) {
        let key = workload.key();
        if !self.0.get(&key).is_some_and(|known| is_same(known, &workload)) {
            self.0.insert(key, workload);
        }
    }

    /// Removes a workload.
    pub fn remove(&mut self, key: &WorkloadKey) {
        self.0.remove(key);
    }

    /// Returns a workload.
    #[must_use]
    pub fn get(&self, key: &WorkloadKey) -> Option<&Arc<Workload>> {
        self.0.get(key)
    }

    /// Returns all workloads in the order of their keys.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Workload>> {
        self.0.values()
    }

    /// Returns the workloads that differ from those of another version; `None` for a workload that is gone.
    pub fn changes_since<'a>(
        &'a self,
        old: &'a Self,
    ) -> impl Iterator<Item = (&'a WorkloadKey, Option<&'a Arc<Workload>>)> {
        self.0.changes_since(&old.0, is_same)
    }
}

/// Of several workloads with the same key, the last one counts.
impl<W: Into<Arc<Workload>>> FromIterator<W> for WorkloadSet {
    fn from_iter<I: IntoIterator<Item = W>>(workloads: I) -> Self {
        let mut set = Self::default();
        workloads.into_iter().for_each(|workload| set.insert(workload.into()));
        set
    }
}
