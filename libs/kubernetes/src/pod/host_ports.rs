//! The TCP ports of a node that lead to a pod.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
};

use isthmus_mesh::model::Workload;

use super::{Spec, Status};
use crate::gateway_service::Transport;

/// Returns the container's port for each address and port of the node.
pub(super) fn mappings(spec: &Spec, status: &Status) -> BTreeMap<SocketAddr, u16> {
    let texts = status.host_ips.iter().map(|address| &address.ip).chain(&status.host_ip);
    let of_node: Vec<IpAddr> = texts.filter_map(|text| text.parse().ok()).collect();
    // The kubelet maps no ports of init containers.
    let ports = spec.containers.iter().flat_map(|container| &container.ports);
    let tcp = ports.filter(|port| Transport::from_protocol(port.protocol.as_deref()) == Some(Transport::Tcp));
    let mut mappings = BTreeMap::new();
    for port in tcp {
        let Some(on_host) = port.host_port.filter(|on_host| *on_host != 0) else { continue };
        // `hostIP` only selects among the addresses of the node. Otherwise a pod could attract the calls to any address.
        let is_selected = |address: &&IpAddr| match port.host_ip.parse::<IpAddr>() {
            Ok(named) if named.is_unspecified() => named.is_ipv4() == address.is_ipv4(),
            Ok(named) => named == **address,
            Err(_) => true,
        };
        for address in of_node.iter().filter(is_selected) {
            mappings.insert(SocketAddr::new(*address, on_host), port.container_port);
        }
    }
    mappings.into_iter().take(Workload::MAX_HOST_PORTS).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn a_host_port_is_mapped_only_at_addresses_of_the_node() {
        let ports = json!([
            {"containerPort": 80, "hostPort": 1},
            {"containerPort": 81, "hostPort": 2, "hostIP": "0.0.0.0"},
            {"containerPort": 82, "hostPort": 3, "hostIP": "192.0.2.1"},
            {"containerPort": 83, "hostPort": 4, "protocol": "UDP"},
            {"containerPort": 84},
        ]);
        let spec = from_value(json!({"containers": [{"ports": ports}]})).unwrap();
        let status =
            from_value(json!({"hostIP": "10.0.0.1", "hostIPs": [{"ip": "10.0.0.1"}, {"ip": "fd00::1"}]})).unwrap();
        assert_eq!(json!(mappings(&spec, &status)), json!({"10.0.0.1:1": 80, "[fd00::1]:1": 80, "10.0.0.1:2": 81}));
    }
}
