//! The exported services of which a Service is a part. Other clusters may call a part as they may call those services.

use std::{collections::BTreeSet, sync::Arc};

use isthmus_mesh::{
    name::{ClusterName, ServiceName},
    persistent_map::PersistentMap,
};

use super::{
    Snapshot,
    inputs::{Inputs, Kind},
};

/// For each part, the services whose local split has it.
#[derive(Clone, Default)]
pub(super) struct Wholes(PersistentMap<ServiceName, Arc<BTreeSet<ServiceName>>>);

impl Wholes {
    /// Follows a change of the resources of a service.
    pub(super) fn replace(&mut self, whole: &ServiceName, old: Option<&Inputs>, new: &Inputs) {
        if old.and_then(|old| old.get(Kind::Splits)) == new.get(Kind::Splits) {
            return;
        }
        let after = parts_in(new);
        for part in old.map(parts_in).unwrap_or_default().union(&after) {
            let mut wholes = self.0.get(part).map(|wholes| BTreeSet::clone(wholes)).unwrap_or_default();
            wholes.remove(whole);
            wholes.extend(after.contains(part).then(|| whole.clone()));
            if wholes.is_empty() {
                self.0.remove(part);
            } else {
                self.0.insert(part.clone(), Arc::new(wholes));
            }
        }
    }
}

fn parts_in(inputs: &Inputs) -> BTreeSet<ServiceName> {
    let splits = inputs.splits().into_iter().flat_map(|splits| splits.local);
    splits.flat_map(|split| split.parts).map(|part| part.service).collect()
}

impl Snapshot {
    /// Returns true if a service is exported to a cluster, by itself or as a part of another service.
    pub(crate) fn is_exported_to(&self, service: &ServiceName, cluster: &ClusterName) -> bool {
        let is_exported = |name: &ServiceName| {
            self.service(name)
                .is_some_and(|state| state.service.exported.as_ref().is_some_and(|to| to.include(cluster)))
        };
        is_exported(service) || self.wholes.0.get(service).is_some_and(|wholes| wholes.iter().any(is_exported))
    }
}
