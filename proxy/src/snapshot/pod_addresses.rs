//! The addresses that a sidecar gives to the pods of the headless imports that it has fetched.
//!
//! An address belongs to a name, not to a pod's own address. So it stays valid when the pod moves, and is unambiguous
//! where the networks of clusters overlap. A name never loses its address to a newer name, because the application may
//! still have it.

use std::{collections::BTreeMap, net::IpAddr, sync::Arc};

use isthmus_mesh::{
    clusterset_ip::pod_candidates, mcs::PodName, model::Pods, name::ServiceName, persistent_map::PersistentMap,
    service_address,
};

/// The most pods of one service that keep their addresses while they are away, as during a restart.
const MAX_ABSENT: usize = 64;
/// The lowest address index of a pod on a host. Services take theirs from the bottom of the range.
const FIRST_POD_INDEX: u16 = 128;

/// Where the addresses come from.
#[derive(Clone, Copy)]
pub(super) enum Range {
    /// The virtual addresses that traffic capture or the relay of `isthmus run` redirects. They are the same for every workload.
    Virtual,
    /// The loopback addresses of the workload of a host that has this address, for a sidecar that listens on them.
    OfWorkload(IpAddr),
    /// The proxy gives out none.
    Empty,
}

/// The addresses of the pods of one service.
#[derive(Clone, Debug, Default)]
struct ServicePods {
    assigned: BTreeMap<PodName, IpAddr>,
    /// The addresses of the cluster proxy for these pods.
    proxy_ips: Vec<IpAddr>,
}

/// The addresses of all pods.
#[derive(Clone, Debug, Default)]
pub(super) struct PodAddresses {
    by_service: PersistentMap<ServiceName, Arc<ServicePods>>,
    /// `None` for an address of a service on a host, where both come from one range.
    owners: PersistentMap<IpAddr, Option<(ServiceName, PodName)>>,
}

impl PodAddresses {
    /// Returns the pod that has an address.
    pub(super) fn owner(&self, address: IpAddr) -> Option<&(ServiceName, PodName)> {
        self.owners.get(&address)?.as_ref()
    }

    /// Returns the pod whose preferred virtual address this is. It passes over all pods, of which a host has few.
    pub(super) fn preferring(&self, address: IpAddr) -> Option<&(ServiceName, PodName)> {
        let mut pods = self.owners.iter().filter_map(|(_, owner)| owner.as_ref());
        pods.find(|(service, pod)| pod_candidates(service, pod).next().map(IpAddr::V4) == Some(address))
    }

    /// Returns the address of a pod. `None`: a host has no address left.
    pub(super) fn of(&self, service: &ServiceName, pod: &PodName) -> Option<IpAddr> {
        self.by_service.get(service)?.assigned.get(pod).copied()
    }

    /// Returns the pods of a service with their addresses, including the pods that are away.
    pub(super) fn of_service(&self, service: &ServiceName) -> impl Iterator<Item = (&PodName, &IpAddr)> {
        self.by_service.get(service).into_iter().flat_map(|pods| &pods.assigned)
    }

    /// Gives an address to a service. Returns the service whose pod has lost it, and needs an [`Self::update`].
    pub(super) fn reserve(&mut self, address: IpAddr) -> Option<ServiceName> {
        if self.owners.get(&address) == Some(&None) {
            return None;
        }
        let (service, pod) = self.owners.insert(address, None)??;
        let mut pods = self.by_service.remove(&service)?;
        Arc::make_mut(&mut pods).assigned.remove(&pod);
        self.by_service.insert(service.clone(), pods);
        Some(service)
    }

    /// Follows the pods of a service. `None`: it has none any more.
    pub(super) fn update(&mut self, service: &ServiceName, pods: Option<&Pods>, range: Range) {
        let known = self.by_service.remove(service).map(Arc::unwrap_or_clone).unwrap_or_default();
        let ServicePods { mut assigned, proxy_ips } = known;
        for address in proxy_ips {
            // The API server gives a cluster IP out again, and a pod of another service may have taken it over already.
            if self.owner(address).is_some_and(|(owner, _)| owner == service) {
                self.owners.remove(&address);
            }
        }
        let Some(pods) = pods else {
            assigned.values().for_each(|address| drop(self.owners.remove(address)));
            return;
        };
        let absent: Vec<_> = assigned.keys().filter(|name| pods.get(name).is_none()).cloned().collect();
        for address in absent.iter().skip(MAX_ABSENT).filter_map(|name| assigned.remove(name)) {
            self.owners.remove(&address);
        }
        let mut proxy_ips = vec![];
        for pod in &pods.pods {
            let owner = || Some((service.clone(), pod.name.clone()));
            if !assigned.contains_key(&pod.name)
                && let Some(address) = self.free_address(service, &pod.name, range)
            {
                assigned.insert(pod.name.clone(), address);
                self.owners.insert(address, owner());
            }
            // The application gets these addresses if the import has UDP ports, and its TCP connections go there too.
            self.owners.extend(pod.proxy_ips.iter().map(|address| (*address, owner())));
            proxy_ips.extend(&pod.proxy_ips);
        }
        let without_address = pods.pods.iter().filter(|pod| !assigned.contains_key(&pod.name)).count();
        if without_address > 0 && matches!(range, Range::OfWorkload(_)) {
            tracing::warn!(%service, without_address, "this host has no address left for some pods; call them through the HTTP proxy");
        }
        self.by_service.insert(service.clone(), Arc::new(ServicePods { assigned, proxy_ips }));
    }

    fn free_address(&self, service: &ServiceName, pod: &PodName, range: Range) -> Option<IpAddr> {
        let is_free = |address: &IpAddr| !self.owners.contains_key(address);
        let mut candidates = pod_candidates(service, pod);
        match range {
            Range::Virtual => candidates.map(IpAddr::V4).find(is_free),
            Range::OfWorkload(workload) => {
                let indexes = FIRST_POD_INDEX..=*service_address::INDEXES.end();
                let count = indexes.len();
                let first = usize::try_from(candidates.next()?.to_bits()).unwrap_or_default() % count;
                let indexes = indexes.cycle().skip(first).take(count);
                let addresses = indexes.filter_map(|index| service_address::on_workload(workload, index));
                addresses.map(IpAddr::V4).find(is_free)
            }
            Range::Empty => None,
        }
    }
}
