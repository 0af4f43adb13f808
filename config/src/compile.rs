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

mod added_ports;
mod address_indexes;
mod attached;
pub mod authorization;
mod check;
mod compilation;
mod compiled;
mod compiled_service;
mod consumers;
mod context;
mod credentials;
mod destination_rules;
mod destinations;
mod draft;
mod endpoints;
mod envoy_filter;
mod failover;
mod filters;
pub mod finding;
pub mod gateway_api;
mod global;
mod hosts;
mod ineffective_limits;
mod ingress;
mod inputs;
mod kubernetes_ingress;
mod local_objects;
pub mod locality;
mod location;
mod objectives;
mod overridden;
mod precedence;
mod protocol;
mod rate_limit;
mod references;
mod remote;
mod route_list;
mod routing;
mod rules;
mod security;
mod server_tls;
mod service;
mod service_entry;
mod service_index;
mod shared;
mod shared_objects;
mod shared_sources;
mod sidecar;
mod slices;
mod statements;
mod telemetry;
mod traffic_distribution;
mod virtual_service;
mod workload_entries;
mod workloads;

pub use self::{
    address_indexes::{AddressIndexes, REUSE_AFTER},
    compilation::Compilation,
    compiled::{Compiled, Contents, Resources},
    failover::{FailoverByService, ServiceFailover},
    finding::Finding,
    inputs::{Inputs, LocalCluster, RemoteInput, SidecarState, Workload},
    statements::MAX_GROUPS,
};
pub use crate::resource::Files;

/// Compiles all inputs.
#[must_use]
pub fn compile(inputs: &Inputs<'_>) -> Compiled {
    Compilation::default().next(inputs).compiled
}
