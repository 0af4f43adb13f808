//! Objects of Kubernetes, MCS (KEP-1645) and Isthmus. Fields that only expose a Service outside the cluster (node
//! ports, load balancers) are ignored: they do not matter to the mesh.

use std::{collections::BTreeMap, net::IpAddr, time::Duration};

use isthmus_mesh::{
    mcs::{IpFamily, PortProtocol},
    name::ClusterName,
};
use serde::{Deserialize, Deserializer, de::Error};

use super::consumer::Consumer;

/// The annotation or label `isthmus.dev/global: "true"` of a Service or Namespace: requests to its `svc.cluster.local`
/// name may go to other clusters too.
pub const GLOBAL_ANNOTATION: &str = "isthmus.dev/global";
/// Istio's annotation of a Service with the namespaces that know it, separated by commas.
pub const EXPORT_TO_ANNOTATION: &str = "networking.istio.io/exportTo";
/// The annotation `isthmus.dev/capacity: "200"` of a Service: requests a second that each of its endpoints can handle.
pub const CAPACITY_ANNOTATION: &str = "isthmus.dev/capacity";

/// `spec` of a `v1` Service.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ServiceSpec {
    /// Labels of the pods that serve it. Empty: EndpointSlices name the endpoints.
    #[serde(default)]
    pub selector: BTreeMap<String, String>,
    /// Its ports.
    #[serde(default)]
    pub ports: Vec<ServicePort>,
    /// `clusterIP`: an address, `None` for a headless Service, or missing.
    #[serde(default, rename = "clusterIP")]
    pub cluster_ip: Option<String>,
    /// `clusterIPs`: one for each IP family.
    #[serde(default, rename = "clusterIPs")]
    pub cluster_ips: Vec<String>,
    /// `ipFamilies`, the primary family first. The API server fills it in.
    #[serde(default)]
    pub ip_families: Vec<IpFamily>,
    /// `ClusterIP`, `NodePort`, `LoadBalancer` or `ExternalName`.
    #[serde(default, rename = "type")]
    pub kind: Option<String>,
    /// The host that an ExternalName stands for.
    #[serde(default)]
    pub external_name: Option<String>,
    /// If true, endpoints count as ready before they are. The pods of a StatefulSet find each other this way.
    #[serde(default)]
    pub publish_not_ready_addresses: bool,
    /// `PreferSameZone`, `PreferSameNode`, or `PreferClose`, the former name of the first.
    #[serde(default)]
    pub traffic_distribution: Option<String>,
    /// `Cluster`, or `Local` for the endpoints on the client's node alone.
    #[serde(default)]
    pub internal_traffic_policy: Option<String>,
    /// `None`, or `ClientIP` to keep each client with one endpoint.
    #[serde(default)]
    pub session_affinity: Option<String>,
    /// The settings of the affinity.
    #[serde(default)]
    pub session_affinity_config: Option<SessionAffinityConfig>,
}

/// `sessionAffinityConfig` of a Service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub struct SessionAffinityConfig {
    /// The settings of `ClientIP`.
    #[serde(default, rename = "clientIP")]
    pub client_ip: Option<ClientIpConfig>,
}

/// `sessionAffinityConfig.clientIP` of a Service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClientIpConfig {
    /// The idle time after which kube-proxy forgets the endpoint of a client.
    #[serde(default)]
    pub timeout_seconds: Option<u32>,
}

/// The timeout that the API server writes into every Service with session affinity that has none.
pub const DEFAULT_AFFINITY_SECONDS: u32 = 10_800;

impl ServiceSpec {
    /// Returns its IP families. A file may have none, and then has those of its cluster IPs, or else IPv4.
    #[must_use]
    pub fn families(&self) -> Vec<IpFamily> {
        let mut families = self.ip_families.clone();
        if families.is_empty() {
            families.extend(self.addresses().into_iter().map(IpFamily::of));
        }
        families.dedup();
        if families.is_empty() { vec![IpFamily::V4] } else { families }
    }

    /// Returns the timeout of `sessionAffinity: ClientIP`. `None`: it has no affinity.
    #[must_use]
    pub fn affinity_seconds(&self) -> Option<u32> {
        let written =
            self.session_affinity_config.as_ref().and_then(|config| config.client_ip.as_ref()?.timeout_seconds);
        (self.session_affinity.as_deref() == Some("ClientIP")).then(|| written.unwrap_or(DEFAULT_AFFINITY_SECONDS))
    }

    /// Returns its cluster IPs. Empty for a headless Service, or if none is assigned yet.
    #[must_use]
    pub fn addresses(&self) -> Vec<IpAddr> {
        let mut addresses: Vec<IpAddr> =
            self.cluster_ips.iter().chain(&self.cluster_ip).filter_map(|text| text.parse().ok()).collect();
        addresses.sort_unstable();
        addresses.dedup();
        addresses
    }

    /// Returns true for an ExternalName, an alias of a host outside the mesh.
    #[must_use]
    pub fn is_external(&self) -> bool {
        self.kind.as_deref() == Some("ExternalName")
    }

    /// Returns true for a headless Service, whose name resolves to its pods.
    #[must_use]
    pub fn is_headless(&self) -> bool {
        self.cluster_ip.as_deref() == Some("None")
    }
}

/// A port of a Service.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ServicePort {
    /// Its name. Istio reads the protocol from the part before the first `-`.
    #[serde(default)]
    pub name: String,
    /// The number that clients connect to.
    pub port: u16,
    /// The application's port; `None`: the same number.
    #[serde(default)]
    pub target_port: Option<TargetPort>,
    /// `http`, `kubernetes.io/h2c`, `grpc`, `tcp`, ...
    #[serde(default)]
    pub app_protocol: Option<String>,
    /// `TCP` if missing, `UDP` or `SCTP`.
    #[serde(default)]
    pub protocol: Option<String>,
}

impl ServicePort {
    /// Returns its protocol. `None`: Kubernetes has no such protocol.
    #[must_use]
    pub fn protocol(&self) -> Option<PortProtocol> {
        PortProtocol::of_field(self.protocol.as_deref())
    }

    /// Returns the application's port.
    #[must_use]
    pub fn target(&self) -> TargetPort {
        self.target_port.clone().unwrap_or(TargetPort::Number(self.port))
    }
}

/// The application's port: a number, or the name of a container port, which may have a different number in each pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TargetPort {
    /// A number.
    Number(u16),
    /// The name of a container port.
    Name(String),
}

impl<'de> Deserialize<'de> for TargetPort {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        let number = text.parse().map(Self::Number).ok();
        let as_name = || is_port_name(&text).then(|| Self::Name(text.clone()));
        let wrong =
            || D::Error::custom(format!("{text:?} is not a port: write a number, or the name of a container's port"));
        number.or_else(as_name).ok_or_else(wrong)
    }
}

/// Checks RFC 6335, 5.1: at most 15 lower-case letters, digits and single hyphens, with at least one letter.
fn is_port_name(text: &str) -> bool {
    let fits = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    let edges = text.starts_with('-') || text.ends_with('-') || text.contains("--");
    (1..=15).contains(&text.len())
        && text.chars().all(fits)
        && text.contains(|c: char| c.is_ascii_lowercase())
        && !edges
}

/// `spec` of a ServiceExport. `consumers` is an extension of Isthmus.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct ServiceExportSpec {
    /// Labels for the ServiceImports.
    #[serde(default)]
    pub exported_labels: BTreeMap<String, String>,
    /// Annotations for the ServiceImports.
    #[serde(default)]
    pub exported_annotations: BTreeMap<String, String>,
    /// The clusters and regions that may use the service; `None`: all.
    #[serde(default)]
    pub consumers: Option<Vec<Consumer>>,
}

/// `spec` of a MeshCluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct MeshClusterSpec {
    /// What a namespace without an import rule accepts.
    #[serde(default)]
    pub consent: Consent,
    /// The clusters from which each namespace accepts services.
    #[serde(default)]
    pub imports: BTreeMap<String, Vec<ClusterName>>,
    /// The clusters of each region that exports may name.
    #[serde(default)]
    pub regions: BTreeMap<String, Vec<ClusterName>>,
    /// The clusters whose policies and operations apply to this one; `None`: the operators of the mesh.
    #[serde(default)]
    pub operators: Option<Vec<ClusterName>>,
    /// Its ClusterProperties (KEP-2149), which the selectors of policies match on. Name and region are added
    /// automatically.
    #[serde(default)]
    pub properties: BTreeMap<String, String>,
    /// The time after which the endpoints of a cluster that is down are removed; `None`: a day.
    #[serde(default, deserialize_with = "isthmus_mesh::duration::optional")]
    pub stale_after: Option<Duration>,
}

/// What a namespace without an import rule accepts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Consent {
    /// Services of all clusters, as in MCS.
    #[default]
    Open,
    /// Nothing.
    Strict,
}
