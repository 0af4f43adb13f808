//! The workloads of the local cluster by namespace, and in each namespace by label and address, so that a service finds
//! its own without going through all. The indexes are updated in place, for the workloads that changed.

use std::{
    collections::{BTreeMap, HashMap},
    hash::Hash,
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use isthmus_mesh::{
    hash::fnv1a,
    model::{Endpoint, EndpointState, Reach},
    name::EndpointId,
    service_address,
};

use super::workload_changes::WorkloadChange;
use crate::compile::{SidecarState, Workload, WorkloadSet};

type ById = BTreeMap<EndpointId, Arc<Workload>>;

/// All workloads, by namespace.
#[derive(Clone, Debug, Default)]
pub(crate) struct Workloads {
    /// The version that the indexes describe.
    all: WorkloadSet,
    /// No namespace is empty.
    by_namespace: BTreeMap<String, NamespaceWorkloads>,
    /// How many workloads have addresses for services, as those of a local mesh do.
    with_service_addresses: usize,
}

/// The workloads of one namespace.
#[derive(Clone, Debug, Default)]
pub(crate) struct NamespaceWorkloads {
    by_id: ById,
    /// By the hash of a label.
    by_label: HashMap<u64, ById>,
    by_address: HashMap<IpAddr, ById>,
    /// Those whose sidecars are of an older release.
    older: ById,
}

impl Workloads {
    /// Takes over a new version of all workloads. Returns those that changed.
    pub(crate) fn update(&mut self, workloads: &WorkloadSet) -> Vec<WorkloadChange> {
        let previous = std::mem::replace(&mut self.all, workloads.clone());
        let mut changes = vec![];
        for (key, new) in workloads.changes_since(&previous) {
            let old = previous.get(key);
            old.into_iter().for_each(|old| self.remove(old));
            new.into_iter().for_each(|new| self.insert(new));
            changes.push(WorkloadChange { old: old.cloned(), new: new.cloned() });
        }
        changes
    }

    fn insert(&mut self, workload: &Arc<Workload>) {
        self.with_service_addresses += usize::from(has_service_addresses(workload));
        self.by_namespace.entry(workload.identity.namespace().to_owned()).or_default().insert(workload);
    }

    fn remove(&mut self, workload: &Workload) {
        let Some(namespace) = self.by_namespace.get_mut(workload.identity.namespace()) else { return };
        self.with_service_addresses -= usize::from(has_service_addresses(workload));
        namespace.remove(workload);
        if namespace.by_id.is_empty() {
            self.by_namespace.remove(workload.identity.namespace());
        }
    }

    pub(crate) fn set(&self) -> &WorkloadSet {
        &self.all
    }

    /// Returns true if any workload calls services at the addresses of a local mesh.
    pub(crate) fn need_service_addresses(&self) -> bool {
        self.with_service_addresses > 0
    }

    pub(crate) fn namespaces(&self) -> impl Iterator<Item = &NamespaceWorkloads> {
        self.by_namespace.values()
    }

    pub(crate) fn namespace_names(&self) -> impl Iterator<Item = &str> {
        self.by_namespace.keys().map(String::as_str)
    }

    pub(crate) fn in_namespace(&self, namespace: &str) -> Option<&NamespaceWorkloads> {
        self.by_namespace.get(namespace)
    }
}

/// Returns true for a workload of a local mesh whose sidecar needs a loopback address for each service.
fn has_service_addresses(workload: &Workload) -> bool {
    /// From this third octet on, a local mesh has its ingress and the workloads of users, which listen for no service.
    const END_OF_DEMO: u8 = 80;
    let first = service_address::on_workload(workload.address.ip(), *service_address::INDEXES.start());
    first.is_some_and(|address| address.octets()[2] < END_OF_DEMO)
}

fn label_hash(label: &str, value: &str) -> u64 {
    fnv1a(label.bytes().chain([0]).chain(value.bytes()))
}

/// Returns true if the labels have all entries of a selector.
pub(crate) fn selects(selector: &BTreeMap<String, String>, labels: &BTreeMap<String, String>) -> bool {
    selector.iter().all(|(label, value)| labels.get(label) == Some(value))
}

/// Returns true if at least two of the selectors select the labels, so that their objects compete for the workload.
pub(crate) fn is_contested<'a>(
    selectors: impl IntoIterator<Item = &'a BTreeMap<String, String>>,
    labels: &BTreeMap<String, String>,
) -> bool {
    selectors.into_iter().filter(|selector| selects(selector, labels)).nth(1).is_some()
}

impl Workload {
    /// Returns true if it has no proxy and is not about to get one. A pod that becomes ambient while it runs has none for
    /// a moment.
    pub(crate) fn is_outside_mesh(&self) -> bool {
        self.sidecar == SidecarState::Absent && !self.is_ambient()
    }

    /// Returns it as an endpoint, unless its sidecar has yet to register. `targets` has the application's port for each
    /// TCP port of the service.
    pub(crate) fn endpoint(&self, state: EndpointState, targets: BTreeMap<u16, u16>) -> Option<Endpoint> {
        let (reach, port) = match self.sidecar {
            SidecarState::Registered | SidecarState::Older => (Reach::Sidecar, self.address.port()),
            // Proxies find the pods of Istio by their addresses, whichever service or entry has led them there.
            SidecarState::Absent | SidecarState::Istio => {
                (Reach::Address, targets.values().next().copied().unwrap_or_default())
            }
            SidecarState::Unregistered => return None,
        };
        Some(Endpoint {
            id: self.id.clone(),
            address: SocketAddr::new(self.address.ip(), port),
            locality: self.locality.clone(),
            labels: self.labels.clone(),
            identity: self.identity.clone(),
            weight: self.weight,
            state,
            targets,
            reach,
        })
    }
}

impl NamespaceWorkloads {
    fn insert(&mut self, workload: &Arc<Workload>) {
        let add = |workloads: &mut ById| drop(workloads.insert(workload.id.clone(), Arc::clone(workload)));
        add(&mut self.by_id);
        if workload.sidecar == SidecarState::Older {
            add(&mut self.older);
        }
        for address in workload.addresses() {
            add(self.by_address.entry(address).or_default());
        }
        for (label, value) in &workload.labels {
            add(self.by_label.entry(label_hash(label, value)).or_default());
        }
    }

    fn remove(&mut self, workload: &Workload) {
        self.by_id.remove(&workload.id);
        self.older.remove(&workload.id);
        for address in workload.addresses() {
            remove_from(&mut self.by_address, &address, &workload.id);
        }
        for (label, value) in &workload.labels {
            remove_from(&mut self.by_label, &label_hash(label, value), &workload.id);
        }
    }

    /// Returns all workloads in the order of their ids.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Workload> {
        self.by_id.values().map(AsRef::as_ref)
    }

    pub(crate) fn with_older_sidecars(&self) -> impl Iterator<Item = &Workload> {
        self.older.values().map(AsRef::as_ref)
    }

    /// Returns the workloads that a selector selects. An empty one selects none.
    pub(crate) fn select<'a>(
        &'a self,
        selector: &'a BTreeMap<String, String>,
    ) -> impl Iterator<Item = &'a Workload> + use<'a> {
        let with_labels = selector.iter().map(|(label, value)| self.by_label.get(&label_hash(label, value)));
        let fewest = with_labels.min_by_key(|workloads| workloads.map_or(0, BTreeMap::len)).flatten();
        let candidates = fewest.into_iter().flat_map(BTreeMap::values).map(AsRef::as_ref);
        candidates.filter(|workload: &&Workload| selects(selector, &workload.labels))
    }

    /// Returns the workloads that the selector of a policy selects. An empty one selects all.
    pub(crate) fn matching<'a>(
        &'a self,
        selector: &'a BTreeMap<String, String>,
    ) -> impl Iterator<Item = &'a Workload> + use<'a> {
        selector.is_empty().then(|| self.iter()).into_iter().flatten().chain(self.select(selector))
    }

    /// Returns the workload behind an endpoint, unless that is a mere address.
    pub(crate) fn with_id(&self, id: &EndpointId) -> Option<&Workload> {
        self.by_id.get(id).map(AsRef::as_ref)
    }

    /// Returns the workload with an address. If several have it, as on loopback, it is that with the last id.
    pub(crate) fn at(&self, address: IpAddr) -> Option<&Workload> {
        self.by_address.get(&address)?.values().next_back().map(AsRef::as_ref)
    }
}

fn remove_from<K: Eq + Hash>(index: &mut HashMap<K, ById>, key: &K, id: &EndpointId) {
    let Some(workloads) = index.get_mut(key) else { return };
    workloads.remove(id);
    if workloads.is_empty() {
        index.remove(key);
    }
}
