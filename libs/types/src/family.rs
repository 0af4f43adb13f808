//! The rule that chooses between IPv4 and IPv6: a workload is given only addresses of a family that it has.
//!
//! - Every network has IPv4 on loopback, even a pod with IPv6 alone, while a kernel may lack IPv6 altogether. So a port for
//!   local clients is always at [`LOCALHOST`], and listeners add IPv6 where it exists.
//! - A client's socket has the family of its peer ([`unspecified`]).
//! - DNS answers in the [`Families`] of the workload that asks. Some clients, such as Java's, try only one address.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

pub use crate::mcs::IpFamily;

/// The loopback address that every network has.
pub const LOCALHOST: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

/// The addresses that `localhost` may stand for.
pub const LOOPBACKS: [IpAddr; 2] = [LOCALHOST, IpAddr::V6(Ipv6Addr::LOCALHOST)];

/// Returns `0.0.0.0` or `::`, whichever has the family of `peer`.
#[must_use]
pub const fn unspecified(peer: IpAddr) -> IpAddr {
    match peer {
        IpAddr::V4(_) => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
        IpAddr::V6(_) => IpAddr::V6(Ipv6Addr::UNSPECIFIED),
    }
}

/// The families in which a workload has an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Families {
    primary: IpFamily,
    is_dual_stack: bool,
}

impl Families {
    /// Returns the families of a workload with these addresses.
    #[must_use]
    pub fn of(primary: IpAddr, others: impl IntoIterator<Item = IpAddr>) -> Self {
        let primary = IpFamily::of(primary);
        Self { primary, is_dual_stack: others.into_iter().any(|other| IpFamily::of(other) != primary) }
    }

    /// Returns true if the workload has both families.
    #[must_use]
    pub fn is_dual_stack(self) -> bool {
        self.is_dual_stack
    }

    /// Returns the families in which the workload gets a virtual address. Proxies connect to endpoints of any family, so
    /// the service's own families matter only to a dual-stack workload.
    #[must_use]
    pub fn of_virtual_address(self, service_has_ipv6: bool) -> &'static [IpFamily] {
        match self.primary {
            IpFamily::V4 if !self.is_dual_stack || !service_has_ipv6 => &[IpFamily::V4],
            IpFamily::V6 if !self.is_dual_stack => &[IpFamily::V6],
            IpFamily::V4 | IpFamily::V6 => &[IpFamily::V4, IpFamily::V6],
        }
    }

    /// Returns the real addresses of a host that are in the workload's families. If none is, all stay, because some
    /// networks translate the other family on the way out.
    #[must_use]
    pub fn select(self, mut addresses: Vec<IpAddr>) -> Vec<IpAddr> {
        let is_own = |address: &IpAddr| self.is_dual_stack || IpFamily::of(*address) == self.primary;
        if addresses.iter().any(is_own) {
            addresses.retain(is_own);
        }
        addresses
    }
}

#[cfg(test)]
mod tests {
    use super::{
        IpFamily::{V4, V6},
        *,
    };

    #[test]
    fn a_virtual_address_has_the_primary_family_and_none_that_the_workload_lacks() {
        let [ipv4, ipv6] = LOOPBACKS;
        for (families, of_ipv4_service, of_ipv6_service) in [
            (Families::of(ipv4, [ipv4]), vec![V4], vec![V4]),
            (Families::of(ipv6, None), vec![V6], vec![V6]),
            (Families::of(ipv4, [ipv6]), vec![V4], vec![V4, V6]),
            (Families::of(ipv6, [ipv4]), vec![V4, V6], vec![V4, V6]),
        ] {
            assert_eq!(families.of_virtual_address(false), of_ipv4_service, "{families:?}");
            assert_eq!(families.of_virtual_address(true), of_ipv6_service, "{families:?}");
        }
    }

    #[test]
    fn a_real_address_of_a_foreign_family_stays_only_as_the_last_resort() {
        let [ipv4, ipv6] = LOOPBACKS;
        assert_eq!(Families::of(ipv6, None).select(vec![ipv4, ipv6]), [ipv6]);
        assert_eq!(Families::of(ipv6, None).select(vec![ipv4]), [ipv4]);
        assert_eq!(Families::of(ipv6, [ipv4]).select(vec![ipv4, ipv6]), [ipv4, ipv6]);
    }
}
