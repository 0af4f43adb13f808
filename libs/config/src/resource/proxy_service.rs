//! A Service in the system namespace that leads pods without a sidecar to the cluster proxy. Its labels name the import
//! that it stands for, its cluster IP is the address of that import, and each `targetPort` is a listener of the proxy.
//! On Kubernetes, control writes these Services and reads them back like any other object.

use std::net::IpAddr;

use isthmus_mesh::{
    mcs::{PodName, PortProtocol},
    model::cluster_proxy::{LISTENER_PORTS, Listener},
    name::ServiceName,
};

use super::kubernetes::{ServicePort, ServiceSpec, TargetPort};

/// A Service of the cluster proxy.
#[derive(Clone, Debug, PartialEq)]
pub struct ProxyService {
    /// The import that it stands for.
    pub import: ServiceName,
    /// The pod of a headless import that it stands for. `None`: it stands for the whole import.
    pub pod: Option<PodName>,
    /// Its specification.
    pub spec: ServiceSpec,
}

impl ProxyService {
    /// Returns its cluster IPs.
    #[must_use]
    pub fn addresses(&self) -> Vec<IpAddr> {
        self.spec.addresses()
    }

    /// Returns a listener for each valid port.
    pub fn listeners(&self) -> impl Iterator<Item = Listener> {
        self.spec.ports.iter().filter_map(|port| self.listener(port))
    }

    fn listener(&self, port: &ServicePort) -> Option<Listener> {
        let Some(TargetPort::Number(listen)) = port.target_port else { return None };
        let protocol = PortProtocol::of_field(port.protocol.as_deref())?;
        let is_valid = protocol != PortProtocol::Sctp && LISTENER_PORTS.contains(&listen);
        is_valid.then(|| Listener { listen, protocol, port: port.port, pod: self.pod.clone() })
    }

    /// Returns the ports on which the proxy cannot listen: the path of each, and the reason.
    pub(super) fn validation_errors(&self) -> Vec<(String, String)> {
        let first = LISTENER_PORTS.start();
        let last = LISTENER_PORTS.end();
        let reason = format!("the cluster proxy needs TCP or UDP, and a targetPort from {first} to {last}");
        let invalid = self.spec.ports.iter().enumerate().filter(|(_, port)| self.listener(port).is_none());
        invalid.map(|(index, _)| (format!("spec.ports[{index}]"), reason.clone())).collect()
    }
}
