//! Makes endpoints of WorkloadEntries, and of the endpoints that a ServiceEntry lists.

use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, SocketAddr},
};

use isthmus_mesh::{
    changed_keys::changed_keys,
    hash::fnv1a,
    model::{Endpoint, EndpointState, Reach},
    name::{Locality, SpiffeId, TrustDomain},
};

use crate::{
    compile::{
        SidecarState,
        finding::{Finding, Kind},
        inputs::{
            local_objects::LocalObjects,
            located::Located,
            workload_changes::Changed,
            workloads::{NamespaceWorkloads, Workloads, selects},
        },
    },
    resource::{Body, istio::workload_entry::WorkloadEntrySpec},
};

/// The label with the third part of a locality.
const SUBZONE_LABEL: &str = "topology.istio.io/subzone";

/// Why an entry that declares a sidecar is no endpoint.
pub(crate) const NO_SIDECAR: &str = "it gets no traffic until a sidecar of this namespace registers at its IP address; if \
                                     it has no sidecar, give it the label security.istio.io/tlsMode: disabled";

/// The WorkloadEntries by namespace, each with the labels of its metadata added.
#[derive(Clone, Debug, Default)]
pub(crate) struct WorkloadEntries(BTreeMap<String, Vec<(Located, WorkloadEntrySpec)>>);

impl WorkloadEntries {
    /// Takes over the entries among the objects. `changed` has the workloads that changed by namespace. It gets the
    /// namespaces in which an entry changed, or a workload that an entry stands for.
    pub(crate) fn update(&mut self, objects: &LocalObjects, changed: &mut BTreeMap<String, Changed>) {
        let old = std::mem::take(&mut self.0);
        for located in objects.shared() {
            let Body::WorkloadEntry(spec) = &located.object.body else { continue };
            let mut spec = WorkloadEntrySpec::clone(spec);
            spec.labels.extend(located.object.metadata.labels.clone());
            self.0.entry(located.object.metadata.namespace.clone()).or_default().push((located.clone(), spec));
        }
        for (namespace, workloads) in changed.iter_mut() {
            let has_entry = |address| self.in_namespace(namespace).iter().any(|(_, entry)| entry.ip() == Some(address));
            workloads.take_if(|workloads| workloads.iter().any(|workload| workload.addresses().any(has_entry)));
        }
        changed.extend(changed_keys(&old, &self.0, Vec::eq).into_iter().map(|namespace| (namespace.clone(), None)));
    }

    pub(crate) fn in_namespace(&self, namespace: &str) -> &[(Located, WorkloadEntrySpec)] {
        self.0.get(namespace).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn findings(&self, workloads: &Workloads) -> impl Iterator<Item = Finding> {
        self.0.values().flatten().filter_map(|(located, spec)| {
            if let Some((field, reason)) = spec.unsupported() {
                return Some(located.finding(Kind::Unsupported, format!("spec.{field}"), reason.into()));
            }
            let workload = spec.ip().and_then(|address| workloads.in_namespace(located.namespace())?.at(address));
            (spec.declares_sidecar() && workload.is_none())
                .then(|| located.finding(Kind::NoEndpoints, "spec.address", NO_SIDECAR.into()))
        })
    }
}

/// Everything in one namespace that can be an endpoint.
pub(crate) struct Candidates<'a> {
    pub(crate) namespace: &'a str,
    pub(crate) trust_domain: TrustDomain,
    pub(crate) workloads: Option<&'a NamespaceWorkloads>,
    pub(crate) entries: &'a [(Located, WorkloadEntrySpec)],
}

impl Candidates<'_> {
    /// Returns the WorkloadEntries that a selector selects. An empty one selects none.
    pub(crate) fn select_entries(&self, selector: &BTreeMap<String, String>) -> Vec<&WorkloadEntrySpec> {
        let all = self.entries.iter().map(|(_, spec)| spec);
        all.filter(|spec| !selector.is_empty() && selects(selector, &spec.labels)).collect()
    }

    /// Makes an endpoint of an entry. If a workload with a sidecar has its address, it is that workload. `None`: it has no
    /// TCP address, or the sidecar that it has or needs has not registered.
    pub(crate) fn endpoint(
        &self,
        entry: &WorkloadEntrySpec,
        needs_sidecar: bool,
        targets: BTreeMap<u16, u16>,
    ) -> Option<Endpoint> {
        let reach = if entry.ip().is_some() { Reach::Address } else { Reach::Dns(entry.host()?) };
        let written = self.without_sidecar(entry, reach, targets)?;
        let workload = entry.ip().and_then(|address| self.workloads?.at(address));
        let Some(workload) = workload.filter(|workload| workload.sidecar != SidecarState::Absent) else {
            return (!needs_sidecar).then_some(written);
        };
        let registered = workload.endpoint(workload.state, written.targets)?;
        let identity = if entry.service_account.is_empty() { registered.identity } else { written.identity };
        let locality = if entry.locality.is_empty() { registered.locality } else { written.locality };
        Some(Endpoint { identity, locality, labels: written.labels, weight: written.weight, ..registered })
    }

    /// Makes an endpoint without a sidecar. Its id stays the same as long as its address, labels and ports do.
    pub(crate) fn without_sidecar(
        &self,
        entry: &WorkloadEntrySpec,
        reach: Reach,
        targets: BTreeMap<u16, u16>,
    ) -> Option<Endpoint> {
        let labels = entry.labels.values().flat_map(|value| value.bytes().chain([0]));
        let ports = entry.ports.values().flat_map(|port| port.to_be_bytes());
        let hash = fnv1a(entry.address.bytes().chain([0]).chain(labels).chain(ports));
        let account = if entry.service_account.is_empty() { "default" } else { &entry.service_account };
        let mut parts = entry.locality.split('/').map(str::to_owned);
        let locality = Locality { region: parts.next().unwrap_or_default(), zone: parts.next().unwrap_or_default() };
        let subzone = parts.next().map(|subzone| (SUBZONE_LABEL.to_owned(), subzone));
        let port = targets.values().next().copied().unwrap_or_default();
        Some(Endpoint {
            id: format!("external-{hash:016x}").parse().ok()?,
            address: SocketAddr::new(entry.ip().unwrap_or(Ipv4Addr::UNSPECIFIED.into()), port),
            locality,
            labels: entry.labels.clone().into_iter().chain(subzone).collect(),
            identity: SpiffeId::new(self.trust_domain.clone(), self.namespace, account).ok()?,
            weight: entry.weight.max(1),
            state: EndpointState::Ready,
            targets,
            reach,
        })
    }
}

/// Sorts endpoints by id. Of a workload that is found twice, such as by itself and by an entry, the first one stays.
pub(crate) fn sorted(endpoints: impl Iterator<Item = Endpoint>) -> Vec<Endpoint> {
    let mut endpoints: Vec<_> = endpoints.collect();
    endpoints.sort_by(|a, b| a.id.cmp(&b.id));
    endpoints.dedup_by(|a, b| a.id == b.id);
    endpoints
}
