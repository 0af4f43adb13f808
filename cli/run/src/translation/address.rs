//! The bytes of a `struct sockaddr`, as a program passes them to the kernel.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

/// The size of `struct sockaddr_storage`. The kernel refuses longer addresses.
pub(super) const MAX_BYTES: usize = 128;
const PORT_OFFSET: usize = 2;
const PATH_OFFSET: usize = 2;
const IPV4_OFFSET: usize = 4;
const IPV6_OFFSET: usize = 8;

#[derive(Clone, PartialEq, Eq)]
pub(super) struct RawAddress(pub(super) Vec<u8>);

impl RawAddress {
    /// Returns an address of IPv4 or IPv6. An IPv4 address in the form of IPv6, as Java uses it, counts as IPv4.
    pub(super) fn inet(&self) -> Option<SocketAddr> {
        let ip = match self.family()? {
            libc::AF_INET => Ipv4Addr::from_octets(self.field(IPV4_OFFSET)?).into(),
            libc::AF_INET6 => Ipv6Addr::from_octets(self.field(IPV6_OFFSET)?).to_canonical(),
            _ => return None,
        };
        Some(SocketAddr::new(ip, u16::from_be_bytes(self.field(PORT_OFFSET)?)))
    }

    /// Returns the path of a Unix socket.
    pub(super) fn path(&self) -> Option<&[u8]> {
        let path = self.0.get(PATH_OFFSET..).filter(|_| self.family() == Some(libc::AF_UNIX))?;
        path.split(|byte| *byte == 0).next()
    }

    /// Returns another address in the same family and of the same length. `None`: it does not fit.
    pub(super) fn with(mut self, address: SocketAddr) -> Option<Self> {
        match (self.family()?, address.ip()) {
            (libc::AF_INET, IpAddr::V4(ip)) => self.set(IPV4_OFFSET, ip.octets())?,
            (libc::AF_INET6, IpAddr::V4(ip)) => self.set(IPV6_OFFSET, ip.to_ipv6_mapped().octets())?,
            (libc::AF_INET6, IpAddr::V6(ip)) => self.set(IPV6_OFFSET, ip.octets())?,
            _ => return None,
        }
        self.set(PORT_OFFSET, address.port().to_be_bytes())?;
        Some(self)
    }

    fn family(&self) -> Option<libc::c_int> {
        Some(u16::from_ne_bytes(self.field(0)?).into())
    }

    fn field<const N: usize>(&self, offset: usize) -> Option<[u8; N]> {
        self.0.get(offset..)?.first_chunk().copied()
    }

    fn set<const N: usize>(&mut self, offset: usize, value: [u8; N]) -> Option<()> {
        *self.0.get_mut(offset..)?.first_chunk_mut()? = value;
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_changed_address_keeps_its_family_and_its_length(
            family in 0..12_u16,
            rest in prop::collection::vec(any::<u8>(), 0..30),
        ) {
            let raw = RawAddress([&family.to_ne_bytes()[..], &rest].concat());
            let address = SocketAddr::from(([127, 1, 2, 3], 61000));
            let changed = raw.clone().with(address);
            prop_assert_eq!(changed.is_some(), raw.inet().is_some());
            if let Some(changed) = changed {
                prop_assert_eq!(changed.inet(), Some(address));
                prop_assert_eq!(changed.family(), raw.family());
                prop_assert_eq!(changed.0.len(), raw.0.len());
            }
        }
    }
}
