//! One single-active service: finds its clusters and its proxies.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_api::{SwitchoverRequest, SwitchoverRow};
use isthmus_config::compile::{Contents, Resources, ServiceFailover};
use isthmus_dashboard::summary::ReportedProblem;
use isthmus_mesh::{
    failover_policy::SwitchMode,
    model::{
        ClusterHealth, Fence, Resource,
        cluster_proxy::{Replicas, ServedEndpoints},
    },
    name::{ClusterName, EndpointId, ServiceName},
    single_active::{Command, GateReport, Participant, Surroundings},
    statement::{
        Content,
        single_active::{Record, Term, View},
    },
};
use isthmus_wire::feed::FenceReport;
use serde::{Deserialize, Serialize};

use super::{problems::Situation, store::Store};
use crate::{clients::Clients, health::HealthTracker, registry, remote_clusters::RemoteClusters};

/// How long control waits after its start for the other clusters, which may know of a forced switchover.
const PEER_WAIT_MS: u64 = 10_000;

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
    /// The statements of this cluster.
    pub(crate) contents: &'a Contents,
    pub(crate) store: &'a Store,
    /// The time since control started.
    pub(crate) now_ms: u64,
    pub(crate) unix_ms: u64,
}

impl Inputs<'_> {
    fn resource(&self, key: &str) -> Option<&Resource> {
        self.resources.get(key).map(AsRef::as_ref)
    }

    fn is_unheard(&self, cluster: &ClusterName) -> bool {
        use ClusterHealth::{ControlUnreachable, Down, FederationDown};
        matches!(self.health.health_of(cluster), Some((_, FederationDown | ControlUnreachable | Down, _)))
    }

    /// Returns true if a policy or an export that the other clusters lack is really gone. Just after a start, their
    /// statements come from a file that may be some seconds behind.
    pub(super) fn is_settled(&self) -> bool {
        self.remote_clusters.is_some() && self.now_ms >= PEER_WAIT_MS
    }

    /// Returns true if a policy with `singleActive` lists a service, which need not exist.
    pub(super) fn is_named_by_policy(&self, service: &ServiceName) -> bool {
        const PREFIX: &str = "failover-policy/";
        let local = self.contents.range(PREFIX.to_owned()..).take_while(|(key, _)| key.starts_with(PREFIX));
        let remote = self.remote_clusters.into_iter().flat_map(|remote| remote.contents.values());
        local.map(|(_, content)| content).chain(remote.flat_map(|contents| contents.others())).any(|content| {
            let Content::FailoverPolicy(policy) = &**content else { return false };
            let names = &policy.spec.services.names;
            let is_listed = policy.namespace == service.namespace() && names.iter().any(|name| name == service.name());
            policy.spec.single_active.is_some() && (is_listed || names.contains(&service.to_string()))
        })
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

    /// Follows a corrected `initialCluster`. A name that no member has cannot have served, and cannot hand over.
    pub(super) fn correct(&mut self, initial: &ClusterName, is_member: impl Fn(&ClusterName) -> bool) {
        if self.record.term == Term::default() && !is_member(&self.record.active) && is_member(initial) {
            self.record = Record { term: Term { forced: 0, step: 1 }, ..Record::initial(initial.clone()) };
        }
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
    is_ready: bool,
    has_unmeshed_endpoints: bool,
    /// The target ports of each local endpoint.
    ports: BTreeMap<String, BTreeSet<u16>>,
    /// The peers that have lost their traffic.
    lost: BTreeSet<ClusterName>,
    /// The peers whose control plane or federation member is away.
    unheard: Vec<ClusterName>,
    store_error: Option<String>,
    waits_until_ms: u64,
}

impl Service {
    pub(super) fn new(name: &ServiceName, record: &Record, inputs: &Inputs<'_>) -> Self {
        let cluster = inputs.cluster;
        Self {
            name: name.clone(),
            cluster: cluster.clone(),
            mode: SwitchMode::default(),
            participant: Participant::new(cluster.clone(), record.clone(), fastrand::u64(..)),
            around: Surroundings::default(),
            reports: BTreeMap::new(),
            may_serve: false,
            knows_peers: false,
            is_ready: false,
            has_unmeshed_endpoints: false,
            ports: BTreeMap::new(),
            lost: BTreeSet::new(),
            unheard: vec![],
            store_error: None,
            waits_until_ms: inputs.now_ms + PEER_WAIT_MS,
        }
    }

    pub(super) fn is_due(&self, now_ms: u64) -> bool {
        !self.around.has_waited && now_ms >= self.waits_until_ms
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
        self.is_ready = list.clusters().any(|cluster| cluster.name == self.cluster && cluster.healthy > 0);
        self.knows_peers = inputs.remote_clusters.is_some();
        self.has_unmeshed_endpoints = inputs.resource(&format!("unmeshed/{}", self.name)).is_some();
        let is_lost = |cluster: &ClusterName| inputs.health.health_of(cluster).is_some_and(|(is_lost, ..)| is_lost);
        let ready = list.clusters().filter(|cluster| cluster.healthy > 0 && !is_lost(&cluster.name));
        self.lost = saved.peers.iter().filter(|peer| is_lost(peer)).cloned().collect();
        self.unheard = saved.peers.iter().filter(|peer| inputs.is_unheard(peer)).cloned().collect();
        self.store_error.clone_from(&inputs.store.error);
        self.around = Surroundings {
            stored: inputs.store.current(&self.name).cloned(),
            has_waited: inputs.now_ms >= self.waits_until_ms,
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
        if let Some(remote) = inputs.remote_clusters.filter(|_| inputs.is_settled()) {
            let exports = |peer: &ClusterName| contents(peer).is_none_or(|all| all.services().contains_key(&self.name));
            saved.peers.retain(|peer| remote.memberships.contains_key(peer) && (exports(peer) || view(peer).is_some()));
        }
        let credible = |peer: &ClusterName| view(peer).filter(|view| is_credible(view.record.term, inputs.unix_ms));
        saved.peers.iter().map(|peer| (peer.clone(), credible(peer).cloned())).collect()
    }

    fn servers(&mut self, saved: &mut Saved, inputs: &Inputs<'_>) -> BTreeMap<String, Vec<Option<GateReport>>> {
        saved.servers.retain(|id| inputs.workloads.contains_key(id));
        self.ports.clear();
        if let Some(Resource::Endpoints(endpoints)) = inputs.resource(&format!("endpoints/{}", self.name)) {
            for endpoint in &endpoints.local {
                saved.servers.insert(endpoint.id.clone());
                self.ports.insert(endpoint.id.to_string(), endpoint.targets.values().copied().collect());
            }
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
        if let (Command::Force, Some(result)) = (&request.command, &request.result) {
            self.participant.learn(result);
            return Ok(self.participant.record().clone());
        }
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
        Fence { ports: self.ports.clone(), ..self.participant.fence(&self.around) }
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
            confirmed: self.participant.is_confirmed(&self.around) && self.participant.is_stored(&self.around),
            serving: self.participant.is_serving(),
            may_serve: self.may_serve,
            ready: self.is_ready,
            unheard: self.unheard.clone(),
            problems: self.problems().iter().map(|problem| format!("{}; {}", problem.text, problem.remedy)).collect(),
        }
    }

    pub(super) fn problems(&self) -> Vec<ReportedProblem> {
        let situation = Situation {
            service: &self.name,
            cluster: &self.cluster,
            participant: &self.participant,
            around: &self.around,
            lost: &self.lost,
            has_unmeshed_endpoints: self.has_unmeshed_endpoints,
            store_error: self.store_error.as_deref(),
        };
        situation.problems()
    }
}

/// Returns false for a term that no mesh can have counted up to. Otherwise a compromised cluster could publish the
/// greatest possible term, and no switchover could follow it, not even after the cluster's ejection.
fn is_credible(term: Term, unix_ms: u64) -> bool {
    u64::from(term.forced) <= unix_ms / 1000 && term.step <= unix_ms
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_initial_cluster_counts_only_if_the_first_was_no_member() {
        for (first, active) in [("eats", "east"), ("west", "west")] {
            let mut saved = Saved::new(Record::initial(first.parse().unwrap()));
            saved.correct(&"east".parse().unwrap(), |name| name.as_str() != "eats");
            assert_eq!(saved.record.active.as_str(), active);
        }
    }

    #[test]
    fn a_peer_cannot_use_up_the_terms() {
        for (forced, step, expected) in [(3, 900, true), (u32::MAX, 0, false), (0, u64::MAX, false)] {
            assert_eq!(is_credible(Term { forced, step }, 1_800_000_000_000), expected);
        }
    }
}
