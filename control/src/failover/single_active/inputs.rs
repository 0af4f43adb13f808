//! Collects the facts about a single-active service from what control knows.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use isthmus_config::compile::{Resources, ServiceFailover};
use isthmus_mesh::{
    failover::precedence::predates_guarantees,
    internal::fair_share,
    model::{ClusterHealth, Resource},
    name::{ClusterName, ServiceName},
    single_active::{Facts, Member},
    statement::{ClusterInfo, content_index::ContentIndex},
};
use isthmus_wire::federation::FederationStatus;

use super::store::ActiveClusters;
use crate::{clients::Clients, durable::Store, registry, remote_clusters::RemoteClusters};

/// How long control waits after its start for the other clusters and its own proxies.
pub(super) const SETTLE_MS: u64 = 10_000;
/// The most services that count of one member, which chooses their names.
const MAX_REPORTS: usize = 2000;

/// What control knows at a compilation.
pub(crate) struct Inputs<'a> {
    pub(crate) cluster: &'a ClusterName,
    /// False in a standby replica.
    pub(crate) is_leading: bool,
    /// `None`: they are not known yet, or this cluster is in no mesh.
    pub(crate) remote_clusters: Option<&'a RemoteClusters>,
    /// The clusters whose policies apply here.
    pub(crate) operators: &'a [ClusterName],
    pub(crate) federation: &'a FederationStatus,
    pub(crate) liveness: &'a BTreeMap<ClusterName, ClusterHealth>,
    pub(crate) has_gateway: bool,
    pub(crate) manager_fences: &'a dyn Fn(&ServiceName) -> bool,
    pub(crate) resources: &'a Resources,
    pub(crate) workloads: &'a registry::Endpoints,
    pub(crate) clients: &'a Clients,
    pub(crate) store: &'a Store<ActiveClusters>,
    /// The time since control started.
    pub(crate) now_ms: u64,
    pub(crate) unix_ms: u64,
}

impl Inputs<'_> {
    pub(super) fn resource(&self, key: &str) -> Option<&Resource> {
        self.resources.get(key).map(AsRef::as_ref)
    }

    pub(super) fn is_settled(&self) -> bool {
        self.now_ms >= SETTLE_MS
    }

    /// Returns the services on which other members report.
    pub(super) fn reported_services(&self) -> impl Iterator<Item = &ServiceName> {
        let contents = self.remote_clusters.into_iter().flat_map(|remote| remote.contents.values());
        contents.filter_map(|contents| contents.annex()).flat_map(|annex| {
            let services = annex.single_active.keys();
            let admitted = fair_share::admit(services.clone().map(|service| (service.namespace(), 1)), MAX_REPORTS);
            services.zip(admitted).filter_map(|(service, fits)| fits.then_some(service))
        })
    }

    /// Returns the facts without those about the local proxies. `failover` is missing while no cluster has the service.
    pub(super) fn facts(&self, service: &ServiceName, failover: Option<&ServiceFailover>) -> Facts {
        let exporters = Exporters::new(failover);
        let mut facts = Facts::default();
        // A cluster outside any mesh never learns of other clusters, and a person must be able to open the service there.
        facts.may_decide = self.is_leading && (self.remote_clusters.is_some() || self.is_settled());
        facts.is_settled = self.is_settled();
        facts.is_in_mesh = self.remote_clusters.is_some();
        facts.is_expelled = self.federation.expelled;
        facts.is_voter = self.is_voter(self.cluster);
        // Just after the start, a missing gateway may be about to connect.
        facts.has_gateway = self.has_gateway || !self.is_settled();
        facts.policy = failover.and_then(|failover| failover.policy.single_active.clone());
        facts.manager_fences = (self.manager_fences)(service);
        facts.has_service = exporters.all.contains(self.cluster);
        facts.is_ready = exporters.ready.contains(self.cluster);
        facts.stored = self.store.current().and_then(|stored| Some(stored.0.get(service)?.decision.record.clone()));
        facts.unix_ms = self.unix_ms;
        let Some(remote) = self.remote_clusters else { return facts };
        for name in remote.memberships.keys() {
            let mut member = remote.contents.get(name).map(|contents| published(contents, service)).unwrap_or_default();
            member.health = match self.liveness.get(name) {
                // This may be the decision of the previous run.
                Some(ClusterHealth::Down) if !self.is_settled() => ClusterHealth::Unknown,
                health => health.copied().unwrap_or(ClusterHealth::Unknown),
            };
            member.is_operator = self.operators.contains(name);
            member.is_voter = self.is_voter(name);
            member.has_service = exporters.all.contains(name);
            member.is_ready = exporters.ready.contains(name);
            facts.members.insert(name.clone(), member);
        }
        facts
    }

    fn is_voter(&self, cluster: &ClusterName) -> bool {
        // Until the federation member has named the voters, every member may be one.
        let voters = &self.federation.voters;
        voters.is_empty() || voters.iter().any(|voter| voter == cluster.as_str())
    }
}

/// The clusters that have a service.
#[derive(Default)]
struct Exporters<'a> {
    all: BTreeSet<&'a ClusterName>,
    ready: BTreeSet<&'a ClusterName>,
}

impl<'a> Exporters<'a> {
    fn new(failover: Option<&'a ServiceFailover>) -> Self {
        let Some(failover) = failover else { return Self::default() };
        let list = &failover.tier_list;
        // The allowed regions may differ from cluster to cluster, so only `never` takes a cluster's say.
        let all = list.clusters().map(|cluster| &cluster.name).chain(list.excluded.keys());
        Self {
            all: all.filter(|name| !failover.policy.constraints.never.contains(name)).collect(),
            ready: list.clusters().filter(|cluster| cluster.healthy > 0).map(|cluster| &cluster.name).collect(),
        }
    }
}

/// Returns what the statements of a member say about a service.
fn published(contents: &ContentIndex, service: &ServiceName) -> Member {
    let mut member = Member::default();
    let Some(card) = contents.get("card").and_then(|card| card.cluster_info()) else { return member };
    member.is_known = true;
    member.is_legacy = is_legacy(card);
    if member.is_legacy {
        member.view = card.single_active.get(service).cloned();
    }
    if let Some(annex) = contents.annex() {
        member.report = annex.single_active.get(service).map(Arc::clone);
        member.consents = annex.consents.get(service).cloned().unwrap_or_default();
    }
    member
}

/// Returns true for a release before 0.5.0. A missing annex would not prove that, because an extension can be dropped.
fn is_legacy(card: &ClusterInfo) -> bool {
    card.release().is_none_or(predates_guarantees)
}
