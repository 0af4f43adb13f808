//! A service without its routing. The compiler keeps one for each service of the mesh, and it is much smaller than a
//! [`Service`].

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr},
};

use isthmus_mesh::{
    model::{Service, TrafficPolicy},
    name::ServiceName,
    statement::{Consumers, Port},
};

/// The fields of a [`Service`] that do not depend on routes and rules.
#[derive(Clone, Debug)]
pub(crate) struct ServiceHead {
    pub(crate) name: ServiceName,
    pub(crate) global: bool,
    pub(crate) clusterset: bool,
    pub(crate) address_index: Option<u16>,
    pub(crate) clusterset_ip: Option<Ipv4Addr>,
    pub(crate) cluster_ips: Vec<IpAddr>,
    pub(crate) ports: Vec<Port>,
    pub(crate) exported: Option<Consumers>,
}

impl ServiceHead {
    /// Returns the service with no routes and the default policy.
    pub(crate) fn to_service(&self) -> Service {
        let Self { name, global, clusterset, address_index, clusterset_ip, cluster_ips, ports, exported } =
            self.clone();
        Service {
            name,
            global,
            clusterset,
            address_index,
            clusterset_ip,
            cluster_ips,
            ports,
            exported,
            routes: vec![],
            stream_routes: vec![],
            added_ports: vec![],
            grpc_web_ports: vec![],
            subsets: BTreeMap::new(),
            policy: TrafficPolicy::default(),
        }
    }

    /// Does what [`Service::missing_port`] does.
    pub(crate) fn missing_port(&self, port: u16) -> Option<String> {
        if self.ports.iter().any(|known| known.port == port) {
            return None;
        }
        self.to_service().missing_port(port)
    }
}
