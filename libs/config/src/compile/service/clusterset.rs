//! Everything that exports add to one service: the local export, the import, their resources and their statements.

use isthmus_mesh::{
    model::{Endpoints, Resource, cluster_proxy::ServedEndpoints},
    name::ServiceName,
    statement::{Content, Port},
};

use super::{
    Addresses, Sources,
    export::{Exporter, LocalExport},
    import::{self, Exports},
    summaries,
};
use crate::compile::{
    ServiceImport,
    draft::Draft,
    finding::{Finding, Kind},
    inputs::remote::Published,
};

/// The kinds in the keys of the resources that [`ClusterSet`] may have.
pub(crate) const RESOURCE_KINDS: [&str; 5] =
    ["import", "pods", "udp", "cluster-proxy/endpoints", "cluster-proxy/listeners"];

/// What the exports of all clusters make of a service. The default is that of a service that nobody exports.
#[derive(Default)]
pub(crate) struct ClusterSet {
    pub(crate) import: Option<ServiceImport>,
    /// The TCP ports that other clusters contribute to the import.
    pub(crate) remote_ports: Vec<Port>,
    pub(crate) resources: Vec<Resource>,
    /// The local export and its summaries.
    pub(crate) contents: Vec<Content>,
    pub(crate) findings: Vec<Finding>,
}

impl ClusterSet {
    /// `endpoints` also has those without a sidecar.
    pub(crate) fn new(
        name: &ServiceName,
        draft: Option<&Draft>,
        sources: Sources<'_>,
        published: &Published<'_>,
        endpoints: &Endpoints,
        addresses: Addresses,
    ) -> Self {
        let mut set = Self::default();
        let local = draft.and_then(|draft| set.export(name, draft, sources, endpoints));
        let remote = &published.accepted_exports(sources.context.importer());
        let exports = Exports { local_cluster: &sources.context.local_cluster, local: local.as_ref(), remote };
        let Some(merged) = exports.merge() else { return set };
        if let Some(draft) = draft.filter(|_| local.is_some()) {
            for conflict in import::conflicts_of(exports, &merged, published.exports().collect()) {
                let kind = Kind::ExportConflict(conflict.kind);
                set.findings.extend(draft.export_locations.iter().map(|at| at.finding(kind, conflict.message.clone())));
            }
        }
        let objects = sources.objects.of_service(name);
        let import = exports.import(&merged, endpoints, addresses.clusterset_ip, objects);
        let local_ports = draft.filter(|draft| draft.defined).map(|draft| draft.ports.as_slice());
        set.resources.extend(import::resources(name, &import, &merged, local_ports, objects));
        Self { import: Some(import), remote_ports: exports.tcp_ports(&merged), ..set }
    }

    /// Adds what belongs to the local export, if there is one.
    fn export(
        &mut self,
        name: &ServiceName,
        draft: &Draft,
        sources: Sources<'_>,
        endpoints: &Endpoints,
    ) -> Option<LocalExport> {
        let Sources { inputs, context, objects, .. } = sources;
        let candidates = sources.candidates(name.namespace());
        let exporter = Exporter::new(name, draft, objects.of_service(name), &candidates)?;
        let mut export = exporter.build(&endpoints.local, inputs, context.cluster_proxy.as_ref(), &mut self.findings);
        self.contents = summaries::export_contents(name, draft, &export);
        self.resources.extend(export.udp_targets.take().map(Resource::UdpTargets));
        let served = std::mem::take(&mut export.served);
        if !served.is_empty() {
            let served = ServedEndpoints { service: name.clone(), endpoints: served };
            self.resources.push(Resource::ClusterProxyEndpoints(served));
        }
        Some(export)
    }
}
