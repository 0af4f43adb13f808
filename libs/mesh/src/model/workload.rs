//! A pod with a sidecar, as other sidecars reach it by its address. It need not be an endpoint of any service.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
};

use serde::{Deserialize, Serialize};

use crate::{
    name::{EndpointId, SpiffeId},
    ports,
};

/// A workload whose sidecar accepts mutual TLS for the ports of its application, whether or not a service lists them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Workload {
    /// Its name.
    pub id: EndpointId,
    /// The address at which its sidecar accepts mesh connections (15006).
    pub address: SocketAddr,
    /// The identity that clients require it to have.
    pub identity: SpiffeId,
    /// The ports that clients reach through its sidecar.
    pub ports: CapturedPorts,
    /// True if its sidecar also accepts mutual TLS at the captured ports themselves, as it does since release 0.4.0.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub mtls_at_ports: bool,
    /// Its address in the other family, if it has both.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub second_address: Option<IpAddr>,
    /// The application's port for each TCP port of its node that leads to it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub port_mappings: BTreeMap<SocketAddr, u16>,
}

impl Workload {
    /// The most entries of [`Self::port_mappings`]. Every sidecar of the cluster gets those of every pod.
    pub const MAX_HOST_PORTS: usize = 256;

    /// Returns its IP addresses, the primary one first.
    pub fn addresses(&self) -> impl Iterator<Item = IpAddr> + use<> {
        std::iter::once(self.address.ip()).chain(self.second_address)
    }

    /// Returns true if a client may send its mutual TLS to this port of the application.
    #[must_use]
    pub fn accepts_mtls_at(&self, port: u16) -> bool {
        self.mtls_at_ports && self.ports.contains(port)
    }

    /// Returns the beginning of the keys of a namespace's workloads in the feed.
    #[must_use]
    pub fn key_prefix(namespace: &str) -> String {
        format!("workload/{namespace}/")
    }

    /// Returns the key of a workload in the feed.
    #[must_use]
    pub fn key(namespace: &str, id: &EndpointId) -> String {
        Self::key_prefix(namespace) + id.as_str()
    }
}

/// The ports of an application whose inbound connections traffic capture redirects to the sidecar.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum CapturedPorts {
    /// All ports but these.
    AllExcept(BTreeSet<u16>),
    /// Only these ports.
    Only(BTreeSet<u16>),
}

impl CapturedPorts {
    /// The most ports in the list. Every sidecar of the cluster gets the list of every pod.
    pub const MAX_LISTED: usize = 256;

    /// Returns the ports that are named, whether as captured or as excluded.
    #[must_use]
    pub fn listed(&self) -> &BTreeSet<u16> {
        match self {
            Self::AllExcept(listed) | Self::Only(listed) => listed,
        }
    }

    /// Returns true if the port is captured. The sidecar's own ports never are.
    #[must_use]
    pub fn contains(&self, port: u16) -> bool {
        let is_selected = match self {
            Self::AllExcept(excluded) => !excluded.contains(&port),
            Self::Only(included) => included.contains(&port),
        };
        is_selected && port != 0 && !ports::SIDECAR.contains(&port)
    }

    /// Returns the ports that are in both sets.
    #[must_use]
    pub fn intersection(&self, other: &Self) -> Self {
        match (self, other) {
            (Self::AllExcept(first), Self::AllExcept(second)) => Self::AllExcept(first | second),
            (Self::Only(first), Self::Only(second)) => Self::Only(first & second),
            (Self::Only(included), Self::AllExcept(excluded)) | (Self::AllExcept(excluded), Self::Only(included)) => {
                Self::Only(included - excluded)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::Resource;

    #[test]
    fn excluded_ports_and_those_of_the_sidecar_are_not_captured() {
        let captured = |ports: CapturedPorts| [80, 81, ports::METRICS].map(|port| ports.contains(port));
        assert_eq!(captured(CapturedPorts::AllExcept([81].into())), [true, false, false]);
        assert_eq!(captured(CapturedPorts::Only([81, ports::METRICS].into())), [false, true, false]);
    }

    #[test]
    fn a_workload_keeps_its_form_in_the_feed() {
        let json = concat!(
            r#"{"kind":"workload","id":"db-0.shop","address":"10.0.0.1:15006","#,
            r#""identity":"spiffe://east.mesh.test/ns/shop/sa/db","ports":{"allExcept":[81]}}"#
        );
        let resource = Resource::from_json(json.as_bytes()).unwrap();
        assert_eq!(resource.key(), "workload/shop/db-0.shop");
        assert_eq!(serde_json::to_string(&resource).unwrap(), json);
    }
}
