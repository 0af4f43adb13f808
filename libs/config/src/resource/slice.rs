//! EndpointSlice (`discovery.k8s.io/v1`): a list of addresses that serve a Service. It has no `spec`.

use isthmus_mesh::mcs::PortProtocol;
use serde::{Deserialize, Deserializer};

/// The label with the name of the Service.
pub const SERVICE_NAME_LABEL: &str = "kubernetes.io/service-name";
/// The label with the name of the controller that manages the object.
pub const MANAGED_BY_LABEL: &str = "endpointslice.kubernetes.io/managed-by";
/// The controller that manages the EndpointSlices of Services with a selector. Those add nothing to the pods and
/// selectors.
pub const SELECTOR_CONTROLLER: &str = "endpointslice-controller.k8s.io";

/// The fields that are used. The zone of an endpoint is ignored, because it comes from the pod.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct EndpointSlice {
    /// The name of the Service, from the label.
    #[serde(skip)]
    pub service: Option<String>,
    /// The addresses.
    #[serde(default, deserialize_with = "or_null")]
    pub endpoints: Vec<Endpoint>,
    /// Its ports.
    #[serde(default, deserialize_with = "or_null")]
    pub ports: Vec<Port>,
}

/// An endpoint. According to the API only its first address counts; here all are used.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Endpoint {
    /// IPv4 or IPv6 addresses. Host names (`addressType: FQDN`) are ignored.
    #[serde(default)]
    pub addresses: Vec<String>,
    /// Its conditions.
    #[serde(default, deserialize_with = "or_null")]
    pub conditions: Conditions,
    /// Its name in a headless Service.
    #[serde(default)]
    pub hostname: Option<String>,
    /// Its node.
    #[serde(default)]
    pub node_name: Option<String>,
}

/// The conditions of an endpoint.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Conditions {
    /// True if missing.
    #[serde(default)]
    pub ready: Option<bool>,
    /// Whether a terminating endpoint still serves. True if missing.
    #[serde(default)]
    pub serving: Option<bool>,
    /// If true, it gets new requests only while no other endpoint can.
    #[serde(default)]
    pub terminating: Option<bool>,
}

/// A port of all the endpoints.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Port {
    /// The name of the Service's port.
    #[serde(default, deserialize_with = "or_null")]
    pub name: String,
    /// The application's port.
    #[serde(default)]
    pub port: Option<u16>,
    /// TCP if missing.
    #[serde(default)]
    pub protocol: Option<String>,
}

impl Port {
    /// Returns true if the port has this protocol.
    #[must_use]
    pub fn is(&self, protocol: PortProtocol) -> bool {
        PortProtocol::of_field(self.protocol.as_deref()) == Some(protocol)
    }

    /// Returns true if the port has the protocol TCP.
    #[must_use]
    pub fn is_tcp(&self) -> bool {
        self.is(PortProtocol::Tcp)
    }
}

/// Reads `null` as the default: the API server writes it for an empty list.
fn or_null<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(deserializer: D) -> Result<T, D::Error> {
    Ok(Option::deserialize(deserializer)?.unwrap_or_default())
}
