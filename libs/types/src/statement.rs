//! The statements that clusters publish to each other. `isthmus-wire` has the signed envelope with key and version;
//! this module has the content.

pub mod annex;
pub mod compressed;
pub mod content_index;
pub mod extension;
pub mod lww_map;
pub mod operation;
pub mod operation_ends;
pub mod packed;
pub mod single_active;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{
    failover_policy::PublishedPolicy,
    mcs::{ExportDetails, ExportedPod},
    name::{ClusterName, ServiceName, SpiffeId, TrustDomain},
    selector::{COMMIT_PROPERTY, RELEASE_PROPERTY},
    statement::{operation::Operation, operation_ends::OperationEnds},
};

/// The prefix of the keys of exports.
pub const EXPORT_PREFIX: &str = "export/";
/// The prefix of the keys of summaries.
pub const SUMMARY_PREFIX: &str = "summary/";

/// Returns the key of the export of a service.
#[must_use]
pub fn export_key(service: &ServiceName) -> String {
    format!("{EXPORT_PREFIX}{service}")
}

/// (epoch, number): the highest version of a key wins, in whatever order statements arrive (docs/architecture/decisions.md, 12).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Version {
    /// One above the highest epoch that the writer found when it became active.
    pub epoch: u64,
    /// Counts the writer's statements in the epoch, over all keys.
    pub number: u64,
}

/// The content of a statement. A cluster has one for each [`Content::key`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "camelCase")]
pub enum Content {
    /// Begins an epoch. All keys of older epochs that are not in the list are deleted.
    Epoch {
        /// Every key that the writer has.
        keys: Vec<String>,
    },
    /// Deletes a key within its epoch.
    #[serde(rename = "gone")]
    Deleted {
        /// The deleted key.
        key: String,
    },
    /// The cluster's location and gateway addresses.
    #[serde(rename = "card")]
    ClusterInfo(ClusterInfo),
    /// The root certificates of the cluster's trust domain.
    #[serde(rename = "bundle")]
    TrustBundle(TrustBundle),
    /// A service that the cluster offers to others.
    Export(Export),
    /// A summary of a group of endpoints.
    Summary(Summary),
    /// The clusters from which its namespaces accept services.
    ImportRules(ImportRules),
    /// The clusters whose policies and operations apply to it, besides its own. Without this statement they are the
    /// operators of the mesh.
    Operators {
        /// All operators.
        clusters: Vec<ClusterName>,
    },
    /// A failover policy for the cluster's services and for those of the clusters that it operates.
    FailoverPolicy(Box<PublishedPolicy>),
    /// A temporary operation: a drain, evacuation, pin or drill.
    #[serde(rename = "verb")]
    Operation(Operation),
    /// A heartbeat of the control plane. It is sent once a second and never written to the Raft log.
    #[serde(rename = "lease")]
    Heartbeat(Heartbeat),
}

impl Content {
    /// Returns the key of the statement: `card` (cluster info), `bundle`, `export/<ns>/<name>`,
    /// `summary/<ns>/<name>/<zone>/<group>`, `import-rules`, `operators`, `failover-policy/<ns>/<name>`, `verb/<name>`
    /// (operation), `lease` (heartbeat) or `epoch`. For [`Content::Deleted`] it is the deleted key.
    #[must_use]
    pub fn key(&self) -> String {
        match self {
            Self::Epoch { .. } => "epoch".into(),
            Self::Deleted { key } => key.clone(),
            Self::ClusterInfo(_) => "card".into(),
            Self::TrustBundle(_) => "bundle".into(),
            Self::Export(export) => export_key(&export.service),
            Self::Summary(Summary { service, zone, group, .. }) => format!("{SUMMARY_PREFIX}{service}/{zone}/{group}"),
            Self::ImportRules(_) => "import-rules".into(),
            Self::Operators { .. } => "operators".into(),
            Self::FailoverPolicy(policy) => format!("failover-policy/{}/{}", policy.namespace, policy.name),
            Self::Operation(verb) => format!("verb/{}", verb.name),
            Self::Heartbeat(_) => "lease".into(),
        }
    }

    /// Returns the service of an export or a summary.
    #[must_use]
    pub fn service(&self) -> Option<&ServiceName> {
        match self {
            Self::Export(Export { service, .. }) | Self::Summary(Summary { service, .. }) => Some(service),
            _ => None,
        }
    }

    /// Returns the cluster info, if this is one.
    #[must_use]
    pub fn cluster_info(&self) -> Option<&ClusterInfo> {
        match self {
            Self::ClusterInfo(card) => Some(card),
            _ => None,
        }
    }

    /// Returns the operations that the statement carries.
    #[must_use]
    pub fn operations(&self) -> &[Operation] {
        match self {
            Self::Operation(operation) => std::slice::from_ref(operation),
            Self::ClusterInfo(ClusterInfo { zone_drains: Some(drains), .. }) => drains,
            _ => &[],
        }
    }

    /// Returns the ends of operations that the statement carries.
    #[must_use]
    pub fn operation_ends(&self) -> Option<&OperationEnds> {
        self.cluster_info()?.operation_ends.as_deref()
    }
}

/// The location, gateways and properties of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClusterInfo {
    /// `topology.kubernetes.io/region`.
    pub region: String,
    /// The zones in which it has workloads.
    pub zones: Vec<String>,
    /// The addresses of its gateways.
    pub gateways: GatewayAddresses,
    /// Its ClusterProperties (KEP-2149), which the selectors of policies match on.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub properties: BTreeMap<String, String>,
    /// The drains of zones that were started in this cluster. They travel in the [`extension`], because earlier releases
    /// refuse an operation whose action they do not know. `None`: its control plane cannot drain a zone.
    #[serde(default, rename = "zoneDrains", skip_serializing_if = "Option::is_none")]
    pub zone_drains: Option<Vec<Operation>>,
    /// The ends of operations, which travel in the [`extension`] too. `None`: its control plane honours only the end
    /// that the origin of an operation publishes.
    #[serde(default, rename = "operationEnds", skip_serializing_if = "Option::is_none")]
    pub operation_ends: Option<Box<OperationEnds>>,
    /// Its views of the single-active services that it may serve. They travel in the [`extension`] too.
    #[serde(default, rename = "singleActive", skip_serializing_if = "BTreeMap::is_empty")]
    pub single_active: BTreeMap<ServiceName, single_active::View>,
}

impl ClusterInfo {
    /// Returns the Isthmus release of the cluster's control plane. `None` for old releases, which do not publish it.
    #[must_use]
    pub fn release(&self) -> Option<&str> {
        self.properties.get(RELEASE_PROPERTY).map(String::as_str)
    }

    /// Returns the commit from which the cluster's control plane was built, if it publishes that.
    #[must_use]
    pub fn commit(&self) -> Option<&str> {
        self.properties.get(COMMIT_PROPERTY).map(String::as_str)
    }
}

/// The addresses (`host:port`) at which other clusters reach a cluster's gateways, by transport. They differ if a load
/// balancer supports only one protocol, or with node ports. A cluster without addresses opens all tunnels itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct GatewayAddresses {
    /// For QUIC tunnels.
    pub udp: Vec<String>,
    /// For the federation member, and for tunnels if UDP is blocked.
    pub tcp: Vec<String>,
}

impl GatewayAddresses {
    /// Makes a list of addresses that serve both transports.
    #[must_use]
    pub fn udp_and_tcp(addresses: Vec<String>) -> Self {
        Self { udp: addresses.clone(), tcp: addresses }
    }

    /// Returns true if other clusters cannot connect to this one.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.udp.is_empty() && self.tcp.is_empty()
    }

    /// Returns each address once for display, with its transport if it serves only one.
    #[must_use]
    pub fn describe(&self) -> Vec<String> {
        let udp = self.udp.iter().map(|one| if self.tcp.contains(one) { one.clone() } else { format!("{one}/udp") });
        let tcp = self.tcp.iter().filter(|one| !self.udp.contains(one)).map(|one| format!("{one}/tcp"));
        udp.chain(tcp).collect()
    }
}

/// Marks an entry of a trust bundle as a certificate revocation list; its DER follows in base64. Older releases skip an
/// entry that is not base64, whereas a new field would make them refuse the bundle.
pub const REVOCATION_LIST_PREFIX: &str = "crl:";

/// The root certificates of a trust domain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TrustBundle {
    /// The trust domain.
    pub trust_domain: TrustDomain,
    /// The certificates: DER in base64 (RFC 4648, padded). Revocation lists follow, each after [`REVOCATION_LIST_PREFIX`].
    pub roots: Vec<String>,
}

/// The clusters that may use an exported service (docs/architecture/decisions.md, 10).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Consumers {
    /// All clusters of the mesh, as in MCS.
    #[default]
    All,
    /// Only these clusters.
    Clusters(Vec<ClusterName>),
}

impl Consumers {
    /// Returns true if `cluster` may use the service.
    #[must_use]
    pub fn include(&self, cluster: &ClusterName) -> bool {
        match self {
            Self::All => true,
            Self::Clusters(names) => names.contains(cluster),
        }
    }
}

/// A service offered to other clusters (MCS `ServiceExport`).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Export {
    /// The service.
    pub service: ServiceName,
    /// Its TCP ports.
    pub ports: Vec<Port>,
    /// The clusters that may use it.
    #[serde(default)]
    pub consumers: Consumers,
    /// The labels of its Service, which the selectors of policies match on, and the annotations of its objectives.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// Requests a second that one endpoint can handle (`isthmus.dev/capacity`).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub capacity: Option<f64>,
    /// The rest of what a ServiceImport needs. It travels in the [`extension`]. `None`: an earlier release exports it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub details: Option<Box<ExportDetails>>,
}

/// A service port.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Port {
    /// The port's name. It may be empty if there is only one port.
    #[serde(default)]
    pub name: String,
    /// The number that clients connect to.
    pub port: u16,
    /// The application protocol.
    #[serde(default)]
    pub protocol: Protocol,
}

/// The protocol of a port: `appProtocol`, else the prefix of the port's name as in Istio, else known from its number or
/// detected for each connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Protocol {
    /// Detected from the first bytes of a connection.
    #[default]
    Detect,
    /// HTTP/1.1, also with an upgrade.
    Http,
    /// HTTP/2 with prior knowledge.
    Http2,
    /// gRPC over HTTP/2.
    Grpc,
    /// Opaque bytes. The server may send first.
    Tcp,
    /// TLS of the application, forwarded as opaque bytes.
    Tls,
}

/// A summary of a group for other clusters. A group is the endpoints of a service in one zone with the same service
/// account and labels.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Summary {
    /// The service.
    pub service: ServiceName,
    /// The zone of the endpoints.
    pub zone: String,
    /// The group's name: a short stable hash of service account and labels.
    pub group: String,
    /// The common labels, without those that differ by revision.
    pub labels: BTreeMap<String, String>,
    /// The identities that the endpoints may have.
    pub identities: Vec<SpiffeId>,
    /// The number of endpoints by state.
    pub count: StateCount,
    /// The sum of the weights of the ready endpoints.
    pub weight: u32,
    /// The ready endpoints, if the service is headless. They travel in the [`extension`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pods: Vec<ExportedPod>,
}

/// The number of endpoints by state (docs/architecture/decisions.md, 22).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StateCount {
    /// They accept requests.
    pub ready: u32,
    /// They finish their requests and accept no new ones.
    pub draining: u32,
    /// They must not be used.
    pub unready: u32,
    /// Control has lost the connection to their sidecars. They are still used.
    pub unknown: u32,
}

/// The clusters from which each namespace accepts services.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ImportRules {
    /// If true (`consent: strict`), a namespace without a rule accepts nothing.
    pub strict: bool,
    /// The accepted clusters by namespace.
    pub namespaces: BTreeMap<String, Vec<ClusterName>>,
}

impl ImportRules {
    /// Returns true if `namespace` accepts services from `cluster`.
    #[must_use]
    pub fn accept(&self, namespace: &str, cluster: &ClusterName) -> bool {
        self.namespaces.get(namespace).map_or(!self.strict, |clusters| clusters.contains(cluster))
    }
}

/// The heartbeat of a cluster's control plane. Receivers use their own monotonic clock; it carries no time.
///
/// It also carries data that changes every second and need not be stored: the demand for the services of other
/// clusters, and the quotas for this cluster's own. Unknown fields are ignored, because a cluster whose heartbeats
/// cannot be read would be treated as down.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Heartbeat {
    /// True if control is connected to its federation member. If false, the cluster's health is `FederationDown`.
    #[serde(rename = "member")]
    pub federation_up: bool,
    /// The error with which the federation member has stopped, such as a full disk. Empty while it runs, or if it gave none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub member_error: String,
    /// Requests a second that this cluster would send to rate-limited services of other clusters.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[serde(rename = "wants")]
    pub demand: BTreeMap<ClusterName, BTreeMap<ServiceName, f64>>,
    /// The limits that this cluster applies there, in requests a second. The limited cluster divides them, even if the
    /// policy with the limit does not apply to it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[serde(rename = "heeds")]
    pub limits: BTreeMap<ClusterName, BTreeMap<ServiceName, f64>>,
    /// Requests a second that each cluster may send to the rate-limited services here.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[serde(rename = "grants")]
    pub quotas: BTreeMap<ServiceName, BTreeMap<ClusterName, f64>>,
    /// Requests a second that this cluster would send to the services of other clusters if they had enough endpoints,
    /// whether they are limited or not. Releases up to 0.3 neither send nor read it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[serde(rename = "wouldSend")]
    pub would_send: BTreeMap<ClusterName, BTreeMap<ServiceName, f64>>,
}
