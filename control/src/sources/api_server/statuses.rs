//! Keeps the status that each object is to have, and computes it again only for objects whose inputs changed.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use isthmus_config::compile::Files;
use isthmus_core::name::ClusterName;
use isthmus_inject::values::Istio;
use isthmus_kubernetes::{
    Cache, cache,
    istio_objects::selects_only_istio,
    status::{StatusUpdate, StatusUpdates},
};

use crate::{
    objects::{Diagnostic, Objects},
    sources::{conditions, last_valid::ValidatedFiles},
};

/// The updates, with what they were computed from.
#[derive(Default)]
pub(super) struct DesiredStatuses {
    updates: StatusUpdates,
    statuses: cache::Statuses,
    objects: Files,
    /// The documents that had errors or findings.
    with_diagnostics: BTreeSet<String>,
    /// Those of them that concerned only the pods of a running Istio.
    left_to_istio: BTreeSet<String>,
}

impl DesiredStatuses {
    /// Returns true if the pods of both meshes have changed such that other objects are left to Istio now.
    pub(super) fn has_outdated_owners(&self, cache: &Cache, istio: Option<&Istio>) -> bool {
        self.find_left_to_istio(cache, istio) != self.left_to_istio
    }

    fn find_left_to_istio(&self, cache: &Cache, istio: Option<&Istio>) -> BTreeSet<String> {
        let Some(istio) = istio else { return BTreeSet::new() };
        let is_left = |name: &&String| {
            cache.statuses().get(*name).is_some_and(|object| selects_only_istio(cache, istio, object.kind, &object.key))
        };
        self.with_diagnostics.iter().filter(is_left).cloned().collect()
    }

    /// Returns the updates for the current objects. `findings` are those of a compilation of `files`.
    pub(super) fn update(
        &mut self,
        cache: &Cache,
        istio: Option<&Istio>,
        files: &ValidatedFiles<Arc<Objects>>,
        findings: &[Diagnostic],
        local_cluster: &ClusterName,
    ) -> StatusUpdates {
        let statuses = cache.statuses();
        let mut by_file = BTreeMap::<&str, Vec<&Diagnostic>>::new();
        findings.iter().for_each(|finding| by_file.entry(&finding.file).or_default().push(finding));
        let with_diagnostics = by_file.keys().copied().chain(files.invalid().map(|(file, ..)| file));
        let mut due = std::mem::replace(&mut self.with_diagnostics, with_diagnostics.map(String::from).collect());
        due.extend(self.with_diagnostics.iter().cloned());
        due.extend(statuses.changes_since(&self.statuses, Arc::ptr_eq).map(|(name, _)| name.clone()));
        due.extend(files.active().changes_since(&self.objects, Arc::ptr_eq).map(|(name, _)| name.clone()));
        (self.statuses, self.objects) = (statuses.clone(), files.active().clone());
        self.left_to_istio = self.find_left_to_istio(cache, istio);
        for name in due {
            let update = statuses.get(&name).zip(files.status(&name)).and_then(|(object, status)| {
                let findings = by_file.remove(name.as_str()).unwrap_or_default();
                // A new replica of control needs the version in force of an invalid policy.
                let last_valid = files.superseded_text(&name).filter(|_| object.kind.is_security()).map(String::from);
                let mut update = conditions::status_update(object, status, findings, local_cluster)?;
                if self.left_to_istio.contains(&name) {
                    update.conditions = conditions::left_to_istio();
                }
                Some(StatusUpdate { last_valid, ..update })
            });
            self.updates.set(name, update);
        }
        self.updates.clone()
    }
}
