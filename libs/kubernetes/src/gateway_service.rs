//! The fields of a gateway Service that are used.

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Transport protocol of tunnels.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Transport {
    /// QUIC.
    Udp,
    /// TLS.
    Tcp,
}

impl Transport {
    /// Parses a port's `protocol`; `None` if gateways do not support it.
    pub(crate) fn from_protocol(protocol: Option<&str>) -> Option<Self> {
        match protocol {
            None | Some("TCP") => Some(Self::Tcp),
            Some("UDP") => Some(Self::Udp),
            Some(_) => None,
        }
    }
}

/// A Service through which other clusters reach the gateways.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GatewayService {
    #[serde(rename = "way")]
    pub(crate) exposure: Exposure,
    pub(crate) ports: Vec<GatewayPort>,
}

/// How the Service is exposed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Exposure {
    /// Through a load balancer, with its IPs or host names; empty until they are assigned.
    #[serde(rename = "balancer")]
    LoadBalancer(Vec<String>),
    /// Through ports of the nodes.
    #[serde(rename = "nodes")]
    NodePort {
        /// True with `externalTrafficPolicy: Local`: only nodes with a gateway forward traffic.
        #[serde(rename = "only_own")]
        only_local: bool,
    },
}

/// A port of the Service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct GatewayPort {
    pub(crate) transport: Transport,
    /// The Service's port, used by the load balancer.
    pub(crate) port: u16,
    /// The node port, once it is allocated.
    pub(crate) node_port: Option<u16>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Raw {
    spec: Spec,
    status: Status,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Spec {
    #[serde(rename = "type")]
    kind: String,
    external_traffic_policy: String,
    ports: Vec<Port>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Port {
    #[serde(default)]
    protocol: Option<String>,
    port: u16,
    #[serde(default)]
    node_port: Option<u16>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Status {
    load_balancer: LoadBalancer,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct LoadBalancer {
    ingress: Vec<Ingress>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Ingress {
    ip: Option<String>,
    hostname: Option<String>,
}

impl GatewayService {
    /// Parses `spec` and `status`; `None` if the Service is not reachable from outside.
    ///
    /// # Errors
    /// Fails if a field does not have the type that the Kubernetes API defines.
    pub(crate) fn parse(data: &Value) -> Result<Option<Self>, serde_json::Error> {
        let Raw { spec, status } = Raw::deserialize(data)?;
        let exposure = match spec.kind.as_str() {
            "LoadBalancer" => {
                let ingress = status.load_balancer.ingress.into_iter();
                Exposure::LoadBalancer(ingress.filter_map(|point| point.ip.or(point.hostname)).collect())
            }
            "NodePort" => Exposure::NodePort { only_local: spec.external_traffic_policy == "Local" },
            _ => return Ok(None),
        };
        let gateway_port = |port: Port| {
            let node_port = port.node_port.filter(|port| *port != 0);
            Transport::from_protocol(port.protocol.as_deref()).map(|transport| GatewayPort {
                transport,
                port: port.port,
                node_port,
            })
        };
        Ok(Some(Self { exposure, ports: spec.ports.into_iter().filter_map(gateway_port).collect() }))
    }

    /// Returns true if the Service has a port for this transport, but its load balancer has no address yet.
    pub(crate) fn awaits_address(&self, transport: Transport) -> bool {
        let has_port = self.ports.iter().any(|port| port.transport == transport);
        has_port && matches!(&self.exposure, Exposure::LoadBalancer(hosts) if hosts.is_empty())
    }
}
