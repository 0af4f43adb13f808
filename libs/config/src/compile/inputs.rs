//! What a compilation reads, and the indexes by which it finds what has changed.

pub(super) mod accepted_losses;
pub(super) mod address_indexes;
pub(super) mod attached;
pub(super) mod consumers;
pub(super) mod delegations;
pub(super) mod dependencies;
pub(super) mod export_defaults;
pub(super) mod gateway_names;
pub(super) mod global;
pub(super) mod hosts;
pub(super) mod local_objects;
pub(super) mod located;
pub(super) mod location;
pub(super) mod mesh_config;
pub(super) mod named;
pub(super) mod namespace_limits;
pub(super) mod protocol;
pub(super) mod remote;
pub(super) mod rollouts;
pub(super) mod root_namespaces;
pub(super) mod service_selectors;
mod unsupported;
pub(super) mod visibility;
pub(super) mod workload_changes;
pub(super) mod workload_set;
pub(super) mod workloads;

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use isthmus_mesh::{
    model::{ClusterHealth, EndpointState, istio},
    name::{ClusterName, EndpointId, Hostname, Locality, MeshDomain, ServiceName, SpiffeId, TrustDomain},
    statement::{GatewayAddresses, content_index::ContentIndex},
    telemetry::MeshConfig,
};

use self::workload_set::WorkloadSet;
use super::AddressIndexes;
use crate::resource::Files;

/// The inputs of a compilation.
pub struct Inputs<'a> {
    /// The settings of the local cluster.
    pub local_cluster: &'a LocalCluster,
    /// The local objects.
    pub files: &'a Arc<Files>,
    /// The local workloads. The set should be a changed clone of that of the previous compilation.
    pub workloads: &'a WorkloadSet,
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
    /// When each ServiceExport without a `creationTimestamp` was first read, in Unix milliseconds. The time of an export
    /// must not change while the export exists.
    pub exports_first_seen_ms: &'a BTreeMap<ServiceName, u64>,
    /// Clusters that services are pinned to, by service.
    pub pins: &'a BTreeMap<ServiceName, Vec<ClusterName>>,
}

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
    /// The commit from which its control plane was built. Empty if that is not known.
    pub commit: String,
    /// Its telemetry providers, unless a file has them.
    pub mesh_config: MeshConfig,
    /// The Istio that runs beside the mesh, while workloads move from it.
    pub istio: Option<istio::Installation>,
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
    /// The ports at which clients that call its address get mutual TLS. `None`: only the target ports of its services.
    pub captured_ports: Option<isthmus_mesh::model::CapturedPorts>,
    /// True if its sidecar also accepts mutual TLS at the captured ports themselves, as it does since release 0.4.0.
    pub mtls_at_ports: bool,
    /// What its pod says beyond that. `None`: it runs on a host.
    pub pod: Option<PodDetails>,
}

impl Workload {
    /// Returns a ready workload on a host, with a registered sidecar at `address` and the weight 1.
    #[must_use]
    pub fn new(id: EndpointId, identity: SpiffeId, address: SocketAddr) -> Self {
        Self {
            id,
            identity,
            labels: BTreeMap::new(),
            address,
            locality: Locality::default(),
            state: EndpointState::Ready,
            weight: 1,
            ports: BTreeMap::new(),
            sidecar: SidecarState::Registered,
            captured_ports: None,
            mtls_at_ports: false,
            pod: None,
        }
    }

    /// Returns the addresses that stand for it. Only a proxy leads from one address of its pod to the other.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = IpAddr> + use<> {
        std::iter::once(self.address.ip()).chain(self.second_address().filter(|_| self.captured_ports.is_some()))
    }

    /// Returns its address in the other family, if it has both.
    pub(crate) fn second_address(&self) -> Option<IpAddr> {
        self.pod.as_ref()?.addresses.iter().copied().find(|address| address.is_ipv4() != self.address.is_ipv4())
    }

    pub(crate) fn is_ambient(&self) -> bool {
        self.pod.as_ref().is_some_and(|pod| pod.is_ambient)
    }
}

/// What exports and callers need to know of a pod.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodDetails {
    /// `spec.hostname`, if it is a valid one.
    pub hostname: Option<Hostname>,
    /// `spec.subdomain`: the headless Service in which the pod has its hostname. Empty if there is none.
    pub subdomain: String,
    /// Its addresses, at most one of each family.
    pub addresses: Vec<IpAddr>,
    /// The UDP ports of its containers by name.
    pub udp_ports: BTreeMap<String, u16>,
    /// The application's port for each TCP port of its node that leads to it.
    pub port_mappings: BTreeMap<SocketAddr, u16>,
    /// Its part in Istio's mesh, if it has the state [`SidecarState::Istio`].
    pub istio: Option<Box<istio::Membership>>,
    /// True if the proxy of its node serves it.
    pub is_ambient: bool,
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
    /// It has a proxy of Istio's, which enforces its policies. Clients connect to it as Istio's proxies do.
    Istio,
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
