//! The addresses at which the sidecars of a local mesh listen for services. `isthmus-localmesh` has the addresses of its
//! processes.

use std::net::{IpAddr, Ipv4Addr};

/// The first octet of all addresses of a local mesh on loopback.
pub const LOOPBACK: u8 = 127;
/// The first octet of all addresses of a local mesh in network namespaces.
pub const NAMESPACES: u8 = 241;

/// The address indexes that services can have: those that fit into the last octet of a workload's address.
pub const INDEXES: std::ops::RangeInclusive<u16> = 16..=254;

/// Returns the address at which the sidecar of `workload` listens for a service: the workload's address with
/// `address_index` (16 to 254) as last octet. `None` if the workload is not of a local mesh or the index does not fit.
#[must_use]
pub fn on_workload(workload: IpAddr, address_index: u16) -> Option<Ipv4Addr> {
    let IpAddr::V4(workload) = workload else { return None };
    let [first, second, third, _] = workload.octets();
    let octet = u8::try_from(address_index).ok().filter(|_| INDEXES.contains(&address_index))?;
    [LOOPBACK, NAMESPACES].contains(&first).then_some(Ipv4Addr::new(first, second, third, octet))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_has_the_workloads_address_with_another_last_octet() {
        let service = |workload: &str, index| on_workload(workload.parse().unwrap(), index).map(|ip| ip.to_string());
        assert_eq!(service("127.2.11.1", 16).as_deref(), Some("127.2.11.16"));
        assert_eq!(service("241.2.11.1", 254).as_deref(), Some("241.2.11.254"));
        assert_eq!(service("127.2.11.1", 1), None, "the workload itself has this octet");
        assert_eq!(service("127.2.11.1", 300), None, "the index is too large for an octet");
        assert_eq!(service("10.0.0.1", 16), None, "the workload is not of a local mesh");
    }
}
