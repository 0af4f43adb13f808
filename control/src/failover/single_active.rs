//! The single-active services of this cluster. [`isthmus_mesh::single_active`] decides; this module keeps its state, and
//! puts its results into each compilation: the fences for proxies, the views for other clusters, and the tiers.

mod problems;
mod service;
pub mod store;

use std::collections::{BTreeMap, BTreeSet};

use isthmus_api::{SwitchoverRequest, SwitchoverRow};
use isthmus_config::compile::{FailoverByService, Resources, ServiceFailover};
use isthmus_dashboard::summary::ReportedProblem;
use isthmus_mesh::{
    failover_policy::SwitchMode,
    model::{Fences, Resource},
    name::{ClusterName, ServiceName},
    statement::single_active::{Record, View},
};
use isthmus_wire::feed::FenceReport;
use serde::{Deserialize, Serialize};

pub(crate) use self::service::Inputs;
pub use self::service::Saved;
use self::{service::Service, store::Records};

/// What the active replica sends to the other replicas.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replicated {
    saved: BTreeMap<ServiceName, Saved>,
    fences: Fences,
}

/// The state of all single-active services.
#[derive(Debug, Default)]
pub(crate) struct SingleActiveServices {
    /// It stays until both the policy and the service are gone, so that replacing either does not make the initial cluster
    /// active again.
    saved: BTreeMap<ServiceName, Saved>,
    services: BTreeMap<ServiceName, Service>,
    /// The last compiled tiers, and the services among them whose policy has `singleActive`.
    compiled: FailoverByService,
    selected: BTreeSet<ServiceName>,
    /// The fences of the active replica. Only that replica grants tickets, because it has to know all open proxies.
    relayed: Fences,
    was_leading: bool,
}

impl SingleActiveServices {
    pub(super) fn from_saved(saved: BTreeMap<ServiceName, Saved>) -> Self {
        Self { saved, ..Self::default() }
    }

    pub(super) fn saved(&self) -> &BTreeMap<ServiceName, Saved> {
        &self.saved
    }

    pub(super) fn replicated(&self) -> Replicated {
        Replicated { saved: self.saved.clone(), fences: self.fences() }
    }

    /// Takes the state of the active replica. Returns true if the fences have changed.
    pub(super) fn follow_replica(&mut self, Replicated { saved, fences }: Replicated) -> bool {
        self.saved.extend(saved);
        let has_changed = self.relayed != fences;
        self.relayed = fences;
        has_changed
    }

    /// Takes a record that this cluster has published in an earlier run.
    pub(crate) fn adopt(&mut self, service: &ServiceName, record: &Record) {
        let saved = self.saved.entry(service.clone()).or_insert_with(|| Saved::new(record.clone()));
        if *record > saved.record {
            saved.record = record.clone();
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.services.is_empty()
    }

    /// Decides on all services, and leaves only the active cluster in their tiers. Returns the records that changed.
    pub(crate) fn advance(&mut self, tiers: &mut FailoverByService, inputs: &Inputs<'_>) -> Vec<(ServiceName, Record)> {
        self.select(tiers, inputs);
        let mut changed = vec![];
        // The policy of another cluster may not have arrived yet. The store says that there is a policy.
        let remembered = inputs.store.records.keys().filter(|_| !inputs.is_settled());
        let names: BTreeSet<_> = self.selected.iter().chain(remembered).collect();
        self.services.retain(|name, _| names.contains(name));
        for name in names {
            let Some(failover) = self.compiled.get(name) else { continue };
            let policy = failover.policy.single_active.as_ref();
            if let Some(policy) = policy {
                let initial = || Saved::new(Record::initial(policy.initial_cluster.clone()));
                let saved = self.saved.entry(name.clone()).or_insert_with(initial);
                if let Some(remote) = inputs.remote_clusters.filter(|_| inputs.is_settled()) {
                    saved.correct(&policy.initial_cluster, |one| {
                        one == inputs.cluster || remote.memberships.contains_key(one)
                    });
                }
            }
            let Some(saved) = self.saved.get_mut(name) else { continue };
            let service =
                self.services.entry(name.clone()).or_insert_with(|| Service::new(name, &saved.record, inputs));
            let before = saved.record.clone();
            service.advance(saved, failover, policy.map_or(SwitchMode::Manual, |policy| policy.mode), inputs);
            if saved.record != before {
                changed.push((name.clone(), saved.record.clone()));
            }
            let mut restricted = only_active(failover, &saved.record.active);
            // Proxies end their connections to excluded clusters. Without the other clusters the record may be the
            // initial record, which must not stop a cluster that has become active since.
            if inputs.remote_clusters.is_none() {
                std::sync::Arc::make_mut(&mut restricted.tier_list).excluded.clone_from(&failover.tier_list.excluded);
            }
            tiers.insert(name.clone(), restricted);
        }
        changed
    }

    fn select(&mut self, tiers: &FailoverByService, inputs: &Inputs<'_>) {
        let previous = std::mem::replace(&mut self.compiled, tiers.clone());
        for (name, failover) in tiers.changes_since(&previous, ServiceFailover::eq) {
            if failover.is_some_and(|failover| failover.policy.single_active.is_some()) {
                self.selected.insert(name.clone());
            } else {
                self.selected.remove(name);
            }
        }
        for (name, record) in &inputs.store.records {
            self.adopt(name, record);
        }
        if inputs.is_settled() {
            self.saved.retain(|name, _| tiers.get(name).is_some() || inputs.is_named_by_policy(name));
        }
        // Another replica may have handed a service over, so a change of roles counts as a restart.
        if std::mem::replace(&mut self.was_leading, inputs.is_leading) != inputs.is_leading {
            self.services.clear();
        }
        if inputs.is_leading {
            self.relayed = Fences::default();
        }
    }

    /// Returns the records of the services that have a policy.
    pub(crate) fn records(&self) -> Records {
        let has_policy = |name: &ServiceName| self.services.contains_key(name) || self.compiled.get(name).is_none();
        let kept = self.saved.iter().filter(|(name, _)| has_policy(name));
        kept.map(|(name, saved)| (name.clone(), saved.record.clone())).collect()
    }

    /// Returns true if the wait of a service for its peers has ended since the last compilation.
    pub(crate) fn is_due(&self, now_ms: u64) -> bool {
        self.services.values().any(|service| service.is_due(now_ms))
    }

    /// Returns the problems for `isthmus status` and the dashboard.
    pub(crate) fn problems(&self) -> Vec<ReportedProblem> {
        self.services.values().flat_map(Service::problems).collect()
    }

    /// Records what a proxy reports. Returns true if that is new.
    pub(crate) fn record(&mut self, stream: u64, proxy: &str, report: &FenceReport) -> bool {
        let Ok(name) = report.service.parse::<ServiceName>() else { return false };
        self.services.get_mut(&name).is_some_and(|service| service.record(stream, proxy, report))
    }

    /// Takes one step of a switchover, and returns the new record.
    pub(crate) fn handle(&mut self, request: &SwitchoverRequest) -> Result<Record, String> {
        let name = &request.service;
        let unknown = || format!("no FailoverPolicy with singleActive applies to {name} in this cluster");
        let record = self.services.get_mut(name).ok_or_else(unknown)?.handle(request)?;
        self.adopt(name, &record);
        Ok(record)
    }

    pub(crate) fn fences(&self) -> Fences {
        let own = self.services.iter().map(|(name, service)| (name.clone(), service.fence()));
        let mut services: BTreeMap<_, _> = own.collect();
        services.extend(self.relayed.services.clone());
        Fences { services }
    }

    /// Returns the endpoints that replace compiled endpoints, so that older proxies in a standby refuse connections too.
    pub(crate) fn reduced_endpoints(&self, resources: &Resources) -> Vec<Resource> {
        self.services.values().filter_map(|service| service.without_older_proxies(resources)).collect()
    }

    pub(crate) fn views(&self) -> BTreeMap<ServiceName, View> {
        self.services.iter().filter_map(|(name, service)| Some((name.clone(), service.view()?))).collect()
    }

    pub(crate) fn rows(&self) -> Vec<SwitchoverRow> {
        self.services.values().map(Service::row).collect()
    }

    /// Returns the lines for `isthmus failover status`.
    pub(super) fn notes(&self, service: &ServiceName) -> Vec<String> {
        let Some(row) = self.services.get(service).map(Service::row) else { return vec![] };
        std::iter::once(format!("one cluster at a time serves it: {}", row.record)).chain(row.problems).collect()
    }
}

/// Excludes all clusters but the active cluster. Proxies of every release use no cluster that is in no tier.
fn only_active(failover: &ServiceFailover, active: &ClusterName) -> ServiceFailover {
    let mut restricted = failover.clone();
    let list = std::sync::Arc::make_mut(&mut restricted.tier_list);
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
    use isthmus_mesh::failover::tiers::{Tier, TierCluster, TierList};

    use super::*;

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
