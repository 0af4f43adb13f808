//! The single-active services of this cluster. [`isthmus_mesh::single_active`] decides; this module keeps its state, and
//! puts its results into each compilation: the fences for proxies, the reports for other clusters, and the tiers.

mod inputs;
mod limits;
mod problems;
mod servers;
mod service;
pub mod store;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use isthmus_api::SwitchoverState;
use isthmus_config::compile::{FailoverByService, Resources, ServiceFailover};
use isthmus_dashboard::summary::internal::ClusterProblem;
use isthmus_mesh::{
    failover_policy::{SingleActive, SwitchMode},
    model::{ClusterHealth, Fences, Resource},
    name::{ClusterName, ServiceName},
    single_active::Memory,
    statement::{
        annex::Annex,
        single_active::{Decision, Term, View},
    },
};
use isthmus_wire::feed::FenceReport;
use serde::{Deserialize, Serialize};

pub use self::service::Saved;
pub(crate) use self::{inputs::Inputs, service::Service};
use self::{inputs::SETTLE_MS, limits::Decisions, store::ActiveClusters};
use crate::health::HealthTracker;

/// What the active replica sends to the other replicas.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replicated {
    saved: BTreeMap<ServiceName, Saved>,
    fences: Fences,
    /// Release 0.4.0 does not send it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    memories: BTreeMap<ServiceName, Memory>,
}

/// The state of all single-active services.
#[derive(Debug, Default)]
pub(crate) struct SingleActiveServices {
    saved: BTreeMap<ServiceName, Saved>,
    /// It also has the services that are single-active only in other clusters, because these ask every member for consent.
    services: BTreeMap<ServiceName, Service>,
    /// The last compiled tiers, and the services among them whose policy has `singleActive`.
    compiled: FailoverByService,
    selected: BTreeSet<ServiceName>,
    /// The state of the active replica. Only that replica grants tickets, because it has to know all open proxies.
    relayed: Replicated,
    was_leading: bool,
    /// This and the next field are from the last compilation.
    is_settled: bool,
    liveness: BTreeMap<ClusterName, ClusterHealth>,
}

impl SingleActiveServices {
    pub(super) fn from_saved(saved: BTreeMap<ServiceName, Saved>) -> Self {
        Self { saved, ..Self::default() }
    }

    pub(super) fn saved(&self) -> &BTreeMap<ServiceName, Saved> {
        &self.saved
    }

    pub(super) fn replicated(&self) -> Replicated {
        Replicated { saved: self.saved.clone(), fences: self.fences(), memories: self.active_clusters().0 }
    }

    /// Takes the state of the active replica. Returns true if it has changed.
    pub(super) fn follow_replica(&mut self, state: Replicated) -> bool {
        self.saved.extend(state.saved.clone());
        let has_changed = self.relayed != state;
        self.relayed = state;
        has_changed
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.services.is_empty()
    }

    /// Decides on all services, and leaves only the active cluster in their tiers. Returns the decisions that changed.
    pub(crate) fn advance(
        &mut self,
        tiers: &mut FailoverByService,
        inputs: &Inputs<'_>,
    ) -> Vec<(ServiceName, Decision)> {
        let previous = self.select(tiers);
        self.prepare_services(inputs);
        let mut changed = vec![];
        let mut decisions = Decisions::default();
        self.services.iter().filter(|(_, service)| service.is_decided()).for_each(|(name, _)| decisions.add(name));
        for (name, service) in &mut self.services {
            let failover = self.compiled.get(name);
            let had_endpoints = previous.get(name).is_some_and(|before| has_endpoints(before, inputs.cluster));
            let facts = inputs.facts(name, failover);
            let before = service.decision().cloned();
            let was_decided = service.is_decided();
            service.is_beyond_limit = !was_decided && facts.policy.is_some() && !decisions.has_room_for(name);
            service.advance(facts, had_endpoints, self.saved.get(name), inputs);
            if !was_decided && service.is_decided() {
                decisions.add(name);
            }
            let after = service.decision().filter(|after| before.is_none_or(|before| before.record != after.record));
            changed.extend(after.map(|decision| (name.clone(), decision.clone())));
            let Some(failover) = failover.filter(|_| service.is_in_force()) else { continue };
            let mut restricted = only_active(failover, service.active());
            // Proxies end their connections to excluded clusters. Without the other clusters the record may be the
            // policy's proposal, which must not stop a cluster that has become active since.
            if inputs.remote_clusters.is_none() {
                Arc::make_mut(&mut restricted.tier_list).excluded.clone_from(&failover.tier_list.excluded);
            }
            tiers.insert(name.clone(), restricted);
        }
        self.saved = self.in_force().map(|(name, service)| (name.clone(), service.to_saved())).collect();
        self.is_settled = inputs.is_settled();
        self.liveness.clone_from(inputs.liveness);
        changed
    }

    /// Notes the services with a policy, and returns the tiers of the previous compilation.
    fn select(&mut self, tiers: &FailoverByService) -> FailoverByService {
        let previous = std::mem::replace(&mut self.compiled, tiers.clone());
        for (name, failover) in tiers.changes_since(&previous, ServiceFailover::eq) {
            if failover.is_some_and(|failover| failover.policy.single_active.is_some()) {
                self.selected.insert(name.clone());
            } else {
                self.selected.remove(name);
            }
        }
        previous
    }

    /// Adds and removes services, and gives each what is stored of it.
    fn prepare_services(&mut self, inputs: &Inputs<'_>) {
        // Another replica may have handed a service over, so a change of roles counts as a restart.
        if std::mem::replace(&mut self.was_leading, inputs.is_leading) != inputs.is_leading {
            self.services.values_mut().for_each(|service| service.restart(inputs));
        }
        let stored = inputs.store.last().into_iter().flat_map(|stored| &stored.0);
        let memories = stored.chain(&self.relayed.memories);
        let mut names: BTreeSet<_> = self.selected.iter().chain(inputs.reported_services()).collect();
        names.extend(memories.clone().map(|(name, _)| name));
        self.services.retain(|name, service| names.contains(name) || service.decision().is_some());
        for name in names {
            self.services.entry(name.clone()).or_insert_with(|| Service::new(name, inputs));
        }
        for (name, memory) in memories {
            self.services.get_mut(name).into_iter().for_each(|service| service.recall(memory, inputs));
        }
        self.recall_saved(inputs);
        if inputs.is_leading {
            self.relayed = Replicated::default();
        }
    }

    /// Restores the decisions that the store has lost, if no policy would keep their services closed. Otherwise a damaged
    /// or missing store would end the mode, and let all clusters serve.
    fn recall_saved(&mut self, inputs: &Inputs<'_>) {
        // The first term may be only what a policy has proposed.
        for (name, saved) in self.saved.iter().filter(|(_, saved)| saved.record.term != Term::default()) {
            let is_lost = inputs.store.last().is_some_and(|stored| !stored.0.contains_key(name));
            let is_known = self.services.get(name).is_some_and(|service| service.decision().is_some());
            if is_lost && !is_known && !self.selected.contains(name) {
                let mut memory = Memory::from(saved.record.clone());
                memory.peers.clone_from(&saved.peers);
                // This file is written late, so the record may be outdated, and is no reason to serve.
                memory.rebuilt = saved.record.active == *inputs.cluster;
                self.services.entry(name.clone()).or_insert_with(|| Service::new(name, inputs)).recall(&memory, inputs);
            }
        }
    }

    fn in_force(&self) -> impl Iterator<Item = (&ServiceName, &Service)> {
        self.services.iter().filter(|(_, service)| service.is_in_force())
    }

    /// Returns what has to outlive control.
    pub(crate) fn active_clusters(&self) -> ActiveClusters {
        let memories = self.services.iter().filter_map(|(name, service)| Some((name.clone(), service.memory()?)));
        ActiveClusters(memories.collect())
    }

    /// Returns true if time alone has changed the facts since the last compilation.
    pub(crate) fn is_due(&self, health: &HealthTracker, now_ms: u64) -> bool {
        !self.services.is_empty()
            && (!self.is_settled && now_ms >= SETTLE_MS || self.liveness != health.liveness(now_ms))
    }

    /// Returns true if the policy of a single-active service allows a cluster, and another cluster is active. The tiers
    /// exclude such a cluster too, although no constraint rules it out.
    pub(crate) fn is_standby(&self, name: &ServiceName, cluster: &ClusterName) -> bool {
        let is_other =
            self.services.get(name).is_some_and(|service| service.is_in_force() && service.active() != cluster);
        let mut allowed = self.compiled.get(name).into_iter().flat_map(|failover| failover.tier_list.clusters());
        is_other && allowed.any(|one| one.name == *cluster)
    }

    /// Returns the problems for `isthmus status` and the dashboard.
    pub(crate) fn problems(&self) -> Vec<ClusterProblem> {
        self.in_force().flat_map(|(_, service)| service.problems()).collect()
    }

    /// Records what a proxy reports. Returns true if that is new.
    pub(crate) fn record(&mut self, stream: u64, proxy: &str, report: &FenceReport) -> bool {
        let Ok(name) = report.service.parse::<ServiceName>() else { return false };
        self.services.get_mut(&name).is_some_and(|service| service.record(stream, proxy, report))
    }

    /// Returns a service for the command of an operator.
    pub(crate) fn service_mut(&mut self, name: &ServiceName) -> Result<&mut Service, String> {
        let service = self.services.get_mut(name).filter(|service| service.is_in_force());
        if let Some(problem) = service.as_ref().and_then(|service| service.limit_problem()) {
            return Err(format!("{}; {}", problem.text, problem.remedy));
        }
        service.ok_or_else(|| format!("no FailoverPolicy with singleActive applies to {name} in this cluster"))
    }

    pub(crate) fn fences(&self) -> Fences {
        let own = self.services.iter().filter_map(|(name, service)| Some((name.clone(), service.fence()?)));
        let mut services: BTreeMap<_, _> = own.collect();
        services.extend(self.relayed.fences.services.clone());
        Fences { services }
    }

    /// Returns the endpoints that replace compiled endpoints, so that older proxies in a standby refuse connections too.
    pub(crate) fn reduced_endpoints(&self, resources: &Resources) -> Vec<Resource> {
        self.in_force().filter_map(|(_, service)| service.without_older_proxies(resources)).collect()
    }

    /// Returns what the members of release 0.4.0 read in place of the annex.
    pub(crate) fn views(&self) -> BTreeMap<ServiceName, View> {
        self.services.iter().filter_map(|(name, service)| Some((name.clone(), service.view()?))).collect()
    }

    /// Adds the reports and consents of this cluster.
    pub(crate) fn add_to(&self, annex: &mut Annex) {
        self.services.values().for_each(|service| service.add_to(annex));
        limits::truncate(annex);
    }

    pub(crate) fn states(&self) -> Vec<SwitchoverState> {
        self.in_force().map(|(_, service)| service.state()).collect()
    }

    /// Returns the lines for `isthmus failover status`.
    pub(super) fn notes(&self, name: &ServiceName) -> Vec<String> {
        let Some(service) = self.services.get(name).filter(|service| service.is_in_force()) else { return vec![] };
        let row = service.state().row;
        std::iter::once(format!("one cluster at a time serves it: {}", row.record)).chain(row.problems).collect()
    }
}

fn has_endpoints(failover: &ServiceFailover, cluster: &ClusterName) -> bool {
    failover.tier_list.clusters().any(|one| one.name == *cluster && one.total > 0)
}

/// Excludes all clusters but the active cluster. Proxies of every release use no cluster that is in no tier.
fn only_active(failover: &ServiceFailover, active: &ClusterName) -> ServiceFailover {
    let mut restricted = failover.clone();
    // The mode outlives its policy, and warnings and explanations look for it here.
    if restricted.policy.single_active.is_none() {
        let mode = SingleActive { initial_cluster: active.clone(), mode: SwitchMode::Manual };
        Arc::make_mut(&mut restricted.policy).single_active = Some(mode);
    }
    let list = Arc::make_mut(&mut restricted.tier_list);
    for tier in &mut list.tiers {
        tier.name = "active".into();
        for standby in tier.clusters.extract_if(.., |cluster| cluster.name != *active) {
            list.excluded.insert(standby.name, format!("it is a standby, and {active} is the active cluster"));
        }
        // A weight of 0 in the policy must not leave the service without a cluster.
        tier.clusters.iter_mut().for_each(|cluster| cluster.weight = 1);
    }
    list.tiers.retain(|tier| !tier.clusters.is_empty());
    restricted
}

#[cfg(test)]
mod tests {
    use isthmus_mesh::{
        failover::tiers::{Tier, TierCluster, TierList},
        statement::single_active::Record,
    };

    use super::*;
    use crate::durable::{Response, Store};

    fn decided_for_west() -> Record {
        Record { term: Term { forced: 0, step: 3 }, ..Record::initial("west".parse().unwrap()) }
    }

    /// Runs a compilation in east, which is alone, with these stored decisions and with policies for these services.
    fn advance(services: &mut SingleActiveServices, stored: ActiveClusters, with_policy: &[&str]) {
        let cluster: ClusterName = "east".parse().unwrap();
        let mut store = Store::default();
        store.receive(Response { tenure: 0, value: Ok(stored) });
        let mut failover = ServiceFailover::default();
        Arc::make_mut(&mut failover.policy).single_active =
            Some(SingleActive { initial_cluster: cluster.clone(), mode: SwitchMode::Manual });
        let mut tiers = FailoverByService::default();
        for name in with_policy {
            tiers.insert(name.parse().unwrap(), failover.clone());
        }
        let inputs = Inputs {
            cluster: &cluster,
            is_leading: true,
            remote_clusters: None,
            operators: &[],
            federation: &Default::default(),
            liveness: &BTreeMap::new(),
            has_gateway: true,
            manager_fences: &|_| false,
            resources: &Default::default(),
            workloads: &Default::default(),
            clients: &Default::default(),
            store: &store,
            now_ms: SETTLE_MS,
            unix_ms: 1_800_000_000_000,
        };
        services.advance(&mut tiers, &inputs);
    }

    #[test]
    fn only_the_namespace_with_too_many_decisions_gets_no_more() {
        let deleted = (0..limits::MAX_DECISIONS).map(|number| format!("blogs/db-{number}").parse().unwrap());
        let stored = ActiveClusters(deleted.map(|name| (name, decided_for_west().into())).collect());
        let mut services = SingleActiveServices::default();
        advance(&mut services, stored, &["blogs/db-0", "blogs/new", "shop/db"]);
        let refusal = services.service_mut(&"blogs/new".parse().unwrap()).unwrap_err();
        assert!(refusal.contains("250 services of blogs"), "{refusal}");
        assert!(services.problems().iter().any(|problem| refusal.starts_with(&problem.text)));
        for name in ["blogs/db-0", "shop/db"] {
            assert!(services.service_mut(&name.parse().unwrap()).is_ok(), "{name}");
        }
    }

    #[test]
    fn a_mode_without_a_policy_outlives_the_loss_of_its_store() {
        let name: ServiceName = "shop/db".parse().unwrap();
        let mut before = SingleActiveServices::default();
        advance(&mut before, ActiveClusters([(name.clone(), decided_for_west().into())].into()), &[]);
        let mut after = SingleActiveServices::from_saved(before.saved().clone());
        advance(&mut after, ActiveClusters::default(), &[]);
        assert_eq!(after.fences().services[&name].record, decided_for_west());
    }

    #[test]
    fn a_cluster_that_a_constraint_excludes_is_no_standby() {
        let name: ServiceName = "shop/db".parse().unwrap();
        let mut services = SingleActiveServices::default();
        advance(&mut services, ActiveClusters([(name.clone(), decided_for_west().into())].into()), &["shop/db"]);
        let allowed = |name: &str| TierCluster {
            name: name.parse().unwrap(),
            weight: 1,
            healthy: 1,
            total: 1,
            capacity: None,
            limit: None,
        };
        let tier = Tier { name: String::new(), clusters: vec![allowed("east"), allowed("west")] };
        let list =
            TierList { tiers: vec![tier], excluded: [("north".parse().unwrap(), "it is a standby".into())].into() };
        services
            .compiled
            .insert(name.clone(), ServiceFailover { tier_list: list.into(), ..ServiceFailover::default() });
        let standbys = ["east", "west", "north"].map(|cluster| services.is_standby(&name, &cluster.parse().unwrap()));
        assert_eq!(standbys, [true, false, false]);
    }

    #[test]
    fn an_unready_active_cluster_is_not_replaced_by_a_ready_standby() {
        let tier = |name: &str, healthy| {
            let name = name.parse().unwrap();
            let cluster = TierCluster { name, weight: 1, healthy, total: 1, capacity: None, limit: None };
            Tier { name: String::new(), clusters: vec![cluster] }
        };
        let list = TierList { tiers: vec![tier("west", 1), tier("east", 0)], ..TierList::default() };
        let failover = ServiceFailover { tier_list: list.into(), ..ServiceFailover::default() };
        let list = only_active(&failover, &"east".parse().unwrap()).tier_list;
        assert_eq!(Vec::from_iter(list.clusters().map(|cluster| cluster.name.as_str())), ["east"]);
        assert_eq!(Vec::from_iter(list.excluded.keys().map(ClusterName::as_str)), ["west"]);
    }
}
