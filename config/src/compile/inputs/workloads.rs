//! The workloads of the local cluster by namespace, and in each namespace by label and address, so that a service finds
//! its own without going through all.

use std::{
    collections::{BTreeMap, HashMap},
    net::{IpAddr, SocketAddr},
    sync::{Arc, OnceLock},
};

use isthmus_core::{
    changed_keys::{changed_keys, is_same},
    hash::fnv1a,
    model::{Endpoint, EndpointState, Reach},
    name::EndpointId,
};

use crate::compile::{SidecarState, Workload};

/// If more workloads of a namespace changed, all of its services are compiled again: to ask each service about each
/// workload would cost more.
const MAX_CHANGED: usize = 64;

/// All workloads, by namespace.
#[derive(Clone, Debug, Default)]
pub(crate) struct Workloads {
    by_namespace: BTreeMap<String, Arc<NamespaceWorkloads>>,
}

/// The workloads of one namespace.
#[derive(Clone, Debug, Default)]
pub(crate) struct NamespaceWorkloads {
    all: Vec<Arc<Workload>>,
    /// Positions in `all` by the hash of a label.
    by_label: OnceLock<HashMap<u64, Vec<usize>>>,
    by_address: OnceLock<HashMap<IpAddr, usize>>,
    by_id: OnceLock<HashMap<EndpointId, usize>>,
}

/// The workloads of a namespace that are new, gone or different. `None`: too many to list.
pub(crate) type Changed = Option<Vec<Arc<Workload>>>;

impl Workloads {
    /// Takes over a new version of all workloads. Returns those that changed, by namespace.
    pub(crate) fn update(&mut self, workloads: &[Arc<Workload>]) -> BTreeMap<String, Changed> {
        let mut grouped = BTreeMap::<&str, Vec<Arc<Workload>>>::new();
        for workload in workloads {
            grouped.entry(workload.identity.namespace()).or_default().push(Arc::clone(workload));
        }
        let keep_same = |(namespace, all): (&str, Vec<Arc<Workload>>)| {
            let known = self.by_namespace.get(namespace).filter(|known| known.has_only(&all));
            let workloads =
                known.cloned().unwrap_or_else(|| Arc::new(NamespaceWorkloads { all, ..Default::default() }));
            (namespace.to_owned(), workloads)
        };
        let new = grouped.into_iter().map(keep_same).collect();
        let old = std::mem::replace(&mut self.by_namespace, new);
        let changed = changed_keys(&old, &self.by_namespace, Arc::ptr_eq);
        changed.into_iter().map(|name| (name.clone(), difference(old.get(name), self.by_namespace.get(name)))).collect()
    }

    pub(crate) fn namespaces(&self) -> impl Iterator<Item = &NamespaceWorkloads> {
        self.by_namespace.values().map(AsRef::as_ref)
    }

    pub(crate) fn in_namespace(&self, namespace: &str) -> Option<&NamespaceWorkloads> {
        self.by_namespace.get(namespace).map(AsRef::as_ref)
    }
}

fn difference(old: Option<&Arc<NamespaceWorkloads>>, new: Option<&Arc<NamespaceWorkloads>>) -> Changed {
    let [mut old, mut new] = [old, new].map(|workloads| workloads.map_or(&[][..], |workloads| &workloads.all));
    // The order is stable, so few workloads remain between the common beginning and the common end.
    while let ([one, old_rest @ ..], [other, new_rest @ ..]) = (old, new)
        && Arc::ptr_eq(one, other)
    {
        (old, new) = (old_rest, new_rest);
    }
    while let ([old_rest @ .., one], [new_rest @ .., other]) = (old, new)
        && Arc::ptr_eq(one, other)
    {
        (old, new) = (old_rest, new_rest);
    }
    let by_id = |workloads: &[Arc<Workload>]| -> BTreeMap<EndpointId, Arc<Workload>> {
        workloads.iter().map(|workload| (workload.id.clone(), Arc::clone(workload))).collect()
    };
    let (old, new) = (by_id(old), by_id(new));
    let changed = changed_keys(&old, &new, is_same);
    let versions = |id: &EndpointId| [old.get(id).cloned(), new.get(id).cloned()];
    (changed.len() <= MAX_CHANGED).then(|| changed.into_iter().flat_map(versions).flatten().collect())
}

fn label_hash(label: &str, value: &str) -> u64 {
    fnv1a(label.bytes().chain([0]).chain(value.bytes()))
}

/// Returns true if the labels have all entries of a selector.
pub(crate) fn selects(selector: &BTreeMap<String, String>, labels: &BTreeMap<String, String>) -> bool {
    selector.iter().all(|(label, value)| labels.get(label) == Some(value))
}

impl Workload {
    /// Returns it as an endpoint, unless its sidecar has yet to register. `targets` has the application's port for each
    /// TCP port of the service.
    pub(crate) fn endpoint(&self, state: EndpointState, targets: BTreeMap<u16, u16>) -> Option<Endpoint> {
        let (reach, port) = match self.sidecar {
            SidecarState::Registered | SidecarState::Older => (Reach::Sidecar, self.address.port()),
            SidecarState::Absent => (Reach::Address, targets.values().next().copied().unwrap_or_default()),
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
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Workload> {
        self.all.iter().map(AsRef::as_ref)
    }

    fn has_only(&self, all: &[Arc<Workload>]) -> bool {
        self.all.len() == all.len() && self.all.iter().zip(all).all(|(known, new)| is_same(known, new))
    }

    /// Returns the workloads that a selector selects. An empty one selects none.
    pub(crate) fn select<'a>(
        &'a self,
        selector: &'a BTreeMap<String, String>,
    ) -> impl Iterator<Item = &'a Workload> + use<'a> {
        let by_label = self.by_label.get_or_init(|| {
            let mut by_label = HashMap::<u64, Vec<usize>>::new();
            for (index, workload) in self.all.iter().enumerate() {
                for (label, value) in &workload.labels {
                    by_label.entry(label_hash(label, value)).or_default().push(index);
                }
            }
            by_label
        });
        let with_label =
            |(label, value): (&String, &String)| by_label.get(&label_hash(label, value)).map_or(&[][..], Vec::as_slice);
        let candidates = selector.iter().map(with_label).min_by_key(|with_label| with_label.len()).unwrap_or_default();
        let candidates = candidates.iter().filter_map(|index| self.all.get(*index).map(AsRef::as_ref));
        candidates.filter(|workload| selects(selector, &workload.labels))
    }

    /// Returns the workload behind an endpoint, unless that is a mere address.
    pub(crate) fn with_id(&self, id: &EndpointId) -> Option<&Workload> {
        let index = || self.all.iter().enumerate().map(|(index, workload)| (workload.id.clone(), index)).collect();
        self.all.get(*self.by_id.get_or_init(index).get(id)?).map(AsRef::as_ref)
    }

    /// Returns the workload with an address. If several have it, as on loopback, it is the last one.
    pub(crate) fn at(&self, address: IpAddr) -> Option<&Workload> {
        let by_address = self.by_address.get_or_init(|| {
            self.all.iter().enumerate().map(|(index, workload)| (workload.address.ip(), index)).collect()
        });
        self.all.get(*by_address.get(&address)?).map(AsRef::as_ref)
    }
}
