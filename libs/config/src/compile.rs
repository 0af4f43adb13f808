//! Compiles all inputs into the model: the resources that users wrote, the workloads that registered, the statements of
//! other clusters, and the decisions on them.
//!
//! Compilation is pure and deterministic: equal inputs give equal outputs, byte for byte. If a part of an object is
//! invalid (such as a route to an unknown subset), a finding reports it, and the rest of the object takes effect.
//!
//! [`Compilation::next`] compiles only what a change concerns:
//!
//! ```text
//! files ──────────► local_objects: objects by service ──┐
//! workloads ──────► workloads: by namespace and label ──┼─► services whose inputs changed
//! other clusters ─► remote: exports by service ─────────┘             │
//! rules, policies ► context: changes concern all services             ▼
//!                   service: draft, endpoints, failover ─► references: routes ─► resources, statements, findings
//! ```
//!
//! | module | content |
//! | --- | --- |
//! | `inputs` | the objects, workloads and remote clusters, indexed by what depends on them |
//! | `service` | one service, with its ports and endpoints |
//! | `service_import`, `cluster_proxy` | what the exports of all clusters make of it, and the proxy for pods without a sidecar |
//! | [`routing`] | its routes, subsets and traffic policy for each caller, and Sidecar objects |
//! | `failover` | its failover policy and tiers |
//! | [`ingress`] | Istio's Gateways, Ingresses and the Gateway API |
//! | `filters`, [`security`], `telemetry` | the policies that select workloads |
//! | `waypoints` | what is bound to Istio's waypoints, and the calls that must be denied without them |
//! | `shared`, `shared_objects`, `shared_sources` | what belongs to no service, and when it is compiled again |
//! | `workload_resources` | the pods that clients may call by their address |
//! | `istio_resources` | the pods and waypoints of an Istio that runs beside the mesh |
//! | `splits` | the weights of a rollout, for callers in other clusters |
//! | `statements` | what the local cluster publishes |
//! | `check`, `misplaced`, `ambient_namespaces`, [`finding`] | the faults of objects |
//! | [`root_changes`] | the objects whose reach differs from that in earlier releases |
//! | `compilation`, `compiled` | the steps of one run, and its output |

mod ambient_namespaces;
mod check;
mod cluster_proxy;
mod compilation;
mod compiled;
mod failover;
mod filters;
pub mod finding;
pub mod ingress;
mod inputs;
mod istio_resources;
mod misplaced;
pub mod root_changes;
pub mod routing;
pub mod security;
mod service;
mod service_import;
mod shared;
mod shared_objects;
mod shared_sources;
mod splits;
mod statements;
mod telemetry;
mod waypoints;
mod workload_resources;

pub use self::{
    compilation::Compilation,
    compiled::{Compiled, Contents, Resources},
    failover::{FailoverByService, ServiceFailover},
    finding::Finding,
    inputs::{
        Inputs, LocalCluster, PodDetails, RemoteInput, SidecarState, Workload,
        address_indexes::{AddressIndexes, REUSE_AFTER},
        workload_set::{WorkloadKey, WorkloadSet},
    },
    service::rollout::{Rollouts, ServiceRollout},
    service_import::{ExportingCluster, Imports, ServiceImport},
    statements::MAX_GROUPS,
};
pub use crate::resource::Files;

/// Compiles all inputs.
#[must_use]
pub fn compile(inputs: &Inputs<'_>) -> Compiled {
    Compilation::default().next(inputs).compiled
}
