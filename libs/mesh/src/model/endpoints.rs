//! The endpoints of a service: single ones in the local cluster, groups in remote clusters.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
};

use serde::{Deserialize, Serialize};

use super::is_default;
use crate::name::{ClusterName, EndpointId, HostScope, Locality, ServiceName, SpiffeId};

/// All endpoints of a service.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Endpoints {
    /// The service.
    pub service: ServiceName,
    /// Endpoints in the local cluster.
    pub local: Vec<Endpoint>,
    /// Groups of endpoints in remote clusters, by cluster.
    pub remote: BTreeMap<ClusterName, Vec<Group>>,
}

/// The local endpoints of a service that are [`EndpointState::Terminating`]. It is a resource of its own, because proxies
/// and gateways of older releases refuse [`Endpoints`] with a state or a field that they do not know.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TerminatingEndpoints {
    /// The service.
    pub service: ServiceName,
    /// The ids of the endpoints.
    pub ids: BTreeSet<EndpointId>,
}

impl TerminatingEndpoints {
    /// Lists the terminating ones among the endpoints of a service. `None`: there are none.
    pub fn among<'a>(service: &ServiceName, endpoints: impl Iterator<Item = &'a Endpoint>) -> Option<Self> {
        let terminating = endpoints.filter(|endpoint| endpoint.state == EndpointState::Terminating);
        let ids: BTreeSet<_> = terminating.map(|endpoint| endpoint.id.clone()).collect();
        (!ids.is_empty()).then(|| Self { service: service.clone(), ids })
    }

    /// Gives the listed endpoints their state, which the feed has sent as draining.
    pub fn mark(&self, endpoints: &mut [Endpoint]) {
        for endpoint in endpoints {
            if endpoint.state == EndpointState::Draining && self.ids.contains(&endpoint.id) {
                endpoint.state = EndpointState::Terminating;
            }
        }
    }
}

/// A workload of the local cluster that serves a service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Endpoint {
    /// Its id.
    pub id: EndpointId,
    /// The address at which its sidecar accepts mesh connections (15006). Without a sidecar, the port is that of its first
    /// target, and the IP address counts only for [`Reach::Address`].
    pub address: SocketAddr,
    /// Its region and zone.
    pub locality: Locality,
    /// Its labels.
    pub labels: BTreeMap<String, String>,
    /// The identity that clients require it to have, if they use the certificates of the mesh.
    pub identity: SpiffeId,
    /// Relative weight.
    pub weight: u32,
    /// Its state.
    pub state: EndpointState,
    /// The application's port for each port of the service.
    #[serde(deserialize_with = "port_map")]
    pub targets: BTreeMap<u16, u16>,
    /// How clients connect to it. In the resource [`Endpoints`], it is always by its sidecar.
    #[serde(default, skip_serializing_if = "is_default")]
    pub reach: Reach,
}

/// How clients connect to an endpoint. Without a sidecar, they use its target port.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Reach {
    /// By mutual TLS with its sidecar.
    #[default]
    Sidecar,
    /// At its IP address.
    Address,
    /// At all addresses of this host (`resolution: DNS`).
    Dns(String),
    /// At the first address of this host. Connections stay when that changes (`DNS_ROUND_ROBIN`).
    LogicalDns(String),
    /// At the address that the client connected to (`NONE`).
    OriginalDestination,
    /// At the host that the client names in `Host` or SNI (`DYNAMIC_DNS`).
    RequestedHost,
}

impl Endpoint {
    /// Returns true if it has a sidecar.
    #[must_use]
    pub fn has_sidecar(&self) -> bool {
        self.reach == Reach::Sidecar
    }

    /// Returns the service that it stands for, if its address is a name under `svc.clusterset.local`.
    #[must_use]
    pub fn import(&self) -> Option<ServiceName> {
        let (Reach::Dns(host) | Reach::LogicalDns(host)) = &self.reach else { return None };
        let (name, scope) = ServiceName::from_host(host)?;
        (scope == HostScope::ClusterSet).then_some(name)
    }

    /// Returns its name in logs.
    #[must_use]
    pub fn upstream(&self) -> String {
        match &self.reach {
            Reach::Sidecar | Reach::Address => self.address.to_string(),
            Reach::Dns(host) | Reach::LogicalDns(host) => host.clone(),
            Reach::OriginalDestination | Reach::RequestedHost => self.id.to_string(),
        }
    }

    /// Returns the address of a call to a port of the service, if that is not [`Self::address`]. An endpoint without a
    /// sidecar has another address for each of its ports.
    #[must_use]
    pub fn other_address(&self, port: u16) -> Option<SocketAddr> {
        if self.reach != Reach::Address {
            return None;
        }
        let target = self.targets.get(&port).filter(|target| **target != self.address.port())?;
        Some(SocketAddr::new(self.address.ip(), *target))
    }

    /// Returns its name in the logs and errors of a call to a port of the service.
    #[must_use]
    pub fn upstream_at(&self, port: u16) -> String {
        self.other_address(port).map_or_else(|| self.upstream(), |address| address.to_string())
    }
}

/// Reads port numbers from texts: JSON has only texts as keys, and serde does not convert them inside a tagged enum.
fn port_map<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<BTreeMap<u16, u16>, D::Error> {
    let texts = BTreeMap::<String, u16>::deserialize(deserializer)?;
    let port = |(text, target): (String, u16)| {
        let wrong = |_| serde::de::Error::custom(format!("{text:?} is not a port number"));
        Ok((text.parse().map_err(wrong)?, target))
    };
    texts.into_iter().map(port).collect()
}

/// The state of an endpoint.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum EndpointState {
    /// It accepts requests.
    Ready,
    /// It accepts no new requests.
    Draining,
    /// It must not be used.
    #[default]
    Unready,
    /// Control has lost the connection to its sidecar. It is still used.
    Unknown,
    /// It drains because its pod is being deleted, but the pod is still ready. Clients of its own cluster use it while no
    /// other endpoint can serve them. In JSON it is draining, and [`TerminatingEndpoints`] says the rest.
    #[serde(rename(serialize = "draining"), skip_deserializing)]
    Terminating,
}

impl EndpointState {
    /// Returns true if the endpoint may get new requests.
    #[must_use]
    pub fn is_usable(self) -> bool {
        matches!(self, Self::Ready | Self::Unknown)
    }
}

/// A group of endpoints in a remote cluster, from its [`Summary`](crate::statement::Summary).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Group {
    /// The zone of the endpoints.
    pub zone: String,
    /// Their common labels.
    pub labels: BTreeMap<String, String>,
    /// The identities that clients accept.
    pub identities: BTreeSet<SpiffeId>,
    /// The number of usable endpoints.
    pub usable: u32,
    /// The number of endpoints in any state.
    pub total: u32,
    /// The sum of the weights of the usable endpoints.
    pub weight: u32,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::Resource;

    fn endpoint() -> Endpoint {
        Endpoint {
            id: "a-1".parse().unwrap(),
            address: "127.1.11.1:15006".parse().unwrap(),
            locality: Locality::default(),
            labels: BTreeMap::new(),
            identity: "spiffe://east.mesh.test/ns/n/sa/a".parse().unwrap(),
            weight: 1,
            state: EndpointState::Ready,
            targets: BTreeMap::from([(80, 8080)]),
            reach: Default::default(),
        }
    }

    #[test]
    fn a_terminating_endpoint_drains_for_readers_that_lack_the_list() {
        let sent = Endpoint { state: EndpointState::Terminating, ..endpoint() };
        let list = TerminatingEndpoints::among(&ServiceName::new("n", "a").unwrap(), [&sent].into_iter()).unwrap();
        let mut received: [Endpoint; 1] = [serde_json::from_str(&serde_json::to_string(&sent).unwrap()).unwrap()];
        assert_eq!(received[0].state, EndpointState::Draining);
        list.mark(&mut received);
        assert_eq!(received, [sent]);
    }

    #[test]
    fn an_endpoint_without_a_sidecar_is_named_by_the_port_that_is_called() {
        let meshed = Endpoint { targets: [(80, 8001), (81, 8002)].into(), ..endpoint() };
        assert_eq!(meshed.upstream_at(81), "127.1.11.1:15006");
        let plain = Endpoint { address: "127.1.11.1:8001".parse().unwrap(), reach: Reach::Address, ..meshed };
        assert_eq!([80, 81].map(|port| plain.upstream_at(port)), ["127.1.11.1:8001", "127.1.11.1:8002"]);
    }

    #[test]
    fn endpoints_survive_json() {
        let endpoint = endpoint();
        let service = ServiceName::new("n", "a").unwrap();
        let resource = Resource::Endpoints(Endpoints { service, local: vec![endpoint], remote: BTreeMap::new() });
        let json = serde_json::to_string(&resource).unwrap();
        assert_eq!(serde_json::from_str::<Resource>(&json).unwrap(), resource);
        let with_tag_later =
            json.replace(r#""kind":"endpoints","#, "").replace(r#""remote""#, r#""kind":"endpoints","remote""#);
        for json in [&json, &with_tag_later] {
            assert_eq!(Resource::from_json(json.as_bytes()).unwrap(), resource);
        }
        assert!(Resource::from_json(json.replace(r#""local""#, r#""newer":1,"local""#).as_bytes()).is_err());
    }
}
