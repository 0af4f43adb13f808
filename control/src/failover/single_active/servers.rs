//! The local proxies that serve a single-active service, and what they report.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_mesh::{
    model::{
        Resource,
        cluster_proxy::{Replicas, ServedEndpoints},
    },
    name::{EndpointId, ServiceName},
    single_active::GateReport,
};
use isthmus_wire::feed::FenceReport;

use super::inputs::Inputs;

#[derive(Debug, Default)]
pub(super) struct Servers {
    /// The proxies that may have connections. A pod stays when it loses the labels of the service.
    pub(super) ids: BTreeSet<EndpointId>,
    /// The target ports of each local endpoint.
    pub(super) ports: BTreeMap<String, BTreeSet<u16>>,
    /// The last report on each stream.
    reports: BTreeMap<u64, GateReport>,
}

impl Servers {
    /// Finds the proxies, and returns the last report on each of their streams.
    pub(super) fn update(
        &mut self,
        service: &ServiceName,
        inputs: &Inputs<'_>,
    ) -> BTreeMap<String, Vec<Option<GateReport>>> {
        self.ids.retain(|id| inputs.workloads.contains_key(id));
        self.ports.clear();
        if let Some(Resource::Endpoints(endpoints)) = inputs.resource(&format!("endpoints/{service}")) {
            for endpoint in &endpoints.local {
                self.ids.insert(endpoint.id.clone());
                self.ports.insert(endpoint.id.to_string(), endpoint.targets.values().copied().collect());
            }
        }
        if inputs.resource(&ServedEndpoints::key(service)).is_some()
            && let Some(Resource::ClusterProxyReplicas(replicas)) = inputs.resource(Replicas::KEY)
        {
            let all = inputs.workloads.values();
            let proxies = all.filter(|one| replicas.addresses.iter().any(|address| address.ip() == one.inbound.ip()));
            self.ids.extend(proxies.map(|proxy| proxy.workload.clone()));
        }
        let reported = std::mem::take(&mut self.reports);
        let mut servers = BTreeMap::new();
        for id in &self.ids {
            let workload = inputs.workloads.get(id);
            let streams = workload.map(|one| inputs.clients.streams_of(id.as_str(), &one.identity)).unwrap_or_default();
            self.reports.extend(streams.iter().filter_map(|stream| Some((*stream, *reported.get(stream)?))));
            servers.insert(id.to_string(), streams.iter().map(|stream| reported.get(stream).copied()).collect());
        }
        servers
    }

    /// Records a report. Returns true if it is new.
    pub(super) fn record(&mut self, stream: u64, report: &FenceReport) -> bool {
        let FenceReport { round, ticket, is_open, is_closed, .. } = *report;
        let report = GateReport { round, ticket, is_open, is_closed };
        self.reports.insert(stream, report) != Some(report)
    }
}
