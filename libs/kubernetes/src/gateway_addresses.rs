//! The addresses at which other clusters reach this cluster's gateways, per transport. They are derived from the
//! gateways' Services and pods, so they need not be configured and follow every change.
//!
//! | the gateways have | advertised addresses |
//! | --- | --- |
//! | a Service of type LoadBalancer, or one per protocol | the IPs or host names of the load balancer, with the Service's port |
//! | a Service of type NodePort | up to five ready nodes, those with a gateway first, with the node port of each protocol |
//! | host ports | the nodes on which gateways run, with the host port |
//! | none of these | none: this cluster dials the others |

mod lookup;

use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
};

use isthmus_mesh::{model::EndpointState, statement::GatewayAddresses};

pub use self::lookup::{LookupError, lookup_tcp};
use crate::{
    cache::Cache,
    gateway_service::{Exposure, Transport},
    metadata::is_gateway,
    node::Node,
    pod::Pod,
};

/// At most this many nodes are advertised: enough that some are up, and few to dial.
const MAX_NODES: usize = 5;

/// Returns the gateways that are ready or draining; a draining one serves its tunnels until it ends. If there is none,
/// returns all gateways: an empty list would disconnect the cluster.
pub(crate) fn usable_gateways<'a>(cache: &'a Cache, namespace: &'a str) -> Vec<&'a Pod> {
    let all = all_gateways(cache, namespace);
    let usable: Vec<_> = all.iter().copied().filter(|pod| pod.state != EndpointState::Unready).collect();
    if usable.is_empty() { all } else { usable }
}

/// Returns the pods of the gateways, in any state.
pub(crate) fn all_gateways<'a>(cache: &'a Cache, namespace: &'a str) -> Vec<&'a Pod> {
    let of_namespace = cache.pods_in(namespace).map(|(_, pod)| pod);
    of_namespace.filter(|pod| is_gateway(|name| pod.labels.get(name).cloned())).collect()
}

/// The advertised addresses of the gateways in `namespace`.
#[must_use]
pub fn advertised(cache: &Cache, namespace: &str) -> GatewayAddresses {
    let pods = usable_gateways(cache, namespace);
    let mut gateways = GatewayAddresses::default();
    for (_, service) in cache.gateway_services(namespace) {
        for port in &service.ports {
            let addresses: Vec<_> = match (&service.exposure, port.node_port) {
                (Exposure::LoadBalancer(hosts), _) => {
                    hosts.iter().map(|host| join_host_port(host, port.port)).collect()
                }
                (Exposure::NodePort { only_local }, Some(node_port)) => {
                    let nodes = forwarding_nodes(cache, &pods, *only_local);
                    nodes.into_iter().map(|ip| socket_address(ip, node_port)).collect()
                }
                (Exposure::NodePort { .. }, None) => continue,
            };
            addresses.into_iter().for_each(|address| add_address(&mut gateways, port.transport, address));
        }
    }
    for pod in pods {
        let Some(ip) = node_of(cache, pod).and_then(|(_, node)| node.address) else { continue };
        for (transport, port) in &pod.host_ports {
            add_address(&mut gateways, *transport, socket_address(ip, *port));
        }
    }
    gateways
}

fn add_address(gateways: &mut GatewayAddresses, transport: Transport, address: String) {
    let list = match transport {
        Transport::Udp => &mut gateways.udp,
        Transport::Tcp => &mut gateways.tcp,
    };
    if !list.contains(&address) {
        list.push(address);
    }
}

fn socket_address(ip: IpAddr, port: u16) -> String {
    SocketAddr::new(ip, port).to_string()
}

fn join_host_port(host: &str, port: u16) -> String {
    host.parse().map_or_else(|_| format!("{host}:{port}"), |ip| socket_address(ip, port))
}

fn node_of<'a>(cache: &'a Cache, pod: &'a Pod) -> Option<(&'a str, &'a Node)> {
    let name = pod.node.as_deref()?;
    cache.node(name).map(|node| (name, node))
}

/// Returns the addresses of nodes that forward a node port to a gateway: nodes with a gateway first, then by name, so
/// that the selection is stable. If no node is ready, readiness is ignored.
fn forwarding_nodes(cache: &Cache, gateways: &[&Pod], only_local: bool) -> Vec<IpAddr> {
    let with_gateway: BTreeSet<_> =
        gateways.iter().filter_map(|pod| node_of(cache, pod)).map(|(name, _)| name).collect();
    let has_gateway = |name: &str| with_gateway.contains(name);
    let select = |is_ready: bool| {
        let mut nodes: Vec<_> = cache
            .nodes()
            .filter(|(name, node)| (!is_ready || node.is_ready) && (!only_local || has_gateway(name)))
            .filter_map(|(name, node)| Some((!has_gateway(name), name, node.address?)))
            .collect();
        nodes.sort_unstable();
        nodes.into_iter().take(MAX_NODES).map(|(_, _, ip)| ip).collect::<Vec<_>>()
    };
    let ready = select(true);
    if ready.is_empty() { select(false) } else { ready }
}

#[cfg(test)]
mod tests;
