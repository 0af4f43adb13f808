//! The settings of the local cluster, from its configuration, resolved host names, and Kubernetes.

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    ops::Deref,
};

use isthmus_config::compile::{self, LocalCluster};
use isthmus_kubernetes::Topology;
use isthmus_mesh::{model::Service, service_address};

/// The settings of the local cluster.
#[derive(Clone, Debug)]
pub struct LocalSettings {
    /// The settings that are compiled.
    pub core: compile::LocalCluster,
    /// The workload for which DNS returns service addresses, if they differ by workload.
    pub dns_for: Option<IpAddr>,
}

impl Deref for LocalSettings {
    type Target = compile::LocalCluster;
    fn deref(&self) -> &compile::LocalCluster {
        &self.core
    }
}

impl LocalSettings {
    /// Returns the address that the DNS of the cluster has for a service.
    #[must_use]
    pub fn service_address(&self, service: &Service) -> Option<Ipv4Addr> {
        service_address::on_workload(self.dns_for?, service.address_index?)
    }
}

/// The addresses of host names in the configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResolvedAddresses {
    /// The local federation member.
    pub member: Option<SocketAddr>,
    /// The local gateways.
    pub gateways: Vec<SocketAddr>,
}

/// The settings in force, with what they are made of. A change of the two open fields counts from the next refresh.
#[derive(Debug)]
pub(super) struct EffectiveSettings {
    pub(super) configured: LocalCluster,
    pub(super) resolved: ResolvedAddresses,
    in_force: LocalSettings,
}

impl EffectiveSettings {
    pub(super) fn new(settings: LocalSettings) -> Self {
        Self { configured: settings.core.clone(), resolved: ResolvedAddresses::default(), in_force: settings }
    }

    pub(super) fn refresh(&mut self, topology: Option<&Topology>) {
        self.in_force.core = effective_settings(&self.configured, &self.resolved, topology);
    }
}

impl Deref for EffectiveSettings {
    type Target = LocalSettings;
    fn deref(&self) -> &LocalSettings {
        &self.in_force
    }
}

/// Returns the settings in force. Addresses and zones that are not configured come from Kubernetes.
fn effective_settings(
    configured: &LocalCluster,
    resolved: &ResolvedAddresses,
    topology: Option<&Topology>,
) -> LocalCluster {
    let no_topology = Topology::default();
    let topology = topology.unwrap_or(&no_topology);
    let gateways = [&resolved.gateways, &configured.gateways, &topology.gateways];
    // If the configuration names only UDP or only TCP addresses, the other transport is not open.
    let advertised_gateways = if configured.advertised_gateways.is_empty() {
        &topology.advertised_gateways
    } else {
        &configured.advertised_gateways
    };
    let zones = if configured.zones.is_empty() { &topology.zones } else { &configured.zones };
    LocalCluster {
        federation_member: resolved.member.or(configured.federation_member),
        gateways: gateways.into_iter().find(|addresses| !addresses.is_empty()).cloned().unwrap_or_default(),
        advertised_gateways: advertised_gateways.clone(),
        zones: zones.clone(),
        nodes: (*topology.node_localities).clone(),
        ..configured.clone()
    }
}

#[cfg(test)]
mod tests {
    use isthmus_mesh::statement::GatewayAddresses;

    use super::*;

    fn configured() -> LocalCluster {
        LocalCluster {
            mesh: "mesh.test".parse().unwrap(),
            cluster: "us-east".parse().unwrap(),
            region: "us-east".into(),
            zones: vec![],
            nodes: Default::default(),
            gateways: vec![],
            advertised_gateways: GatewayAddresses::default(),
            federation_member: None,
            roots: vec![],
            revocation_lists: vec![],
            commit: String::new(),
            mesh_config: Default::default(),
            istio: None,
        }
    }

    fn address(text: &str) -> SocketAddr {
        text.parse().unwrap()
    }

    #[test]
    fn unset_addresses_and_zones_come_from_kubernetes() {
        let topology = Topology {
            gateways: vec![address("10.0.0.1:15444")],
            advertised_gateways: GatewayAddresses::udp_and_tcp(vec!["lb.example:15443".into()]),
            zones: vec!["east-a".into()],
            node_localities: std::sync::Arc::new([("n1".to_owned(), Default::default())].into()),
            ..Topology::default()
        };
        let settings = effective_settings(&configured(), &ResolvedAddresses::default(), Some(&topology));
        assert_eq!(
            (settings.gateways, settings.advertised_gateways),
            (topology.gateways.clone(), topology.advertised_gateways.clone())
        );
        assert_eq!((settings.zones, settings.nodes), (topology.zones.clone(), (*topology.node_localities).clone()));
        let edge = GatewayAddresses { udp: vec!["edge:443".into()], tcp: vec![] };
        let configured =
            LocalCluster { advertised_gateways: edge, gateways: vec![address("10.9.9.9:1")], ..configured() };
        let settings = effective_settings(&configured, &ResolvedAddresses::default(), Some(&topology));
        assert_eq!(
            (settings.gateways, settings.advertised_gateways),
            (configured.gateways.clone(), configured.advertised_gateways.clone())
        );
        let resolved =
            ResolvedAddresses { member: Some(address("10.0.0.5:15050")), gateways: vec![address("10.9.9.8:1")] };
        let settings = effective_settings(&configured, &resolved, None);
        assert_eq!((settings.gateways, settings.federation_member), (resolved.gateways, resolved.member));
    }
}
