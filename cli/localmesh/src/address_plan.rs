//! The addresses of a local mesh: a pure function from a cluster's number to all its addresses (docs/architecture/decisions.md, 23).
//!
//! On loopback, cluster C has 127.C.0.0/16. If each cluster has its own network namespace, it has 241.C.0.0/16. The rest
//! is the same for both: control is x.C.1.1, the federation member x.C.2.1, the gateways are x.C.3.1, x.C.3.2 and so on,
//! and the workloads x.C.11.1, x.C.12.1 and so on. A sidecar listens for each service on its workload's address with
//! another last octet, 16 to 254.
//!
//! The plan needs a whole /8, and the host needs routes into it, so it must be one that no host uses. 10.0.0.0/8, the
//! only private one, is used by offices, clouds, container engines and Kubernetes. 240.0.0.0/4 is reserved (RFC 1112) and
//! routed nowhere, but Linux treats it like ordinary addresses.

use std::net::{IpAddr, Ipv4Addr};

use isthmus_mesh::service_address;
use serde::{Deserialize, Serialize};

/// The third octet of the first workload, minus one.
const WORKLOAD_BASE: u8 = 10;

/// Where the clusters of a local mesh run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NetworkMode {
    /// All clusters on loopback. Needs no privileges.
    #[default]
    Loopback,
    /// Each cluster in its own network namespace.
    Namespaces,
}

impl NetworkMode {
    /// Returns the first octet of all addresses.
    #[must_use]
    pub const fn first_octet(self) -> u8 {
        match self {
            Self::Loopback => service_address::LOOPBACK,
            Self::Namespaces => service_address::NAMESPACES,
        }
    }
}

/// The addresses of one cluster of a local mesh.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClusterAddresses {
    mode: NetworkMode,
    number: u8,
}

impl ClusterAddresses {
    /// Makes the addresses of the cluster with this number, which is their second octet.
    #[must_use]
    pub const fn new(mode: NetworkMode, number: u8) -> Self {
        Self { mode, number }
    }

    const fn host(self, third: u8) -> IpAddr {
        self.at(third, 1)
    }

    const fn at(self, third: u8, fourth: u8) -> IpAddr {
        IpAddr::V4(Ipv4Addr::new(self.mode.first_octet(), self.number, third, fourth))
    }

    /// The source address of the cluster's processes when they open connections.
    #[must_use]
    pub const fn client(self) -> IpAddr {
        self.host(0)
    }

    /// The host's address on the link to the cluster's network namespace. It is outside the cluster's range.
    #[must_use]
    pub const fn host_interface(self) -> IpAddr {
        IpAddr::V4(Ipv4Addr::new(self.mode.first_octet(), 0, self.number, 1))
    }

    /// The address of the control plane.
    #[must_use]
    pub const fn control(self) -> IpAddr {
        self.host(1)
    }

    /// The address of the federation member.
    #[must_use]
    pub const fn federation(self) -> IpAddr {
        self.host(2)
    }

    /// The address of the first gateway.
    #[must_use]
    pub const fn gateway(self) -> IpAddr {
        self.gateway_at(1)
    }

    /// The address of a gateway, counted from 1.
    #[must_use]
    pub const fn gateway_at(self, index: u8) -> IpAddr {
        self.at(3, index)
    }

    /// The address of a workload, counted from 1. All beyond 245 share the last address.
    #[must_use]
    pub const fn workload(self, index: u8) -> IpAddr {
        self.host(WORKLOAD_BASE.saturating_add(index))
    }
}

/// Returns the network mode and the cluster's number of an address. `None` if it is not of a local mesh.
#[must_use]
pub fn cluster_of_address(address: IpAddr) -> Option<(NetworkMode, u8)> {
    let IpAddr::V4(address) = address else { return None };
    let [first, number, ..] = address.octets();
    let mode = [NetworkMode::Loopback, NetworkMode::Namespaces].into_iter().find(|mode| mode.first_octet() == first)?;
    Some((mode, number))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_has_the_clusters_number_in_both_modes() {
        for (mode, expected) in [(NetworkMode::Loopback, "127.2.11.1"), (NetworkMode::Namespaces, "241.2.11.1")] {
            let workload = ClusterAddresses::new(mode, 2).workload(1);
            assert_eq!(workload.to_string(), expected);
            assert_eq!(cluster_of_address(workload), Some((mode, 2)));
        }
        assert_eq!(cluster_of_address("10.2.11.1".parse().unwrap()), None);
    }

    #[test]
    fn the_hosts_address_is_outside_the_range_of_every_cluster() {
        let at = ClusterAddresses::new(NetworkMode::Namespaces, 9);
        assert_eq!(
            (at.host_interface().to_string(), at.client().to_string()),
            ("241.0.9.1".into(), "241.9.0.1".into())
        );
    }

    #[test]
    fn the_gateways_of_a_cluster_have_consecutive_addresses() {
        let at = ClusterAddresses::new(NetworkMode::Loopback, 7);
        assert_eq!([1, 2].map(|index| at.gateway_at(index).to_string()), ["127.7.3.1", "127.7.3.2"]);
        assert_eq!(at.gateway(), at.gateway_at(1));
    }
}
