//! The addresses on which the proxy listens for one port of a service or pod: those of the sidecar of a host, and the ports
//! of the cluster proxy. Captured connections need none, because the kernel knows their destination.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use isthmus_mesh::{
    mcs::{PodName, PortProtocol},
    model::{Import, Pods, cluster_proxy::Listeners},
    name::ServiceName,
    persistent_map::PersistentMap,
    service_address,
};

use super::{context::Context, inputs::Summary, pod_addresses::PodAddresses};

/// An address with its protocol, TCP or UDP.
pub(crate) type ListenAddress = (SocketAddr, PortProtocol);

/// All frontends. Workers compare two versions to open and close their listeners.
pub(crate) type Frontends = PersistentMap<ListenAddress, Arc<Frontend>>;

/// What the clients of a listener call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Frontend {
    pub(crate) service: ServiceName,
    /// The port that the clients have connected to.
    pub(crate) port: u16,
    /// `None`: they call the service.
    pub(crate) pod: Option<PodName>,
}

/// The listeners of each service, for removing them.
#[derive(Default)]
pub(super) struct FrontendIndex(BTreeMap<ServiceName, Vec<ListenAddress>>);

impl FrontendIndex {
    /// Replaces the frontends of a service.
    pub(super) fn replace(&mut self, all: &mut Frontends, name: &ServiceName, new: BTreeMap<ListenAddress, Frontend>) {
        for address in self.0.remove(name).into_iter().flatten().filter(|address| !new.contains_key(address)) {
            // Another service may have taken the address over in the same update.
            if all.get(&address).is_some_and(|frontend| frontend.service == *name) {
                all.remove(&address);
            }
        }
        if !new.is_empty() {
            self.0.insert(name.clone(), new.keys().copied().collect());
        }
        for (address, frontend) in new {
            all.set(address, Some(frontend));
        }
    }
}

/// Returns the frontends of the cluster proxy for an import.
pub(super) fn of_cluster_proxy(context: &Context, listeners: Listeners) -> BTreeMap<ListenAddress, Frontend> {
    let Listeners { service, listeners } = listeners;
    let frontends = listeners.into_iter().map(|listener| {
        let address = SocketAddr::new(context.common.address, listener.listen);
        ((address, listener.protocol), Frontend { service: service.clone(), port: listener.port, pod: listener.pod })
    });
    frontends.collect()
}

/// Returns the loopback address that the sidecar of a host has for a service.
pub(super) fn loopback_address(context: &Context, service: &Summary) -> Option<IpAddr> {
    service_address::on_workload(context.common.address, service.address_index?).map(IpAddr::V4)
}

/// Returns the frontends of the sidecar of a host for a service at these addresses, and for its pods.
pub(super) fn of_host(
    addresses: impl Iterator<Item = IpAddr>,
    name: &ServiceName,
    service: &Summary,
    pods: Option<&Pods>,
    pod_addresses: &PodAddresses,
) -> BTreeMap<ListenAddress, Frontend> {
    let mut frontends = BTreeMap::new();
    let mut add = |address: IpAddr, protocol, port, pod: Option<&PodName>| {
        let frontend = Frontend { service: name.clone(), port, pod: pod.cloned() };
        frontends.insert((SocketAddr::new(address, port), protocol), frontend);
    };
    let imported = || service.import.iter().flat_map(|import| &import.ports).map(|one| &one.port);
    for address in addresses {
        service.ports.iter().for_each(|(_, port)| add(address, PortProtocol::Tcp, *port, None));
        let udp = service.import.iter().flat_map(|import| Import::ports_of(import, PortProtocol::Udp));
        udp.for_each(|one| add(address, PortProtocol::Udp, one.port.port, None));
    }
    for pod in pods.into_iter().flat_map(|pods| &pods.pods) {
        let Some(address) = pod_addresses.of(name, &pod.name) else { continue };
        for port in imported() {
            add(address, port.protocol, port.port, Some(&pod.name));
            add(address, port.protocol, port.pod_port(), Some(&pod.name));
        }
    }
    frontends
}
