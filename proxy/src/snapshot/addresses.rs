//! Finds services by their addresses and by those of their endpoints.

use std::net::IpAddr;

use isthmus_mesh::{
    name::{HostScope, ServiceName},
    persistent_map::PersistentMap,
};

use super::inputs::Summary;

/// The addresses of removed Services that are remembered.
const MAX_FORMER: u64 = 4096;

/// Several services may have one address. No key is without a service: `None` is where a search begins.
type ByAddress<T> = PersistentMap<(IpAddr, Option<ServiceName>), T>;

/// The addresses of services, and of their endpoints.
#[derive(Clone, Debug, Default)]
pub(super) struct AddressIndex {
    services: ByAddress<HostScope>,
    workloads: ByAddress<()>,
    /// The addresses that Services have given up, each with the number of its removal, and the same by that number.
    former: PersistentMap<IpAddr, u64>,
    former_by_number: PersistentMap<u64, IpAddr>,
    removals: u64,
}

impl AddressIndex {
    /// Replaces the addresses of a service.
    pub(super) fn replace(&mut self, name: &ServiceName, old: Option<&Summary>, new: &Summary) {
        if old == Some(new) {
            return;
        }
        let key = |address| (address, Some(name.clone()));
        for (address, _) in old.into_iter().flat_map(service_addresses) {
            self.services.remove(&key(address));
        }
        for address in old.into_iter().flat_map(|old| &old.workload_ips) {
            self.workloads.remove(&key(*address));
        }
        self.services.extend(service_addresses(new).map(|(address, scope)| (key(address), scope)));
        self.workloads.extend(new.workload_ips.iter().map(|address| (key(*address), ())));
        for (address, _) in old.into_iter().flat_map(service_addresses) {
            if self.service_at(address).is_none() {
                self.remember(address);
            }
        }
    }

    fn remember(&mut self, address: IpAddr) {
        self.removals += 1;
        if let Some(earlier) = self.former.insert(address, self.removals) {
            self.former_by_number.remove(&earlier);
        }
        self.former_by_number.insert(self.removals, address);
        let oldest = self.removals.checked_sub(MAX_FORMER).and_then(|number| self.former_by_number.remove(&number));
        if let Some(oldest) = oldest {
            self.former.remove(&oldest);
        }
    }

    /// Returns true if a service had this address, and none has it now. Its clients may still connect to it.
    pub(super) fn is_former(&self, address: IpAddr) -> bool {
        self.former.contains_key(&address) && self.service_at(address).is_none()
    }

    /// Returns the service with this cluster IP or ClusterSet IP.
    pub(super) fn service_at(&self, address: IpAddr) -> Option<(&ServiceName, HostScope)> {
        find(&self.services, address).next()
    }

    /// Returns the services with an endpoint at this address, by name.
    pub(super) fn with_endpoint_at(&self, address: IpAddr) -> impl Iterator<Item = &ServiceName> {
        find(&self.workloads, address).map(|(name, ())| name)
    }
}

fn service_addresses(service: &Summary) -> impl Iterator<Item = (IpAddr, HostScope)> {
    let clusterset = service.clusterset_ip.map(|address| (address.into(), HostScope::ClusterSet));
    // A client with a sidecar keeps its own identity, also if it has learned the address for pods without one.
    let of_proxy = service.import.iter().flat_map(|import| &import.proxy_ips);
    let of_proxy = of_proxy.map(|address| (*address, HostScope::ClusterSet));
    service.cluster_ips.iter().map(|address| (*address, HostScope::Cluster)).chain(clusterset).chain(of_proxy)
}

fn find<T: Copy>(map: &ByAddress<T>, address: IpAddr) -> impl Iterator<Item = (&ServiceName, T)> {
    let found = map.range((address, None)..).take_while(move |((other, _), _)| *other == address);
    found.filter_map(|((_, name), value)| Some((name.as_ref()?, *value)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_stays_with_its_new_service_when_the_old_one_goes_later() {
        let (address, mut index) = (IpAddr::from([10, 0, 0, 1]), AddressIndex::default());
        let summary = Summary { cluster_ips: [address].into(), workload_ips: [address].into(), ..Summary::default() };
        let [old, new] = ["a", "b"].map(|name| ServiceName::new("shop", name).unwrap());
        index.replace(&old, None, &summary);
        index.replace(&new, None, &summary);
        index.replace(&old, Some(&summary), &Summary::default());
        assert_eq!(index.service_at(address), Some((&new, HostScope::Cluster)));
        assert!(index.with_endpoint_at(address).eq([&new]) && index.service_at([10, 0, 0, 0].into()).is_none());
        assert!(!index.is_former(address));
    }

    #[test]
    fn only_the_addresses_of_the_last_removals_are_remembered() {
        let mut index = AddressIndex::default();
        let name = ServiceName::new("shop", "a").unwrap();
        let address = |number: u64| IpAddr::from(u32::try_from(number).unwrap().to_be_bytes());
        for number in 0..=MAX_FORMER {
            let summary = Summary { cluster_ips: [address(number)].into(), ..Summary::default() };
            index.replace(&name, None, &summary);
            index.replace(&name, Some(&summary), &Summary::default());
        }
        assert_eq!([0, 1, MAX_FORMER].map(|number| index.is_former(address(number))), [false, true, true]);
    }
}
