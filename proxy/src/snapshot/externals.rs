//! The hosts of ServiceEntries and the ExternalNames. What they mean depends on a workload's [`Viewpoint`], so they are
//! read once for each viewpoint in the process.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
};

use isthmus_mesh::{
    family::Families, name::ServiceName, persistent_map::PersistentMap, request::external_hosts::ExternalHosts,
};
use isthmus_runtime::dns::ExternalAddresses;
use parking_lot::Mutex;

use super::{
    addresses::AddressIndex, entry::Entry, inputs::Summary, routed_names::RoutedNames, services::Services,
    viewpoint::Viewpoint,
};

/// The external hosts from one viewpoint. Clones share almost everything.
#[derive(Clone, Default)]
pub(super) struct Externals {
    entries: PersistentMap<ServiceName, Arc<Entry>>,
    pub(super) addresses: AddressIndex,
    /// The answers of DNS, by the families of the workload. It is replaced when a name changes.
    pub(super) dns_addresses: Arc<Mutex<BTreeMap<Families, ExternalAddresses>>>,
}

impl Externals {
    /// Returns an entry of the catalog as it is seen from here.
    pub(super) fn seen<'a>(&'a self, entry: &'a Arc<Entry>) -> &'a Arc<Entry> {
        if entry.inputs.is_external() { self.entries.get(&entry.name).unwrap_or(entry) } else { entry }
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &ServiceName> {
        self.entries.keys()
    }

    /// Reads these services again. Returns true if the way to call an external host has changed.
    pub(super) fn update<'a>(
        &mut self,
        names: impl Iterator<Item = &'a ServiceName>,
        services: &Services,
        viewpoint: &Viewpoint,
    ) -> bool {
        let nothing = Summary::default();
        let mut has_new_host = false;
        for name in names {
            let entry = services.get(name.namespace(), name.name()).filter(|entry| entry.inputs.is_external());
            let new = entry.map(|entry| Arc::new(entry.seen_from(viewpoint)));
            let old = match &new {
                Some(new) => self.entries.insert(name.clone(), Arc::clone(new)),
                None => self.entries.remove(name),
            };
            let [old, new] = [&old, &new].map(|entry| entry.as_ref().map_or(&nothing, |entry| &entry.summary));
            if old != new {
                has_new_host |= old.external != new.external;
                self.addresses.replace(name, Some(old), new);
                self.dns_addresses = Arc::default();
            }
        }
        has_new_host
    }
}

/// What the workloads with one viewpoint share. The first of them that follows a version of the catalog updates it.
#[derive(Default)]
pub(super) struct Seen {
    /// The version of the catalog. `None`: nothing has been read yet.
    pub(super) version: Option<u64>,
    pub(super) externals: Externals,
    pub(super) hosts: Arc<ExternalHosts>,
    pub(super) routed_names: Arc<RoutedNames>,
}

type Known = (Viewpoint, Weak<Mutex<Seen>>);

/// The viewpoints that workloads have now. Clones share them.
#[derive(Clone, Default)]
pub(super) struct Viewpoints(Arc<Mutex<Vec<Known>>>);

impl Viewpoints {
    /// Returns what is seen from a viewpoint. It exists for as long as a workload holds it.
    pub(super) fn join(&self, viewpoint: &Viewpoint) -> Arc<Mutex<Seen>> {
        let mut known = self.0.lock();
        known.retain(|(_, seen)| seen.strong_count() > 0);
        if let Some(seen) = known.iter().filter(|(other, _)| other == viewpoint).find_map(|(_, seen)| seen.upgrade()) {
            return seen;
        }
        let seen = Arc::default();
        known.push((viewpoint.clone(), Arc::downgrade(&seen)));
        seen
    }
}
