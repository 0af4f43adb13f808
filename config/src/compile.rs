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
pub mod authorization;
mod check;
mod compilation;
mod consumers;
mod context;
mod credentials;
mod destination_rules;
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
mod kubernetes_ingress;
mod local_objects;
pub mod locality;
mod objectives;
mod overridden;
mod precedence;
mod protocol;
mod rate_limit;
mod references;
mod remote;
mod route_list;
mod routing;
mod security;
mod server_tls;
mod service;
mod service_entry;
mod service_index;
mod shared;
mod shared_objects;
mod sidecar;
mod slices;
mod statements;
mod telemetry;
mod traffic_distribution;
mod virtual_service;
mod workload_entries;
mod workloads;

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc, time::Duration};

use isthmus_core::{
    model::{ALL_CALLERS, ClusterHealth, EndpointState, Resource, Service, caller_routing_key},
    name::{ClusterName, EndpointId, Locality, MeshDomain, ServiceName, SpiffeId, TrustDomain},
    persistent_map::PersistentMap,
    statement::{Content, GatewayAddresses, content_index::ContentIndex},
    telemetry::MeshConfig,
};

pub use self::{
    address_indexes::{AddressIndexes, REUSE_AFTER},
    compilation::Compilation,
    failover::{FailoverByService, ServiceFailover},
    finding::Finding,
};
pub use crate::resource::Files;

/// The maximum number of groups of a service that are published to other clusters. The rest are merged.
pub const MAX_GROUPS: usize = 16;

/// The settings of the local cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalCluster {
    /// The domain of the mesh.
    pub mesh: MeshDomain,
    /// The cluster's name.
    pub cluster: ClusterName,
    /// Its region.
    pub region: String,
    /// Its zones.
    pub zones: Vec<String>,
    /// The locations of its nodes, by name. If a node has no region, the cluster's is used.
    pub nodes: BTreeMap<String, Locality>,
    /// The addresses of its gateways for local sidecars (15444).
    pub gateways: Vec<SocketAddr>,
    /// The addresses of its gateways for other clusters (15443).
    pub advertised_gateways: GatewayAddresses,
    /// The address of its federation member (15050).
    pub federation_member: Option<SocketAddr>,
    /// Its root certificates, DER in base64.
    pub roots: Vec<String>,
    /// Its certificate revocation lists, DER in base64.
    pub revocation_lists: Vec<String>,
    /// Its telemetry providers, unless a file has them.
    pub mesh_config: MeshConfig,
}

/// A workload, as its sidecar registered it, or a pod for which no sidecar has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Workload {
    /// Its name.
    pub id: EndpointId,
    /// Its identity. The namespace is that of the pod.
    pub identity: SpiffeId,
    /// Its labels.
    pub labels: BTreeMap<String, String>,
    /// The address at which its sidecar accepts mesh connections.
    pub address: SocketAddr,
    /// Its region and zone.
    pub locality: Locality,
    /// Its state.
    pub state: EndpointState,
    /// Relative weight.
    pub weight: u32,
    /// The ports of its containers by name, if known. Services may refer to them.
    pub ports: BTreeMap<String, u16>,
    /// Whether it has a sidecar.
    pub sidecar: SidecarState,
}

/// Whether a workload has a sidecar.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SidecarState {
    /// Its sidecar has registered.
    #[default]
    Registered,
    /// Its sidecar has registered, and is of a release that does not enforce security policies.
    Older,
    /// Its sidecar has not registered. It is no endpoint, so that nothing reaches it in plaintext.
    Unregistered,
    /// It has none. Clients connect to the application itself.
    Absent,
}

/// A remote cluster: its verified statements, and the decisions on it.
#[derive(Clone, Debug, PartialEq)]
pub struct RemoteInput {
    /// Its trust domain, from its join entry.
    pub trust_domain: TrustDomain,
    /// Its root certificates when it joined, DER in base64.
    pub roots: Vec<String>,
    /// Its current statements.
    pub contents: Arc<ContentIndex>,
    /// The part of its traffic that it gets, 0 to 1.
    pub share: f64,
    /// Its health.
    pub health: ClusterHealth,
    /// The estimated round trip, in microseconds.
    pub rtt_us: u64,
    /// True if it has been down for so long that its endpoints are removed.
    pub stale: bool,
}

/// Resources for the feed, by key.
pub type Resources = PersistentMap<Arc<str>, Arc<Resource>>;

/// Statements for the other clusters, by key.
pub type Contents = PersistentMap<String, Arc<Content>>;

/// The inputs of [`compile`].
pub struct Inputs<'a> {
    /// The settings of the local cluster.
    pub local_cluster: &'a LocalCluster,
    /// The local objects.
    pub files: &'a Arc<Files>,
    /// Registered workloads.
    pub workloads: &'a [Arc<Workload>],
    /// Remote clusters by name.
    pub remote_clusters: &'a BTreeMap<ClusterName, RemoteInput>,
    /// Address indexes from earlier compilations. Services keep them.
    pub address_indexes: &'a AddressIndexes,
    /// The time in Unix milliseconds.
    pub now_ms: u64,
    /// The operators of the mesh.
    pub operators: &'a [ClusterName],
    /// When each local policy was first read, in Unix milliseconds, by `namespace/name`.
    pub first_seen_ms: &'a BTreeMap<String, u64>,
    /// Clusters that services are pinned to, by service.
    pub pins: &'a BTreeMap<ServiceName, Vec<ClusterName>>,
}

/// The output of [`compile`].
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Compiled {
    /// Resources for the feed, by key. The heartbeat is not among them.
    pub resources: Resources,
    /// Statements for the other clusters, by key.
    pub contents: Contents,
    /// Errors in the objects.
    pub findings: Vec<Finding>,
    /// The statuses of the objects of the Gateway API.
    pub gateway_statuses: Arc<gateway_api::status::Statuses>,
    /// The address indexes of all services, for the next run.
    pub address_indexes: AddressIndexes,
    /// The tiers of each service, with the policies that apply to it.
    pub failover: FailoverByService,
    /// The time after which the endpoints of a cluster that is down are removed, if the local MeshCluster sets it.
    pub stale_after: Option<Duration>,
}

impl Compiled {
    /// Returns a service as the sidecars in a namespace use it.
    #[must_use]
    pub fn service_for(&self, namespace: &str, name: &ServiceName) -> Option<Service> {
        let resource = |key: String| self.resources.get(key.as_str()).map(AsRef::as_ref);
        let service = match resource(format!("service/{name}")).or_else(|| resource(format!("external/{name}")))? {
            Resource::Service(service) => service.clone(),
            Resource::ExternalService(external) => {
                Service { ports: external.seen_from(namespace, |_| true)?.ports, ..external.service.clone() }
            }
            _ => return None,
        };
        Some(match [namespace, ALL_CALLERS].iter().find_map(|callers| resource(caller_routing_key(callers, name))) {
            Some(Resource::CallerRouting(routing)) => service.with_routing(routing.clone().into_routing()),
            _ => service,
        })
    }
}

/// Compiles all inputs.
#[must_use]
pub fn compile(inputs: &Inputs<'_>) -> Compiled {
    Compilation::default().next(inputs).compiled
}

/// Returns true for labels that do not separate groups: those that differ by revision or node, and those that the mesh
/// sets itself. A group has its zone already.
fn is_ignored_label(label: &str) -> bool {
    let of_revision = [
        "pod-template-hash",
        "controller-revision-hash",
        "pod-template-generation",
        "statefulset.kubernetes.io/pod-name",
    ];
    of_revision.contains(&label)
        || label == "apps.kubernetes.io/pod-index"
        || label == isthmus_core::request::priority::locality::NODE_LABEL
        || label.starts_with("topology.kubernetes.io/")
        || label.starts_with("isthmus.dev/")
}
