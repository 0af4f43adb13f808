//! The terms of the Multi-Cluster Services API (KEP-1645): what an export says about its Service, how the exports of
//! several clusters become one import ([`merge`]), and the names of the pods of a headless Service.
//!
//! Clusters publish these types to each other. They ignore fields that they do not know, so a later release can add some.

pub mod merge;

use std::{collections::BTreeMap, fmt, net::IpAddr, str::FromStr};

use serde::{Deserialize, Serialize};

use crate::{
    name::{ClusterName, EndpointId, Hostname, InvalidName, ServiceName},
    rollout,
    split::Split,
};

/// The most pods of one headless Service that one cluster publishes.
pub const MAX_PODS: usize = 1000;
/// The most bytes in the names and values of the exported labels and annotations of one Service.
pub const MAX_EXPORTED_METADATA: usize = 16 << 10;

/// The protocol of a port, as Kubernetes spells it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum PortProtocol {
    /// Connections.
    #[default]
    Tcp,
    /// Datagrams.
    Udp,
    /// A ServiceImport lists such a port, but the mesh does not carry it.
    Sctp,
}

impl PortProtocol {
    /// Returns `TCP`, `UDP` or `SCTP`.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Tcp => "TCP",
            Self::Udp => "UDP",
            Self::Sctp => "SCTP",
        }
    }

    /// Reads the field `protocol` of a port, which is TCP if it is missing. `None`: Kubernetes has no such protocol.
    #[must_use]
    pub fn of_field(field: Option<&str>) -> Option<Self> {
        let Some(field) = field else { return Some(Self::Tcp) };
        [Self::Tcp, Self::Udp, Self::Sctp].into_iter().find(|protocol| protocol.as_str() == field)
    }
}

impl fmt::Display for PortProtocol {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.as_str())
    }
}

/// A version of IP.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum IpFamily {
    /// Version 4.
    #[serde(rename = "IPv4")]
    V4,
    /// Version 6.
    #[serde(rename = "IPv6")]
    V6,
}

impl IpFamily {
    /// Returns the family of an address.
    #[must_use]
    pub fn of(address: IpAddr) -> Self {
        if address.is_ipv4() { Self::V4 } else { Self::V6 }
    }

    /// Returns `IPv4` or `IPv6`.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::V4 => "IPv4",
            Self::V6 => "IPv6",
        }
    }
}

/// A port of an exported Service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ServicePort {
    /// Its name. It may be empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// The number that clients connect to.
    pub port: u16,
    /// Its protocol.
    pub protocol: PortProtocol,
    /// Its `appProtocol`, as it was written.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub app_protocol: Option<String>,
    /// The port of the pods of a headless Service, if it differs from `port`. Clients of a pod connect to that port.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target_port: Option<u16>,
}

impl ServicePort {
    /// Returns the number that clients of a single pod connect to.
    #[must_use]
    pub fn pod_port(&self) -> u16 {
        self.target_port.unwrap_or(self.port)
    }
}

impl fmt::Display for ServicePort {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}/{}", self.port, self.protocol)?;
        if self.name.is_empty() { Ok(()) } else { write!(formatter, " ({})", self.name) }
    }
}

/// What a ServiceImport takes from a Service and its ServiceExport.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ServiceProperties {
    /// True if the name resolves to pods, and not to a ClusterSet IP.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub headless: bool,
    /// The IP families, the primary family first.
    pub ip_families: Vec<IpFamily>,
    /// All ports, of any protocol.
    pub ports: Vec<ServicePort>,
    /// The timeout of `sessionAffinity: ClientIP` in seconds. `None`: there is no affinity.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub affinity_seconds: Option<u32>,
    /// `internalTrafficPolicy`, as it was written.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub internal_traffic_policy: Option<String>,
    /// `trafficDistribution`, as it was written.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub traffic_distribution: Option<String>,
    /// `exportedLabels`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// `exportedAnnotations`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
}

/// What an export says beyond its TCP ports. Releases 0.1.0 and 0.2.0 do not publish it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ExportDetails {
    /// When the ServiceExport was created, in Unix milliseconds. The oldest export wins a conflict.
    pub created_ms: u64,
    /// The properties of its Service.
    pub properties: ServiceProperties,
    /// How the cluster divides requests, if a rollout manages the route of the Service.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub splits: Vec<Split>,
    /// How far its revisions have come, if the Service has a Canary or a Rollout.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollout: Option<Box<rollout::Status>>,
}

/// A ready pod of an exported headless Service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExportedPod {
    /// Its id as an endpoint, by which a client asks the cluster's gateway for it.
    pub id: EndpointId,
    /// Its hostname in the Service, as the pods of a StatefulSet have one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hostname: Option<Hostname>,
    /// Its addresses in its own cluster, at most one of each family.
    pub addresses: Vec<IpAddr>,
    /// True if it is listed only because its Service has `publishNotReadyAddresses`. Since 0.4.0.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unready: bool,
}

impl ExportedPod {
    /// Returns the first label of its name: its hostname, or else its first address with dashes, as in Kubernetes.
    #[must_use]
    pub fn label(&self) -> Option<Hostname> {
        if let Some(hostname) = &self.hostname {
            return Some(hostname.clone());
        }
        let address = self.addresses.first()?;
        let dashed = address.to_string().replace(['.', ':'], "-").parse().ok();
        match address {
            // The short form may end with a colon, and a label must not end with a dash.
            IpAddr::V6(address) if dashed.is_none() => {
                address.segments().map(|segment| format!("{segment:04x}")).join("-").parse().ok()
            }
            _ => dashed,
        }
    }
}

/// The name of a pod within a headless import: `HOSTNAME.CLUSTER`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct PodName {
    /// The cluster in which the pod runs.
    pub cluster: ClusterName,
    /// See [`ExportedPod::label`].
    pub hostname: Hostname,
}

impl PodName {
    /// Returns `HOSTNAME.CLUSTER.SERVICE.NAMESPACE.svc.clusterset.local`.
    #[must_use]
    pub fn host(&self, service: &ServiceName) -> String {
        format!("{self}.{}", service.clusterset_host())
    }

    /// Parses the full host name of a pod. Case and a final dot do not matter.
    #[must_use]
    pub fn from_host(host: &str) -> Option<(Self, ServiceName)> {
        let host = host.to_ascii_lowercase();
        let (hostname, rest) = host.split_once('.')?;
        let (cluster, service) = rest.split_once('.')?;
        let service = ServiceName::from_clusterset_host(service)?;
        Some((Self { cluster: cluster.parse().ok()?, hostname: hostname.parse().ok()? }, service))
    }
}

impl fmt::Display for PodName {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}.{}", self.hostname, self.cluster)
    }
}

impl FromStr for PodName {
    type Err = InvalidName;

    fn from_str(text: &str) -> Result<Self, InvalidName> {
        // Without a dot the cluster is empty, which its own parser reports.
        let (hostname, cluster) = text.split_once('.').unwrap_or((text, ""));
        Ok(Self { hostname: hostname.parse()?, cluster: cluster.parse()? })
    }
}

impl TryFrom<String> for PodName {
    type Error = InvalidName;

    fn try_from(text: String) -> Result<Self, InvalidName> {
        text.parse()
    }
}

impl From<PodName> for String {
    fn from(name: PodName) -> Self {
        name.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod(hostname: Option<&str>, address: &str) -> ExportedPod {
        let hostname = hostname.map(|name| name.parse().unwrap());
        ExportedPod {
            id: "db-0.shop".parse().unwrap(),
            hostname,
            addresses: vec![address.parse().unwrap()],
            unready: false,
        }
    }

    #[test]
    fn a_pod_is_named_by_its_hostname_or_else_by_its_address() {
        let label = |hostname, address| pod(hostname, address).label().unwrap().to_string();
        assert_eq!(label(Some("db-0"), "10.1.2.3"), "db-0");
        assert_eq!(label(None, "10.1.2.3"), "10-1-2-3");
        assert_eq!(label(None, "fd00::7"), "fd00--7");
        assert_eq!(label(None, "fd00::"), "fd00-0000-0000-0000-0000-0000-0000-0000");
    }

    #[test]
    fn only_a_name_of_the_clusterset_with_two_more_labels_is_that_of_a_pod() {
        let (name, service) = PodName::from_host("DB-0.east.db.shop.svc.clusterset.local.").unwrap();
        assert_eq!(name.host(&service), "db-0.east.db.shop.svc.clusterset.local");
        assert_eq!(name.to_string().parse(), Ok(name));
        for other in ["east.db.shop.svc.clusterset.local", "db-0.east.db.shop.svc.cluster.local", "a.b.c.d.e"] {
            assert_eq!(PodName::from_host(other), None, "{other}");
        }
    }
}
