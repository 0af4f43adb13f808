//! The processes of a mesh: their roles, names and ports.

use std::net::IpAddr;

use isthmus_mesh::{name::ClusterName, ports};
use serde::{Deserialize, Serialize};

use crate::address_plan::{NetworkMode, cluster_of_address};

/// Port of the demo applications.
pub const APPLICATION_PORT: u16 = 9080;

/// A long-running subcommand of the `isthmus` binary.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// The control plane of a cluster.
    Control,
    /// The federation member of a cluster.
    Federation,
    /// A gateway of a cluster.
    Gateway,
    /// The sidecar of a workload.
    Proxy,
    /// The application of a workload.
    App,
}

impl Role {
    /// Name of the subcommand.
    #[must_use]
    pub fn subcommand(self) -> &'static str {
        match self {
            Self::Control => "control",
            Self::Federation => "federation",
            Self::Gateway => "gateway",
            Self::Proxy => "proxy",
            Self::App => "app",
        }
    }

    /// TCP and UDP ports that it listens on.
    #[must_use]
    pub fn ports(self) -> (&'static [u16], &'static [u16]) {
        match self {
            Self::Control => (
                &[ports::ADMIN, ports::METRICS, ports::HEALTH, ports::CONTROL, ports::ROLLOUTS, ports::DNS],
                &[ports::DNS],
            ),
            Self::Federation => (&[ports::ADMIN, ports::METRICS, ports::HEALTH, ports::FEDERATION], &[]),
            Self::Gateway => (
                &[ports::ADMIN, ports::METRICS, ports::HEALTH, ports::GATEWAY, ports::GATEWAY_LOCAL],
                &[ports::GATEWAY],
            ),
            Self::Proxy => (
                &[ports::ADMIN, ports::METRICS, ports::HEALTH, ports::INBOUND, ports::EXPLICIT_PROXY, ports::DNS],
                &[ports::DNS],
            ),
            Self::App => (&[APPLICATION_PORT], &[]),
        }
    }
}

/// A process of the mesh.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Process {
    /// Its cluster.
    pub cluster: ClusterName,
    /// Its name, unique in the cluster: `control`, `federation`, `gateway`, `gateway-2`, `<workload>` or
    /// `<workload>.sidecar`.
    pub name: String,
    /// Its role.
    pub role: Role,
    /// Its IP address, on which it uses the well-known ports.
    pub address: IpAddr,
}

impl Process {
    /// Unique name in the mesh, for control, federation members and gateways: `gateway-2-us-east`.
    #[must_use]
    pub fn full_name(&self) -> String {
        format!("{}-{}", self.name, self.cluster)
    }

    /// The network namespace that it runs in; `None` for that of the machine.
    #[must_use]
    pub fn network_namespace(&self) -> Option<String> {
        match cluster_of_address(self.address)? {
            (NetworkMode::Namespaces, number) => Some(namespace_name(number, &self.cluster)),
            (NetworkMode::Loopback, _) => None,
        }
    }
}

/// Name of a cluster's network namespace. It contains the cluster's number, which is unique on the machine.
#[must_use]
pub fn namespace_name(number: u8, cluster: &ClusterName) -> String {
    format!("isthmus-{number}-{cluster}")
}
