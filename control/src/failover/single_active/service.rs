//! One single-active service: finds its clusters and its proxies, and explains its state.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_api::{SwitchoverRequest, SwitchoverRow};
use isthmus_config::compile::{Resources, ServiceFailover};
use isthmus_core::{
    failover_policy::SwitchMode,
    model::{
        Fence, Resource,
        cluster_proxy::{Replicas, ServedEndpoints},
    },
    name::{ClusterName, EndpointId, ServiceName},
    single_active::{Command, GateReport, Participant, Surroundings},
    statement::single_active::{Record, View},
};
use isthmus_wire::feed::FenceReport;
use serde::{Deserialize, Serialize};

use crate::{clients::Clients, health::HealthTracker, registry, remote_clusters::RemoteClusters};

/// What control knows at a compilation.
pub(crate) struct Inputs<'a> {
    pub(crate) cluster: &'a ClusterName,
    /// False in a standby replica.
    pub(crate) is_leading: bool,
    /// `None`: they are not known yet.
    pub(crate) remote_clusters: Option<&'a RemoteClusters>,
    pub(crate) health: &'a HealthTracker,
    pub(crate) resources: &'a Resources,
    pub(crate) workloads: &'a registry::Endpoints,
    pub(crate) clients: &'a Clients,
}

impl Inputs<'_> {
    fn resource(&self, key: &str) -> Option<&Resource> {
        self.resources.get(key).map(AsRef::as_ref)
    }
}

/// What is kept on disk of a service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Saved {
    pub(super) record: Record,
    /// The other clusters that may have become active. A cluster stays when its endpoints expire.
    peers: BTreeSet<ClusterName>,
    /// The proxies that may have connections. A pod stays when it loses the labels of the service.
    servers: BTreeSet<EndpointId>,
}

impl Saved {
    pub(super) fn new(record: Record) -> Self {
        Self { record, peers: BTreeSet::new(), servers: BTreeSet::new() }
    }
}

#[derive(Debug)]
pub(super) struct Service {
    name: ServiceName,
    cluster: ClusterName,
    mode: SwitchMode,
    participant: Participant,
    around: Surroundings,
    /// The last report on each stream.
    reports: BTreeMap<u64, GateReport>,
    /// False if this cluster only calls the service.
    may_serve: bool,
    /// False until the statements of the other clusters have arrived.
    knows_peers: bool,
    has_unmeshed_endpoints: bool,
}

impl Service {
    pub(super) fn new(name: &ServiceName, cluster: &ClusterName, record: &Record) -> Self {
        Self {
            name: name.clone(),
            cluster: cluster.clone(),
            mode: SwitchMode::default(),
            participant: Participant::new(cluster.clone(), record.clone(), fastrand::u64(..)),
            around: Surroundings::default(),
            reports: BTreeMap::new(),
            may_serve: false,
            knows_peers: false,
            has_unmeshed_endpoints: false,
        }
    }

    pub(super) fn advance(
        &mut self,
        saved: &mut Saved,
        failover: &ServiceFailover,
        mode: SwitchMode,
        inputs: &Inputs<'_>,
    ) {
        let list = &failover.tier_list;
        // The allowed regions may differ from cluster to cluster, so only `never` takes a cluster's say.
        let exporters = list.clusters().map(|cluster| &cluster.name).chain(list.excluded.keys());
        saved.peers.extend(exporters.cloned());
        saved.peers.retain(|peer| !failover.policy.constraints.never.contains(peer));
        saved.peers.insert(saved.record.active.clone());
        // A cluster that has handed the service over must go on publishing that.
        self.may_serve |= saved.peers.remove(&self.cluster);
        self.mode = mode;
        self.knows_peers = inputs.remote_clusters.is_some();
        self.has_unmeshed_endpoints = inputs.resource(&format!("unmeshed/{}", self.name)).is_some();
        let is_lost = |cluster: &ClusterName| inputs.health.health_of(cluster).is_some_and(|(is_lost, ..)| is_lost);
        let ready = list.clusters().filter(|cluster| cluster.healthy > 0 && !is_lost(&cluster.name));
        self.around = Surroundings {
            may_decide: inputs.is_leading && inputs.remote_clusters.is_some(),
            peers: self.peers(saved, inputs),
            servers: self.servers(saved, inputs),
            ready: ready.filter(|_| mode == SwitchMode::FollowReadiness).map(|cluster| cluster.name.clone()).collect(),
        };
        self.participant.learn(&saved.record);
        self.participant.advance(&self.around);
        saved.record = self.participant.record().clone();
    }

    fn peers(&self, saved: &mut Saved, inputs: &Inputs<'_>) -> BTreeMap<ClusterName, Option<View>> {
        let contents = |peer: &ClusterName| inputs.remote_clusters?.contents.get(peer);
        let view = |peer: &ClusterName| contents(peer)?.get("card")?.cluster_info()?.single_active.get(&self.name);
        if let Some(remote) = inputs.remote_clusters {
            let exports = |peer: &ClusterName| contents(peer).is_none_or(|all| all.services().contains_key(&self.name));
            saved.peers.retain(|peer| remote.memberships.contains_key(peer) && (exports(peer) || view(peer).is_some()));
        }
        saved.peers.iter().map(|peer| (peer.clone(), view(peer).cloned())).collect()
    }

    fn servers(&mut self, saved: &mut Saved, inputs: &Inputs<'_>) -> BTreeMap<String, Vec<Option<GateReport>>> {
        saved.servers.retain(|id| inputs.workloads.contains_key(id));
        if let Some(Resource::Endpoints(endpoints)) = inputs.resource(&format!("endpoints/{}", self.name)) {
            saved.servers.extend(endpoints.local.iter().map(|endpoint| endpoint.id.clone()));
        }
        if inputs.resource(&ServedEndpoints::key(&self.name)).is_some()
            && let Some(Resource::ClusterProxyReplicas(replicas)) = inputs.resource(Replicas::KEY)
        {
            let all = inputs.workloads.values();
            let proxies = all.filter(|one| replicas.addresses.iter().any(|address| address.ip() == one.inbound.ip()));
            saved.servers.extend(proxies.map(|proxy| proxy.workload.clone()));
        }
        let reported = std::mem::take(&mut self.reports);
        let mut servers = BTreeMap::new();
        for id in &saved.servers {
            let workload = inputs.workloads.get(id);
            let streams = workload.map(|one| inputs.clients.streams_of(id.as_str(), &one.identity)).unwrap_or_default();
            self.reports.extend(streams.iter().filter_map(|stream| Some((*stream, *reported.get(stream)?))));
            servers.insert(id.to_string(), streams.iter().map(|stream| reported.get(stream).copied()).collect());
        }
        servers
    }

    pub(super) fn record(&mut self, stream: u64, proxy: &str, report: &FenceReport) -> bool {
        let FenceReport { round, ticket, is_open, is_closed, .. } = *report;
        let report = GateReport { round, ticket, is_open, is_closed };
        self.around.servers.contains_key(proxy) && self.reports.insert(stream, report) != Some(report)
    }

    pub(super) fn handle(&mut self, request: &SwitchoverRequest) -> Result<Record, String> {
        let Self { name, cluster, .. } = &*self;
        if !self.may_serve {
            return Err(format!("{cluster} cannot serve {name}: it lacks the Service, or the policy excludes it"));
        }
        if !self.around.may_decide {
            return Err(format!("control of {cluster} does not know the other clusters; start its federation member"));
        }
        if self.mode == SwitchMode::FollowReadiness && matches!(request.command, Command::Begin(_)) {
            return Err(format!("{name} follows the readiness of its endpoints; switch with the database's manager"));
        }
        self.participant.handle(&request.command, request.term, &self.around).map_err(|refusal| refusal.to_string())?;
        Ok(self.participant.record().clone())
    }

    /// Returns the endpoints of a standby without the proxies that are connected and do not report, if there are any.
    /// Older proxies know no fences, but refuse a service of which they are no endpoint.
    pub(super) fn without_older_proxies(&self, resources: &Resources) -> Option<Resource> {
        if self.participant.record().active == self.cluster || !self.knows_peers {
            return None;
        }
        let key = format!("endpoints/{}", self.name);
        let Resource::Endpoints(all) = &**resources.get(key.as_str())? else { return None };
        let mut kept = all.clone();
        let servers = &self.around.servers;
        kept.local.retain(|endpoint| servers.get(endpoint.id.as_str()).is_none_or(|reports| !reports.contains(&None)));
        (kept != *all).then_some(Resource::Endpoints(kept))
    }

    pub(super) fn fence(&self) -> Fence {
        self.participant.fence(&self.around)
    }

    pub(super) fn view(&self) -> Option<View> {
        self.may_serve.then(|| self.participant.view(&self.around))
    }

    pub(super) fn row(&self) -> SwitchoverRow {
        SwitchoverRow {
            service: self.name.clone(),
            cluster: self.cluster.clone(),
            mode: self.mode,
            record: self.participant.record().clone(),
            confirmed: self.participant.is_confirmed(&self.around),
            serving: self.participant.is_serving(),
            problems: self.problems(),
        }
    }

    fn problems(&self) -> Vec<String> {
        let Self { cluster, participant, around, .. } = self;
        let record = participant.record();
        let active = &record.active;
        let mut problems = vec![];
        for (peer, _) in around.peers.iter().filter(|(_, view)| view.is_none()) {
            problems.push(format!("{peer} does not enforce singleActive; upgrade it, and let the policy apply there"));
        }
        if around.ready.len() > 1 {
            let ready = Vec::from_iter(around.ready.iter().map(ClusterName::as_str)).join(" and ");
            problems.push(format!("{ready} have ready endpoints, so {active} stays active; check for two primaries"));
        }
        if self.has_unmeshed_endpoints {
            problems.push(format!("{cluster} has endpoints without a proxy, which cannot refuse local clients"));
        }
        if !around.may_decide {
            return problems;
        }
        if active != cluster && !around.peers.contains_key(active) {
            problems.push(format!("{active} does not export the service; export it, or force a switchover"));
        }
        let unanswered = participant.unanswered(around).join(", ");
        if self.may_serve && !unanswered.is_empty() {
            let effect = if participant.is_serving() { "hand the service over" } else { "serve" };
            problems
                .push(format!("{cluster} cannot {effect} until it hears from {unanswered}, or a switchover is forced"));
        }
        let unclosed = participant.unclosed(around).join(", ");
        if !record.is_served_by(cluster) && !unclosed.is_empty() {
            problems.push(format!(
                "these proxies of {cluster} have not confirmed that they are closed, and may be down or older than 0.4.0: {unclosed}"
            ));
        }
        problems
    }
}
