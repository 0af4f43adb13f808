//! The answers of `GET failover` and `GET simulate`.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What is in force.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Failover {
    /// The failovers and operations.
    pub activities: Vec<Activity>,
    /// The FailoverPolicies of all clusters.
    pub policies: Vec<Policy>,
}

/// What moves traffic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ActivityKind {
    /// The mesh itself, after a failure.
    #[default]
    Failover,
    /// A drain of a cluster.
    Drain,
    /// A drain of one service in a cluster.
    Evacuate,
    /// A pin of a service to a cluster.
    Pin,
    /// A simulated failure of a cluster.
    Drill,
}

/// A failover or an operation.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Activity {
    /// The name of the operation, or `failover-` and the cluster.
    pub id: String,
    /// Its kind.
    pub kind: ActivityKind,
    /// What is done.
    pub title: String,
    /// The cluster that traffic leaves or, for a pin, goes to.
    pub cluster: String,
    /// The service; `null` for all.
    pub service: Option<String>,
    /// The zone of the cluster that is drained; `null` for the whole cluster.
    pub zone: Option<String>,
    /// The cluster in which the operation was started, and can be cancelled.
    pub origin: Option<String>,
    /// True if the operation is not in the federation's log yet.
    pub local: bool,
    /// When it began.
    pub since_ms: u64,
    /// When all traffic has moved.
    pub done_ms: Option<u64>,
    /// When it expires.
    pub ends_ms: Option<u64>,
    /// Who started it.
    pub by: Option<String>,
    /// The reason that they gave.
    pub reason: String,
    /// How far it is, 0 to 1.
    pub progress: f64,
    /// The connections that keep it from being complete. The page gets them in the headline and in `next`.
    #[serde(skip)]
    pub open_connections: u64,
    /// More about it.
    pub detail: String,
    /// The number of services whose requests move.
    pub moved_services: usize,
    /// The clusters that take them.
    pub to: Vec<String>,
    /// The services that cannot move.
    pub stuck: Vec<Stuck>,
    /// What ends it.
    pub next: String,
}

/// A service that cannot move.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Stuck {
    /// `namespace/name`.
    pub service: String,
    /// The reason.
    pub why: String,
}

/// A FailoverPolicy in words.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Policy {
    /// `namespace/name`.
    pub name: String,
    /// The cluster that has the object.
    pub cluster: String,
    /// The services to which it applies in some cluster.
    pub services: Vec<String>,
    /// Its tiers.
    pub priorities: Vec<String>,
    /// Its triggers.
    pub leaves_when: String,
    /// Its limits.
    pub limits: String,
    /// Where requests go that a pod declines, and what happens if all pods do.
    pub when_declined: String,
    /// How traffic returns.
    pub failback: String,
    /// What happens without a healthy endpoint.
    pub when_nothing: String,
    /// `in force`, or `unused` if it applies to no service.
    pub state: String,
}

/// The query of `GET simulate`. A drill has the effect of `drained`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Scenario {
    /// Clusters that fail with their clients, with commas between them. `region:NAME` stands for those of a region.
    pub down: Option<String>,
    /// Clusters that get no requests, in the same form.
    pub drained: Option<String>,
    /// The cluster to which `service` is pinned.
    pub pinned: Option<String>,
    /// The only service that is drained or pinned.
    pub service: Option<String>,
}

/// Where requests would go.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Simulation {
    /// As in the query.
    pub down: Option<String>,
    /// As in the query.
    pub drained: Option<String>,
    /// As in the query.
    pub pinned: Option<String>,
    /// As in the query. With it, `clusters` has the loads and capacities of this service.
    pub service: Option<String>,
    /// The load of each cluster.
    pub clusters: Vec<SimulatedCluster>,
    /// The services that would get more requests in a cluster than their declared capacity there.
    pub overloads: Vec<SimulatedOverload>,
    /// The routes that change, lose requests or stay in a drained cluster, also those without requests.
    pub rows: Vec<SimulatedRoute>,
    /// The direct and indirect clients of each service that would lose requests.
    pub needed_by: BTreeMap<String, Vec<String>>,
    /// Clusters that do not report. The requests of their clients are missing.
    pub silent: Vec<String>,
    /// Clusters whose clients ignore an operation that is started in the answering cluster, because it is not among
    /// their operators. The simulation assumes that they follow it.
    pub not_applied_to: Vec<String>,
}

/// The load of a cluster in a simulation.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct SimulatedCluster {
    /// Its name.
    pub cluster: String,
    /// The requests that it serves now.
    pub now_rps: Option<f64>,
    /// Those that it would serve; `null` if it is down.
    pub then_rps: Option<f64>,
    /// The declared capacity of its services. Those without one count as being as full as the others.
    pub capacity_rps: Option<f64>,
}

/// A service above its capacity in a simulation.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct SimulatedOverload {
    /// `namespace/name`.
    pub service: String,
    /// The cluster.
    pub cluster: String,
    /// The requests that it would get there.
    pub then_rps: f64,
    /// Its declared capacity there.
    pub capacity_rps: f64,
}

/// The requests of one cluster to one service in a simulation.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct SimulatedRoute {
    /// `namespace/name`.
    pub service: String,
    /// The cluster of the clients.
    pub from: String,
    /// Their requests.
    pub rps: f64,
    /// The requests that they would send. The calls of a service move with its requests.
    pub then_rps: f64,
    /// The part that each cluster serves now.
    pub now: BTreeMap<String, f64>,
    /// The part that each would serve; empty if the requests have nowhere to go.
    pub then: BTreeMap<String, f64>,
    /// The requests that would be refused.
    pub refused_rps: f64,
    /// True if they stay in a drained cluster, because no other can serve them.
    pub stays: bool,
}
