//! The compiled configuration that proxies and gateways run on.
//!
//! Control compiles it and sends it over the feed, one resource at a time, as JSON with [`Resource::key`] as key.
//! Proxies and gateways keep the last valid version of each resource on disk. [`legacy`] reads the forms that earlier
//! releases have stored. [`Resource`] cannot grow, so newer kinds are in `feed::internal::further`.

pub mod cluster_proxy;
pub mod credential;
mod endpoints;
mod external;
mod failover;
mod fences;
pub mod filter;
mod import;
pub mod ingress;
#[doc(hidden)]
pub mod internal;
pub mod istio;
pub mod legacy;
pub mod node_pod;
pub mod partial;
pub mod proxy;
mod route;
pub mod security;
mod service;
mod sidecar;
mod splits;
mod telemetry;
mod traffic_policy;
mod workload;

use std::net::SocketAddr;

pub use isthmus_types::certificates::TrustBundles;
use serde::{Deserialize, Serialize};

pub use self::{
    endpoints::{Endpoint, EndpointState, Endpoints, Group, Reach, TerminatingEndpoints},
    external::{ExternalService, HostDefinition, HostPolicies, UnmeshedEndpoints},
    failover::{
        ConnectionRules, Drained, Failover, FailoverCluster, FailoverTier, ProxyQuotas, SpillRules, TransitExclusion,
    },
    fences::{Fence, Fences},
    import::{Import, ImportPort, Pod, Pods, UdpTarget, UdpTargets},
    node_pod::NodePod,
    route::*,
    service::{ALL_CALLERS, AddedPort, CallerRouting, Routing, Service, missing_labels, port_protocol},
    sidecar::{EgressHost, EgressListener, InboundListener, SidecarScope, Sidecars},
    splits::Splits,
    telemetry::{Telemetry, without_secrets},
    traffic_policy::*,
    workload::{CapturedPorts, Workload},
};
use crate::{
    name::{ClusterName, Locality, MeshDomain, ServiceName, TrustDomain},
    statement::GatewayAddresses,
};

/// A resource of the feed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "camelCase")]
pub enum Resource {
    /// The settings of the local cluster. There is one.
    Mesh(Mesh),
    /// The root certificates of all trust domains. There is one.
    #[serde(rename = "trust")]
    TrustBundles(TrustBundles),
    /// A remote cluster with its health.
    Cluster(RemoteCluster),
    /// A service with its routes and policies.
    Service(Service),
    /// Routes, subsets and policy of a service for the callers of one namespace. Only sidecars there get it.
    CallerRouting(CallerRouting),
    /// The local and remote endpoints of a service.
    Endpoints(Endpoints),
    /// The local endpoints of a service that have no sidecar.
    UnmeshedEndpoints(UnmeshedEndpoints),
    /// The local endpoints of a service whose pods are being deleted and still serve.
    TerminatingEndpoints(TerminatingEndpoints),
    /// How clients reach a service by its `svc.clusterset.local` name, if that is more than the service says.
    Import(Box<Import>),
    /// The pods of a headless import, for the proxies that have asked for them.
    Pods(Pods),
    /// The UDP ports of a service that the local cluster exports.
    UdpTargets(UdpTargets),
    /// How clusters divide the requests for a service between its stable pods and a canary.
    Splits(Splits),
    /// The usable replicas of the cluster proxy. There is at most one.
    ClusterProxyReplicas(cluster_proxy::Replicas),
    /// The endpoints of an export that the cluster proxy serves.
    ClusterProxyEndpoints(cluster_proxy::ServedEndpoints),
    /// The ports on which the cluster proxy accepts the clients of an import.
    ClusterProxyListeners(cluster_proxy::Listeners),
    /// A pod with a sidecar, for clients that call its address.
    Workload(Box<Workload>),
    /// A host of ServiceEntries, or an ExternalName Service.
    ExternalService(Box<ExternalService>),
    /// The services that the workloads of a namespace know.
    Sidecars(Sidecars),
    /// The failover decision for a service: the clusters that serve it, and their shares.
    Failover(Failover),
    /// Where the requests for a service may go when pods decline them.
    SpillRules(SpillRules),
    /// The operations that have taken all traffic off the local cluster. There is at most one.
    Drained(Drained),
    /// Which open connections to a service are closed.
    ConnectionRules(ConnectionRules),
    /// The clusters that must not give transit to the connections to a service. Only gateways of version 2 get it.
    TransitExclusion(TransitExclusion),
    /// The active cluster of each single-active service. There is at most one.
    Fences(Fences),
    /// The location of a node of the local cluster, for the sidecars on it.
    Node(Node),
    /// A pod whose traffic the agent of its node captures. Only that agent gets it.
    NodePod(Box<NodePod>),
    /// The telemetry configuration of the mesh, or of a namespace for the sidecars in it.
    Telemetry(Box<Telemetry>),
    /// A Gateway, for the ingresses that may serve it.
    Ingress(Box<ingress::Ingress>),
    /// The HTTP routes of one object at a Gateway that has many.
    IngressRoutes(Box<ingress::IngressRoutes>),
    /// The settings of all ingresses. There is at most one.
    IngressSettings(ingress::Settings),
    /// The content of a Secret, for the proxies of one service account.
    Credential(Box<credential::Credential>),
    /// The rate limits and other filters of the mesh, or of a namespace for the proxies in it.
    Filters(filter::Filters),
    /// The security policies of the mesh, or of a namespace for the proxies in it.
    Security(Box<security::Security>),
    /// The Istio that runs beside the mesh. There is at most one.
    IstioSettings(Box<istio::Settings>),
    /// A pod of that Istio.
    IstioPod(Box<istio::Pod>),
    /// A Service behind a waypoint of that Istio.
    IstioWaypoint(Box<istio::Waypoint>),
    /// The signed heartbeat of the local cluster, which gateways send through their tunnels. There is one.
    #[serde(rename = "lease")]
    Heartbeat {
        /// `isthmus.federation.v1.SignedStatement`, base64.
        statement: String,
    },
}

impl Resource {
    /// Reads a resource. Serde buffers the whole content of a tagged enum, which doubles the cost. So the kinds that every
    /// service has are read directly if the tag comes first, as control writes it.
    ///
    /// # Errors
    /// Fails if the JSON is no resource of this release.
    pub fn from_json(json: &[u8]) -> serde_json::Result<Self> {
        let untagged = |tag: &str| json.strip_prefix(tag.as_bytes()).map(|fields| [b"{", fields].concat());
        if let Some(json) = untagged(r#"{"kind":"service","#) {
            serde_json::from_slice(&json).map(Self::Service)
        } else if let Some(json) = untagged(r#"{"kind":"endpoints","#) {
            serde_json::from_slice(&json).map(Self::Endpoints)
        } else if let Some(json) = untagged(r#"{"kind":"failover","#) {
            serde_json::from_slice(&json).map(Self::Failover)
        } else {
            serde_json::from_slice(json)
        }
    }

    /// Returns the resource's key in the feed: `mesh`, `trust`, `cluster/<name>`, `service/<ns>/<name>`,
    /// `caller-routing/<ns of the callers>/<ns>/<name>`, `endpoints/<ns>/<name>`, `failover/<ns>/<name>`,
    /// `transit/<ns>/<name>`, `node/<name>`, `telemetry/<ns or *>` or `lease`.
    #[must_use]
    pub fn key(&self) -> String {
        match self {
            Self::Mesh(_) => "mesh".into(),
            Self::TrustBundles(_) => "trust".into(),
            Self::Cluster(cluster) => format!("cluster/{}", cluster.name),
            Self::Service(service) => format!("service/{}", service.name),
            Self::CallerRouting(routing) => caller_routing_key(&routing.namespace, &routing.service),
            Self::Endpoints(endpoints) => format!("endpoints/{}", endpoints.service),
            Self::UnmeshedEndpoints(endpoints) => format!("unmeshed/{}", endpoints.service),
            Self::TerminatingEndpoints(endpoints) => format!("terminating/{}", endpoints.service),
            Self::Import(import) => Import::key(&import.service),
            Self::Pods(pods) => Pods::key(&pods.service),
            Self::UdpTargets(targets) => UdpTargets::key(&targets.service),
            Self::Splits(splits) => Splits::key(&splits.service),
            Self::ClusterProxyReplicas(_) => cluster_proxy::Replicas::KEY.into(),
            Self::ClusterProxyEndpoints(served) => cluster_proxy::ServedEndpoints::key(&served.service),
            Self::ClusterProxyListeners(listeners) => cluster_proxy::Listeners::key(&listeners.service),
            Self::Workload(workload) => Workload::key(workload.identity.namespace(), &workload.id),
            Self::ExternalService(external) => format!("external/{}", external.service.name),
            Self::Sidecars(sidecars) => Sidecars::key(sidecars.namespace.as_deref()),
            Self::Failover(failover) => format!("failover/{}", failover.service),
            Self::SpillRules(rules) => SpillRules::key(&rules.service),
            Self::Drained(_) => Drained::KEY.into(),
            Self::ConnectionRules(rules) => ConnectionRules::key(&rules.service),
            Self::TransitExclusion(exclusion) => format!("transit/{}", exclusion.service),
            Self::Fences(_) => Fences::KEY.into(),
            Self::Node(node) => format!("node/{}", node.name),
            Self::NodePod(pod) => pod.key(),
            Self::Telemetry(telemetry) => Telemetry::key(telemetry.namespace.as_deref()),
            Self::Ingress(ingress) => ingress.key(),
            Self::IngressRoutes(routes) => routes.key(),
            Self::IngressSettings(_) => ingress::Settings::KEY.into(),
            Self::Credential(credential) => credential.key(),
            Self::Filters(filters) => filter::Filters::key(filters.namespace.as_deref()),
            Self::Security(security) => security::Security::key(security.namespace.as_deref()),
            Self::IstioSettings(_) => istio::Settings::KEY.into(),
            Self::IstioPod(pod) => istio::Pod::key(&pod.account.namespace, &pod.id),
            Self::IstioWaypoint(waypoint) => istio::Waypoint::key(&waypoint.service),
            Self::Heartbeat { .. } => "lease".into(),
        }
    }
}

/// Returns the key of a [`CallerRouting`].
#[must_use]
pub fn caller_routing_key(namespace: &str, service: &ServiceName) -> String {
    format!("caller-routing/{namespace}/{service}")
}

/// For serde's `skip_serializing_if`: older releases refuse a field that they do not know, so it is left out while unused.
pub fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// A node of the local cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Node {
    /// Its name.
    pub name: String,
    /// Its region and zone.
    pub locality: Locality,
}

/// Settings of the local cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Mesh {
    /// The domain of the mesh.
    pub domain: MeshDomain,
    /// The name of the local cluster.
    pub cluster: ClusterName,
    /// The addresses at which sidecars reach the local gateways (15444 tcp).
    pub gateways: Vec<SocketAddr>,
    /// The address at which the local gateways reach the federation member (15050 tcp). They forward its TLS
    /// connections.
    #[serde(rename = "member")]
    pub federation_member: Option<SocketAddr>,
}

/// A remote cluster, as the local control plane sees it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RemoteCluster {
    /// Its name.
    pub name: ClusterName,
    /// Its region.
    pub region: String,
    /// Its trust domain.
    pub trust_domain: TrustDomain,
    /// The addresses of its gateways.
    pub gateways: GatewayAddresses,
    /// The part of its traffic that it gets, 0 to 1.
    pub share: f64,
    /// Its health, which explains the share.
    #[serde(rename = "standing")]
    pub health: ClusterHealth,
    /// The estimated round trip in microseconds, smoothed and rounded so that it rarely changes. 0: unknown.
    pub rtt_us: u64,
}

/// The health of a remote cluster (docs/architecture/decisions.md, 25). `docs/failover/cluster-health.md` explains the printed names.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ClusterHealth {
    /// The path is up and heartbeats arrive.
    #[default]
    #[serde(rename = "alive")]
    Healthy,
    /// The path and the heartbeats are back. Traffic returns gradually.
    #[serde(rename = "returning")]
    Recovering,
    /// Heartbeats arrive, but the cluster's control plane has lost its federation member.
    #[serde(rename = "memberDown")]
    FederationDown,
    /// The path is up, but heartbeats are missing: the endpoints are used as last known.
    #[serde(rename = "blind")]
    ControlUnreachable,
    /// The path is down, but heartbeats arrive through the federation: it gets no traffic.
    #[serde(rename = "cutOff")]
    PathDown,
    /// The path is down and heartbeats are missing: it gets no traffic.
    #[serde(rename = "dead")]
    Down,
    /// Not seen since this control plane started.
    Unknown,
}
