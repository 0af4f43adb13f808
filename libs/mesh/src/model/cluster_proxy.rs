//! The resources for the cluster proxy, through which pods without a sidecar call imports and serve exports
//! (docs/architecture/decisions.md, 28). Only that proxy and the gateways get them.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use super::{Endpoint, is_default};
use crate::{
    mcs::{PodName, PortProtocol},
    name::ServiceName,
};

/// The service account of the cluster proxy, in the system namespace.
pub const SERVICE_ACCOUNT: &str = "cluster-proxy";
/// The beginning of the keys of all these resources.
pub const KEY_PREFIX: &str = "cluster-proxy/";

/// The label of a Service of the cluster proxy with the namespace of the import that it stands for. It counts only in the
/// system namespace.
pub const NAMESPACE_LABEL: &str = "isthmus.dev/import-namespace";
/// The label with the name of that import.
pub const NAME_LABEL: &str = "isthmus.dev/import-name";
/// The annotation with the [`PodName`], if the Service stands for one pod of a headless import.
pub const POD_ANNOTATION: &str = "isthmus.dev/import-pod";
/// The ports on which the cluster proxy listens for the ports of imports. They lie above the ports of the mesh, and below
/// those that Linux takes for outgoing connections.
pub const LISTENER_PORTS: std::ops::RangeInclusive<u16> = 16_000..=32_767;

/// The usable replicas of the cluster proxy. There is no such resource while there is none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replicas {
    /// Where they accept the connections of gateways ([`crate::ports::CLUSTER_PROXY`]).
    pub addresses: Vec<SocketAddr>,
}

impl Replicas {
    /// The key of the resource.
    pub const KEY: &str = "cluster-proxy/replicas";
}

/// The endpoints without a sidecar of an exported service. The cluster proxy serves these endpoints, and no others.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServedEndpoints {
    /// The service.
    pub service: ServiceName,
    /// The endpoints. Each is reached at its address.
    pub endpoints: Vec<Endpoint>,
}

impl ServedEndpoints {
    /// The beginning of the keys of these resources.
    pub const KEY_PREFIX: &str = "cluster-proxy/endpoints/";

    /// Returns the key of a service's resource.
    #[must_use]
    pub fn key(service: &ServiceName) -> String {
        format!("{}{service}", Self::KEY_PREFIX)
    }
}

/// The ports on which the cluster proxy accepts the clients of an import.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listeners {
    /// The service.
    pub service: ServiceName,
    /// One for each port of each Service that stands for the import or for one of its pods.
    pub listeners: Vec<Listener>,
}

impl Listeners {
    /// The beginning of the keys of these resources.
    pub const KEY_PREFIX: &str = "cluster-proxy/listeners/";

    /// Returns the key of a service's resource.
    #[must_use]
    pub fn key(service: &ServiceName) -> String {
        format!("{}{service}", Self::KEY_PREFIX)
    }
}

/// A port of the cluster proxy. Plain TCP and UDP name no destination, so the port says where its clients go.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listener {
    /// The port of the proxy, to which kube-proxy sends the clients.
    pub listen: u16,
    /// TCP or UDP.
    pub protocol: PortProtocol,
    /// The port that the clients have connected to.
    pub port: u16,
    /// The pod that they call. `None`: they call the service.
    #[serde(default, skip_serializing_if = "is_default")]
    pub pod: Option<PodName>,
}
