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
//! Each module imports only from its own row and the rows above it:
//!
//! | module | content |
//! | --- | --- |
//! | [`finding`], `inputs` | the faults of objects; the objects, workloads and remote clusters, with their indexes |
//! | [`authorization`], `gateway_api` | the translation of single policies and routes |
//! | [`routing`] | the routes, subsets and traffic policy of a service for each caller |
//! | `draft` | a service as the local objects define it |
//! | `statements`, `failover` | what the local cluster publishes about itself; failover policies and tiers |
//! | `cluster_proxy`, `context` | the proxy for pods without a sidecar; what all services depend on |
//! | `waypoints` | what is bound to Istio's waypoints, and the calls that must be denied without them |
//! | `service_import`, `service`, `service_index` | one service, with its endpoints, its export and its import |
//! | `compiled`, `splits` | the output; the weights of a rollout, for callers in other clusters |
//! | `script_references` | the ports, routes and hosts that scripts name |
//! | `attachments` | the routes that are attached to each Gateway |
//! | `shared`, `shared_sources` | what belongs to no service, and what its compilers have read |
//! | [`ingress`], `sidecar`, `client_secrets` | Gateways and Ingresses; Sidecar objects; the Secrets of DestinationRules |
//! | `filters`, [`security`], `telemetry` | the policies that select workloads |
//! | `workload_resources`, `istio_resources` | the pods that are called by address; an Istio beside the mesh |
//! | `misplaced`, `ambient_namespaces`, `unused_delegates`, `check` | the objects that have less effect than they seem to |
//! | [`root_changes`] | the objects whose reach differs from that in earlier releases |
//! | `postponed`, `shared_objects`, `compilation` | the steps of one run |

mod ambient_namespaces;
mod attachments;
pub mod authorization;
mod check;
mod client_secrets;
mod cluster_proxy;
mod compilation;
mod compiled;
mod context;
mod draft;
mod failover;
mod filters;
pub mod finding;
pub mod finding_list;
mod gateway_api;
mod gateway_scope;
pub mod ingress;
mod ingress_owners;
mod inputs;
#[doc(hidden)]
pub mod internal;
mod istio_resources;
mod misplaced;
mod postponed;
pub mod root_changes;
pub mod routing;
mod script_references;
pub mod security;
mod service;
mod service_import;
mod service_index;
mod shared;
mod shared_listener;
mod shared_objects;
mod shared_sources;
mod sidecar;
mod splits;
mod statements;
mod telemetry;
mod unused_delegates;
mod waypoints;
mod workload_resources;

pub(crate) use self::compiled::whole_gateways;
pub(crate) use self::inputs::{local_objects::ServiceObjects, root_namespaces::RootNamespaces};
pub(crate) use self::statements::is_ignored_label;
pub use self::{
    compilation::Compilation,
    compiled::{Compiled, Contents, Resources},
    failover::{FailoverByService, ServiceFailover},
    finding::Finding,
    inputs::{
        Inputs, LocalCluster, PodDetails, RemoteInput, SidecarState, Workload,
        accepted_losses::AcceptedLosses,
        address_indexes::{AddressIndexes, REUSE_AFTER},
        workload_set::{WorkloadKey, WorkloadSet},
    },
    postponed::IsIdle,
    service::{
        rollout::{Rollouts, ServiceRollout},
        summaries::MAX_GROUPS,
    },
    service_import::{ExportingCluster, Imports, ServiceImport},
};
pub use crate::resource::Files;

/// Compiles all inputs.
#[must_use]
pub fn compile(inputs: &Inputs<'_>) -> Compiled {
    Compilation::default().next(inputs).compiled
}
