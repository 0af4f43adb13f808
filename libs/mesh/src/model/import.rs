//! What proxies and gateways need of an exported or imported service beyond its [`Service`](super::Service). These are
//! resources of their own, because earlier releases refuse a service with a field that they do not know.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use serde::{Deserialize, Serialize};

use super::is_default;
use crate::{
    mcs::{PodName, PortProtocol, ServicePort},
    name::{ClusterName, EndpointId, ServiceName},
};

/// How clients reach a service by its `svc.clusterset.local` name. Most services have no such resource: they have an
/// IPv4 ClusterSet IP and only TCP ports, and all exporters have the same ports.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Import {
    /// The service.
    pub service: ServiceName,
    /// True if its name resolves to its [`Pods`].
    #[serde(default, skip_serializing_if = "is_default")]
    pub headless: bool,
    /// True if it has an IPv6 ClusterSet IP ([`crate::clusterset_ip::to_ipv6`]).
    #[serde(default, skip_serializing_if = "is_default")]
    pub has_ipv6: bool,
    /// The cluster IPs at which the cluster proxy serves it to pods without a sidecar.
    #[serde(default, skip_serializing_if = "is_default")]
    pub proxy_ips: Vec<IpAddr>,
    /// Its TCP and UDP ports.
    pub ports: Vec<ImportPort>,
    /// The TCP ports that the local Service does not have, if there is a local Service.
    #[serde(default, skip_serializing_if = "is_default")]
    pub remote_only_ports: BTreeSet<u16>,
}

/// A port of an import.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportPort {
    /// The port.
    pub port: ServicePort,
    /// The clusters that export it. `None`: all clusters that export the service.
    #[serde(default, skip_serializing_if = "is_default")]
    pub clusters: Option<BTreeSet<ClusterName>>,
}

impl ImportPort {
    /// Returns true if the port leads to a cluster that exports the service.
    #[must_use]
    pub fn leads_to(&self, cluster: &ClusterName) -> bool {
        self.clusters.as_ref().is_none_or(|clusters| clusters.contains(cluster))
    }
}

impl Import {
    /// Returns the key of a service's resource.
    #[must_use]
    pub fn key(service: &ServiceName) -> String {
        format!("import/{service}")
    }

    /// Returns its ports of one protocol.
    pub fn ports_of(&self, protocol: PortProtocol) -> impl Iterator<Item = &ImportPort> + Clone {
        self.ports.iter().filter(move |one| one.port.protocol == protocol)
    }

    /// Returns the port with this number.
    #[must_use]
    pub fn port(&self, protocol: PortProtocol, number: u16) -> Option<&ImportPort> {
        self.ports_of(protocol).find(|one| one.port.port == number)
    }

    /// Returns the port that a client means by a number at the address of a pod. As in Kubernetes, that number is the
    /// pod's own port. The port of the Service works too, because clients of a ClusterSet IP have learned that number.
    #[must_use]
    pub fn port_at_pod(&self, protocol: PortProtocol, number: u16) -> Option<&ImportPort> {
        self.ports_of(protocol).find(|one| one.port.pod_port() == number).or_else(|| self.port(protocol, number))
    }
}

/// The ready pods of a headless import, in all clusters. A sidecar gets this resource only once it has asked for it, so
/// that the pods of services that it never calls cost it nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pods {
    /// The service.
    pub service: ServiceName,
    /// The pods in the order of their names. No two have the same name.
    pub pods: Vec<Pod>,
}

impl Pods {
    /// The beginning of the keys of these resources.
    pub const KEY_PREFIX: &str = "pods/";

    /// Returns the key of a service's resource.
    #[must_use]
    pub fn key(service: &ServiceName) -> String {
        format!("{}{service}", Self::KEY_PREFIX)
    }

    /// Returns the pod with this name.
    #[must_use]
    pub fn get(&self, name: &PodName) -> Option<&Pod> {
        self.pods.get(self.pods.binary_search_by(|pod| pod.name.cmp(name)).ok()?)
    }
}

/// A ready pod of a headless import.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pod {
    /// Its name.
    pub name: PodName,
    /// True if its name has a hostname, which stays when the pod is replaced. Otherwise it is made of an address.
    #[serde(default, skip_serializing_if = "is_default")]
    pub has_hostname: bool,
    /// True if it is listed only because its Service has `publishNotReadyAddresses`. Since 0.4.0.
    #[serde(default, skip_serializing_if = "is_default")]
    pub unready: bool,
    /// Its id as an endpoint in its cluster.
    pub id: EndpointId,
    /// Its addresses in its cluster. Another cluster may use the same addresses.
    pub addresses: Vec<IpAddr>,
    /// The cluster IPs at which the local cluster proxy serves this pod to pods without a sidecar.
    #[serde(default, skip_serializing_if = "is_default")]
    pub proxy_ips: Vec<IpAddr>,
}

/// The UDP ports of a service that the local cluster exports, with the ports of its endpoints.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UdpTargets {
    /// The service.
    pub service: ServiceName,
    /// Its UDP ports.
    pub ports: Vec<UdpTarget>,
}

/// A UDP port of a local service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UdpTarget {
    /// The port of the service.
    pub port: u16,
    /// The port of every endpoint. `None`: `by_endpoint` has the ports.
    #[serde(default, skip_serializing_if = "is_default")]
    pub target: Option<u16>,
    /// The port of each endpoint that has one, if the Service refers to it by name or has no selector.
    #[serde(default, skip_serializing_if = "is_default")]
    pub by_endpoint: BTreeMap<EndpointId, u16>,
}

impl UdpTargets {
    /// Returns the key of a service's resource.
    #[must_use]
    pub fn key(service: &ServiceName) -> String {
        format!("udp/{service}")
    }

    /// Returns the port of an endpoint for a port of the service. `None`: the service or the endpoint has no such port.
    #[must_use]
    pub fn target(&self, port: u16, endpoint: &EndpointId) -> Option<u16> {
        let found = self.ports.iter().find(|one| one.port == port)?;
        found.target.or_else(|| found.by_endpoint.get(endpoint).copied())
    }
}
