//! The endpoints of a service: single ones in the local cluster, groups in remote clusters.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
};

use serde::{Deserialize, Serialize};

use super::is_default;
use crate::name::{ClusterName, EndpointId, Locality, ServiceName, SpiffeId};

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

    /// Returns its name in logs.
    #[must_use]
    pub fn upstream(&self) -> String {
        match &self.reach {
            Reach::Sidecar | Reach::Address => self.address.to_string(),
            Reach::Dns(host) | Reach::LogicalDns(host) => host.clone(),
            Reach::OriginalDestination | Reach::RequestedHost => self.id.to_string(),
        }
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

    #[test]
    fn endpoints_survive_json() {
        let endpoint = Endpoint {
            id: "a-1".parse().unwrap(),
            address: "127.1.11.1:15006".parse().unwrap(),
            locality: Locality::default(),
            labels: BTreeMap::new(),
            identity: "spiffe://east.mesh.test/ns/n/sa/a".parse().unwrap(),
            weight: 1,
            state: EndpointState::Ready,
            targets: BTreeMap::from([(80, 8080)]),
            reach: Default::default(),
        };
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
