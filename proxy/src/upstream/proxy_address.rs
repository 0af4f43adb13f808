//! Where the proxy of a local workload is dialled.

use std::net::{IpAddr, SocketAddr};

use isthmus_mesh::model::Workload;

/// The ways to the proxy that guards one port of an application.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ProxyAddress {
    /// The proxy's own port. The application is called at the same IP address.
    pub(crate) inbound: SocketAddr,
    /// The port of the application, if the proxy accepts mutual TLS there too.
    pub(crate) application_port: Option<u16>,
}

impl ProxyAddress {
    /// Returns the ways to a port of a pod, in this address family if the pod has it. `own` is the client's address.
    pub(crate) fn of_pod(pod: &Workload, port: u16, is_ipv6: bool, own: IpAddr) -> Self {
        let address = pod.addresses().find(|address| address.is_ipv6() == is_ipv6).unwrap_or(pod.address.ip());
        Self {
            inbound: SocketAddr::new(address, pod.address.port()),
            // A call of a pod to itself is not captured on its way in.
            application_port: (pod.accepts_mtls_at(port) && pod.address.ip() != own).then_some(port),
        }
    }
}
