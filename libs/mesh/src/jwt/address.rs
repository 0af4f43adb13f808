//! The addresses that no key server may have.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The metadata services outside the link-local ranges: of Alibaba, Azure, AWS (two) and Google.
const METADATA: [IpAddr; 5] = [
    IpAddr::V4(Ipv4Addr::new(100, 100, 100, 200)),
    IpAddr::V4(Ipv4Addr::new(168, 63, 129, 16)),
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254)),
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x23)),
    IpAddr::V6(Ipv6Addr::new(0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254)),
];

/// Returns true if the address leads every host to itself, to its link or to its metadata service.
#[must_use]
pub fn is_local_everywhere(address: IpAddr) -> bool {
    let is_in_range = match address {
        IpAddr::V4(address) => matches!(address.octets(), [0 | 127, ..] | [169, 254, ..] | [255, 255, 255, 255]),
        IpAddr::V6(address) => match address.segments() {
            // An IPv4 address inside: compatible, mapped or by NAT64. This covers `::` and `::1` too.
            [0, 0, 0, 0, 0, 0 | 0xffff, ..] | [0x64, 0xff9b, 0, 0, 0, 0, ..] => {
                is_local_everywhere(Ipv4Addr::from_bits(address.to_bits() as u32).into())
            }
            _ => address.is_unicast_link_local(),
        },
    };
    is_in_range || address.is_multicast() || METADATA.contains(&address)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn local_ranges_are_recognised_in_every_notation_and_private_networks_are_not_local() {
        let local = "127.9.9.9 0.0.0.0 169.254.169.254 224.0.0.1 100.100.100.200 :: ::1 fe80::1 ff02::1 \
                     ::ffff:127.0.0.1 ::ffff:168.63.129.16 64:ff9b::169.254.0.1 fd00:ec2::254";
        let others = "10.96.0.10 192.168.1.1 203.0.113.7 ::ffff:10.0.0.1 64:ff9b::203.0.113.7 fd00::1 2001:db8::1";
        for (addresses, expected) in [(local, true), (others, false)] {
            for address in addresses.split(' ') {
                assert_eq!(is_local_everywhere(address.parse().unwrap()), expected, "{address}");
            }
        }
    }
}
