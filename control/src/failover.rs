//! Failover in one cluster: the operations in force, the results of recent requests, rate limits, and the share that
//! follows for each cluster and service. [`isthmus_mesh::failover`] decides; this module collects its inputs and keeps
//! its results.
//!
//! ```text
//! operations (local, remote) ──► operations: in force, ended ──┐
//! reports of local proxies ────► steering: request windows ────┼─► steering: shares ──► feed, rows, history
//! heartbeats of others ────────► limits: demand, quotas ───────┘
//! ```

mod callers;
mod catalog;
mod connection_rules;
pub mod demand;
mod failed_connections;
pub mod history;
pub mod limits;
pub mod open_connections;
pub mod operations;
mod reason;
pub mod rows;
pub mod simulation;
pub mod single_active;
mod spill_rules;
pub mod steering;
pub mod traffic;
pub mod warnings;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use isthmus_config::compile::{FailoverByService, Resources};
use isthmus_mesh::{
    failover::steering::SavedState,
    model::{self, ConnectionRules, Resource, SpillRules},
    name::{ClusterName, ServiceName},
    statement::{ClusterInfo, Content, Heartbeat, operation::Operation},
};
use isthmus_wire::feed::ServiceLoadReport;
use serde::{Deserialize, Serialize};

pub use self::callers::Caller;
use self::{
    demand::Demand,
    failed_connections::FailedConnections,
    history::History,
    limits::Limits,
    open_connections::OpenConnections,
    operations::Operations,
    single_active::SingleActiveServices,
    steering::{ByServiceAndCluster, TrafficSteering},
};
use crate::{api::Event, health::HealthTracker, remote_clusters::RemoteClusters};

/// The state that is kept on disk, so that a restart changes no decision.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct SavedFailover {
    shares: ByServiceAndCluster<f64>,
    /// The state behind the shares, such as ejections. Files of older releases have none.
    #[serde(rename = "waits")]
    steering_states: ByServiceAndCluster<SavedState>,
    #[serde(rename = "verbs")]
    operations: operations::SavedState,
    limits: BTreeMap<ClusterName, Heartbeat>,
    history: Vec<Event>,
    #[serde(rename = "born")]
    policies_first_seen: BTreeMap<String, u64>,
    #[serde(rename = "singleActive", skip_serializing_if = "BTreeMap::is_empty")]
    single_active: BTreeMap<ServiceName, single_active::Saved>,
}

/// The state that the active replica keeps for the cluster and sends to the other replicas.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ActiveState {
    /// The operations of this cluster, and when those of others were first received.
    #[serde(rename = "verbs")]
    pub operations: operations::SavedState,
    /// When each local policy was first read, in Unix milliseconds, by `namespace/name`.
    #[serde(rename = "born")]
    pub policies_first_seen: BTreeMap<String, u64>,
    /// The state of the rollouts. Earlier releases do not send it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rollouts: Option<std::sync::Arc<crate::rollouts::SavedRollouts>>,
    /// The state of the single-active services.
    #[serde(rename = "singleActive", skip_serializing_if = "model::is_default")]
    pub single_active: single_active::Replicated,
}

/// The time by two clocks: the monotonic one for decisions, the wall clock for people.
#[derive(Clone, Copy, Debug)]
pub struct Timestamps {
    /// The time since this process started.
    pub now: Duration,
    /// Unix milliseconds.
    pub unix_ms: u64,
}

/// The inputs of [`Failover::decide`].
pub struct DecisionInputs<'a> {
    /// The current time.
    pub at: Timestamps,
    /// The tiers and the policy of each service.
    pub failover_by_service: &'a FailoverByService,
    /// The health of the remote clusters.
    pub health: &'a HealthTracker,
    /// The names of the local proxies that are connected to the feed.
    pub proxies: &'a BTreeSet<String>,
}

/// The inputs of [`Failover::refresh_operations`].
#[derive(Clone, Copy, Debug)]
pub struct OperationInputs<'a> {
    /// The current time.
    pub at: Timestamps,
    /// What remote clusters publish.
    pub remote_clusters: &'a RemoteClusters,
    /// The clusters whose operations apply to this one.
    pub operators: &'a [ClusterName],
    /// Operations of this cluster as they are in the federation's log.
    pub committed: &'a [Operation],
}

/// The failover state of the cluster.
#[derive(Debug)]
pub struct Failover {
    local_cluster: ClusterName,
    /// The share of each cluster for each service, and the request results behind it.
    pub steering: TrafficSteering,
    /// The rate limits between clusters.
    pub limits: Limits,
    /// The requests that clusters would send each other.
    pub demand: Demand,
    /// The operations in force.
    pub operations: Operations,
    /// The open connections of the local proxies.
    pub connections: OpenConnections,
    failed_connections: FailedConnections,
    /// Recent events.
    pub history: History,
    pub(crate) single_active: SingleActiveServices,
    policies_first_seen: BTreeMap<String, u64>,
    /// The last decisions as resources for the feed.
    resources: Resources,
    /// The state as it is on disk. `steering` knows itself whether its part is.
    saved: SavedFailover,
}

impl Failover {
    /// Restores the state of the previous run.
    #[must_use]
    pub fn from_saved(local_cluster: ClusterName, saved: SavedFailover) -> Self {
        let on_disk = saved.clone();
        Self {
            steering: TrafficSteering::from_saved(local_cluster.clone(), saved.shares, saved.steering_states),
            limits: Limits::from_saved(local_cluster.clone(), saved.limits),
            demand: Demand::new(local_cluster.clone()),
            operations: Operations::from_saved(local_cluster.clone(), saved.operations),
            connections: OpenConnections::default(),
            failed_connections: FailedConnections::default(),
            history: History::from_saved(saved.history),
            single_active: SingleActiveServices::from_saved(saved.single_active),
            policies_first_seen: saved.policies_first_seen,
            resources: Resources::default(),
            local_cluster,
            saved: on_disk,
        }
    }

    /// Returns the state to write to disk; `None` if the file is up to date.
    #[must_use]
    pub fn unsaved_state(&mut self) -> Option<SavedFailover> {
        let saved = &self.saved;
        // The history has up to 2000 events. It is compared every 500 ms, and copied only if the file must be written.
        let is_saved = !self.steering.take_unsaved()
            && self.operations.to_saved() == saved.operations
            && self.limits.to_saved() == saved.limits
            && *self.single_active.saved() == saved.single_active
            && self.policies_first_seen == saved.policies_first_seen
            && self.history.iter().eq(&saved.history);
        (!is_saved).then(|| self.to_saved())
    }

    /// Records the state that was written to disk.
    pub fn mark_saved(&mut self, on_disk: SavedFailover) {
        self.saved = SavedFailover { shares: BTreeMap::new(), steering_states: BTreeMap::new(), ..on_disk };
    }

    /// Returns the whole state in its saved form.
    #[must_use]
    pub fn to_saved(&self) -> SavedFailover {
        SavedFailover {
            shares: self.steering.shares(),
            steering_states: self.steering.saved_states(),
            operations: self.operations.to_saved(),
            limits: self.limits.to_saved(),
            history: self.history.iter().cloned().collect(),
            single_active: self.single_active.saved().clone(),
            policies_first_seen: self.policies_first_seen.clone(),
        }
    }

    /// Returns the state that the active replica sends to the others.
    #[must_use]
    pub fn active_state(&self) -> ActiveState {
        ActiveState {
            operations: self.operations.to_saved(),
            policies_first_seen: self.policies_first_seen.clone(),
            rollouts: None,
            single_active: self.single_active.replicated(),
        }
    }

    /// Applies the state of the active replica. Returns true if it changes anything.
    pub fn apply_active_state(&mut self, active_state: ActiveState) -> bool {
        let ActiveState { operations, policies_first_seen, single_active, .. } = active_state;
        let mut merged = self.policies_first_seen.clone();
        merged.extend(policies_first_seen);
        let has_changed = merged != self.policies_first_seen;
        self.policies_first_seen = merged;
        self.operations.merge_saved(operations) | self.single_active.follow_replica(single_active) | has_changed
    }

    /// Records `unix_ms` as the first time of each policy that is new, forgets deleted ones, and returns all first
    /// times by `namespace/name`.
    pub fn track_policies(&mut self, policies: impl Iterator<Item = String>, unix_ms: u64) -> &BTreeMap<String, u64> {
        let with_first_seen = |name: String| {
            let first_seen = self.policies_first_seen.get(&name).copied().unwrap_or(unix_ms);
            (name, first_seen)
        };
        self.policies_first_seen = policies.map(with_first_seen).collect();
        &self.policies_first_seen
    }

    /// Records what a local proxy reports about its requests to a service.
    pub fn record_load<'a>(&mut self, caller: impl Into<Caller<'a>>, report: &ServiceLoadReport, now: Duration) {
        let caller = caller.into();
        self.demand.record(report, &self.steering, now);
        if self.steering.record_load(&caller, report, now) {
            self.limits.record_demand(caller.proxy, report, now);
            self.failed_connections.record(report, now);
        }
    }

    /// Starts and ends operations. Returns true if this changes what is compiled or published.
    pub fn refresh_operations(
        &mut self,
        inputs: &OperationInputs<'_>,
        failover_by_service: &FailoverByService,
    ) -> bool {
        let OperationInputs { at, remote_clusters, operators, committed } = *inputs;
        let traffic = &traffic::TrafficSnapshot { steering: &self.steering, failover_by_service, now: at.now };
        let inputs = operations::RefreshInputs { at, remote_clusters, operators, committed, traffic };
        self.operations.refresh(&inputs, &mut self.history)
    }

    /// Decides the shares of all services.
    pub fn decide(&mut self, inputs: &DecisionInputs<'_>) {
        self.connections.expire(inputs.at.now);
        self.failed_connections.expire(inputs.at.now);
        let decided = self.steering.decide(inputs, &self.operations, &mut self.history);
        self.update_resources(&decided, inputs);
    }

    /// Decides the shares of the services whose inputs have changed.
    pub fn decide_changed(&mut self, inputs: &DecisionInputs<'_>) {
        let decided = self.steering.decide_changed(inputs, &self.operations, &mut self.history);
        self.update_resources(&decided, inputs);
    }

    fn update_resources(&mut self, decided: &BTreeSet<ServiceName>, inputs: &DecisionInputs<'_>) {
        let now = inputs.at.now;
        self.limits.follow(inputs.failover_by_service);
        for service in decided {
            let key = format!("failover/{service}");
            let Some(service_failover) = inputs.failover_by_service.get(service) else {
                self.resources.remove(key.as_str());
                self.resources.remove(ConnectionRules::key(service).as_str());
                self.resources.remove(SpillRules::key(service).as_str());
                continue;
            };
            let tiers = self.steering.tiers(service);
            let resource = Resource::Failover(model::Failover {
                service: service.clone(),
                tiers: tiers.iter().map(|tier| self.limits.tier_resource(service, tier, inputs)).collect(),
                when_nothing_healthy: service_failover.policy.when_nothing_healthy,
            });
            let is_draining = |cluster: &ClusterName| self.operations.remaining_share(now, service, cluster).0 < 1.0;
            let rules = spill_rules::of_service(service, &service_failover.policy, tiers, is_draining);
            let closing = connection_rules::of_service(service, service_failover, tiers, &self.operations, now);
            self.set_resource(&ConnectionRules::key(service), closing.map(Resource::ConnectionRules));
            self.set_resource(&key, Some(resource));
            self.set_resource(&SpillRules::key(service), rules.map(Resource::SpillRules));
        }
    }

    /// Replaces or removes a resource. It is packed, because it is made only for the feed.
    fn set_resource(&mut self, key: &str, resource: Option<Resource>) {
        match resource {
            Some(resource) => self.resources.set_packed(key.into(), resource),
            None => drop(self.resources.remove(key)),
        }
    }

    /// Returns the last decisions as resources for the feed.
    #[must_use]
    pub fn resources(&self) -> &Resources {
        &self.resources
    }

    /// Returns the demands and quotas that the next heartbeat of this cluster carries.
    pub fn heartbeat(
        &mut self,
        now: Duration,
        failover_by_service: &FailoverByService,
        remote_clusters: &BTreeSet<ClusterName>,
    ) -> Heartbeat {
        let mut heartbeat = self.limits.heartbeat(now, failover_by_service, remote_clusters);
        self.demand.retain_importers(remote_clusters);
        self.demand.add_to(&mut heartbeat, now, failover_by_service, &self.steering, &self.operations);
        heartbeat
    }

    /// Returns the operations of this cluster that are statements of their own. The drains of zones are not.
    pub fn published_operations(&self) -> impl Iterator<Item = Content> {
        let own = self.operations.local().filter(|operation| operation.action.zone().is_none());
        own.map(|operation| Content::Operation(operation.clone()))
    }

    /// Returns the info of this cluster as it is published, with the drains of zones that were started here and the
    /// ends of operations.
    #[must_use]
    pub fn with_zone_drains(&self, info: &ClusterInfo) -> Content {
        let drains = self.operations.local().filter(|operation| operation.action.zone().is_some());
        Content::ClusterInfo(ClusterInfo {
            zone_drains: Some(drains.cloned().collect()),
            operation_ends: Some(Box::new(self.operations.ends())),
            ..info.clone()
        })
    }

    /// Returns the name of the local cluster.
    #[must_use]
    pub fn local_cluster(&self) -> &ClusterName {
        &self.local_cluster
    }
}

#[cfg(test)]
mod tests;
