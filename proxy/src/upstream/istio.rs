//! How the proxy reaches a pod of Istio's, or a Service behind a waypoint of Istio's.

use std::net::{IpAddr, SocketAddr};

use isthmus_mesh::model::{
    ClientTlsMode,
    istio::{Account, Pod, Proxy, Waypoint},
};

/// The way to a server in Istio's mesh.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum IstioHop {
    /// To the application's port, without a mesh.
    Plaintext,
    /// To the application's port, with the mutual TLS of sidecars.
    Mtls {
        server: Account,
        /// Empty: the client names no server.
        server_name: String,
    },
    /// In a tunnel that ends at any of these addresses.
    Hbone { server: Account, addresses: Vec<IpAddr> },
}

impl IstioHop {
    /// Returns the way that Istio's own proxies take to an address of a pod. `mode` is that of a DestinationRule, and
    /// `server_name` gives the name for mutual TLS.
    pub(crate) fn to_pod(
        pod: &Pod,
        to: SocketAddr,
        mode: Option<ClientTlsMode>,
        server_name: impl FnOnce() -> String,
    ) -> Self {
        let server = pod.account.clone();
        match (&pod.proxy, mode) {
            // The TLS of a DestinationRule travels inside the tunnel.
            (Proxy::Ztunnel, _) => Self::Hbone { server, addresses: vec![to.ip()] },
            (_, Some(ClientTlsMode::IstioMutual)) => Self::Mtls { server, server_name: server_name() },
            (Proxy::Sidecar(ports), None) if ports.contains(to.port()) => {
                Self::Mtls { server, server_name: server_name() }
            }
            _ => Self::Plaintext,
        }
    }

    /// Returns the way through a waypoint.
    pub(crate) fn through(waypoint: &Waypoint) -> Self {
        Self::Hbone { server: waypoint.account.clone(), addresses: waypoint.pods.clone() }
    }
}

#[cfg(test)]
mod tests {
    use ClientTlsMode::{Disable, IstioMutual, Simple};
    use isthmus_mesh::model::CapturedPorts;

    use super::*;

    #[test]
    fn a_destination_rule_overrides_what_a_sidecar_expects_but_not_the_tunnel_to_ztunnel() {
        let sidecar = || Proxy::Sidecar(CapturedPorts::AllExcept([81].into()));
        for (proxy, port, mode, expected) in [
            (sidecar(), 80, None, "Mtls"),
            (sidecar(), 81, None, "Plaintext"),
            (sidecar(), 15020, None, "Plaintext"),
            (sidecar(), 81, Some(IstioMutual), "Mtls"),
            (sidecar(), 80, Some(Disable), "Plaintext"),
            (sidecar(), 80, Some(Simple), "Plaintext"),
            (Proxy::Gateway, 80, None, "Plaintext"),
            (Proxy::Gateway, 80, Some(IstioMutual), "Mtls"),
            (Proxy::Ztunnel, 80, Some(Disable), "Hbone"),
        ] {
            let pod = Pod {
                id: "db-0.shop".parse().unwrap(),
                addresses: vec![],
                account: Account { namespace: "shop".into(), name: "db".into() },
                proxy,
                workload: String::new(),
                labels: Default::default(),
            };
            let hop = IstioHop::to_pod(&pod, ([10, 0, 0, 1], port).into(), mode, String::new);
            assert!(format!("{hop:?}").starts_with(expected), "{:?} {port} {mode:?}: {hop:?}", pod.proxy);
        }
    }
}
