//! Restricts the failover decision for a service to the clusters that export a port.

use std::borrow::Cow;

use isthmus_mesh::{
    mcs::PortProtocol,
    model::{Failover, Import, Service},
    name::{ClusterName, HostScope},
};

use super::context::Context;

/// Who exports which port of a service.
#[derive(Clone, Copy)]
pub(super) struct Exporters<'a> {
    service: &'a Service,
    /// `None`: all exporters have the ports of the service.
    import: Option<&'a Import>,
    local_cluster: &'a ClusterName,
    /// True if the local endpoints serve the name of the clusterset.
    has_local_endpoints: bool,
}

/// A port of a service. `None` stands for every TCP port that all clusters have.
pub(super) type CalledPort = Option<(PortProtocol, u16)>;

impl<'a> Exporters<'a> {
    pub(super) fn new(context: &'a Context, service: &'a Service, import: Option<&'a Import>) -> Self {
        // A local Service that is not exported is no part of the import. A global Service asks for both to be merged.
        let is_only_namesake = service.clusterset && service.exported.is_none() && !service.global;
        let has_local_endpoints = !(is_only_namesake && context.addressing.tells_scopes_apart());
        Self { service, import, local_cluster: &context.common.cluster, has_local_endpoints }
    }

    /// Returns the TCP ports that some cluster lacks.
    pub(super) fn partial_ports(&self) -> impl Iterator<Item = u16> {
        let is_partial = |port: &u16| {
            let port = self.service.target_of_added(*port).unwrap_or(*port);
            self.import.is_some_and(|import| {
                let imported = import.port(PortProtocol::Tcp, port);
                import.remote_only_ports.contains(&port) || imported.is_none_or(|one| one.clusters.is_some())
            })
        };
        self.service.all_ports().map(|port| port.port).filter(is_partial)
    }

    /// Returns the decision without the clusters to which a port does not lead.
    pub(super) fn restrict<'f>(
        &self,
        failover: Option<&'f Failover>,
        port: CalledPort,
        scope: HostScope,
    ) -> Option<Cow<'f, Failover>> {
        let Some(failover) = failover else {
            // Without a decision only the local cluster is used, so an empty decision has to rule that out.
            let nowhere = || Failover { service: self.service.name.clone(), tiers: vec![], when_nothing_healthy: None };
            return (!self.leads_to(self.local_cluster, port, scope)).then(|| Cow::Owned(nowhere()));
        };
        let mut clusters = failover.tiers.iter().flat_map(|tier| &tier.clusters);
        if clusters.all(|cluster| self.leads_to(&cluster.name, port, scope)) {
            return Some(Cow::Borrowed(failover));
        }
        let mut restricted = failover.clone();
        for tier in &mut restricted.tiers {
            tier.clusters.retain(|cluster| self.leads_to(&cluster.name, port, scope));
        }
        restricted.tiers.retain(|tier| !tier.clusters.is_empty());
        Some(Cow::Owned(restricted))
    }

    fn leads_to(&self, cluster: &ClusterName, port: CalledPort, scope: HostScope) -> bool {
        let is_local = cluster == self.local_cluster;
        let serves_scope = !is_local || scope == HostScope::Cluster || self.has_local_endpoints;
        let Some((import, (protocol, port))) = self.import.zip(port) else { return serves_scope };
        match protocol {
            PortProtocol::Tcp => {
                let port = self.service.target_of_added(port).unwrap_or(port);
                // The local Service keeps its own ports, also one that has lost a conflict.
                if is_local {
                    return serves_scope && !import.remote_only_ports.contains(&port);
                }
                import.port(protocol, port).is_some_and(|one| one.leads_to(cluster))
            }
            _ => {
                let is_exporter = !is_local || self.service.exported.is_some();
                is_exporter && import.port(protocol, port).is_some_and(|one| one.leads_to(cluster))
            }
        }
    }
}
