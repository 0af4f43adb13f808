//! The virtual addresses that the sidecar of a host gives to the services for which no loopback address is left. Only a
//! sidecar without listeners has them, because nobody can listen on such an address.

use std::net::{IpAddr, Ipv4Addr};

use isthmus_mesh::{clusterset_ip::internal::host_candidates, name::ServiceName, persistent_map::PersistentMap};

#[derive(Clone, Debug, Default)]
pub(super) struct VirtualAddresses {
    by_service: PersistentMap<ServiceName, Ipv4Addr>,
    taken: PersistentMap<Ipv4Addr, ()>,
}

impl VirtualAddresses {
    pub(super) fn of(&self, service: &ServiceName) -> Option<IpAddr> {
        self.by_service.get(service).copied().map(IpAddr::V4)
    }

    /// Gives a service an address, unless it has one. The address is a hash of the name, so it outlasts a restart.
    pub(super) fn assign(&mut self, service: &ServiceName) {
        if !self.by_service.contains_key(service)
            && let Some(address) = host_candidates(service).find(|address| !self.taken.contains_key(address))
        {
            self.by_service.insert(service.clone(), address);
            self.taken.insert(address, ());
        }
    }

    pub(super) fn release(&mut self, service: &ServiceName) {
        if let Some(address) = self.by_service.remove(service) {
            self.taken.remove(&address);
        }
    }
}
