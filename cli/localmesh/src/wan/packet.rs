//! Parses IPv4 packets, and builds the ICMP error "fragmentation needed" (RFC 792, RFC 1191).

use std::net::Ipv4Addr;

use super::link::{Packet, Protocol};

/// Length of an IPv4 header without options.
const IPV4_HEADER_BYTES: usize = 20;
/// Bytes of the original payload that an ICMP error contains.
const ICMP_QUOTED_BYTES: usize = 8;
/// Lowest port that kernels assign to clients; responses go to these ports.
const FIRST_CLIENT_PORT: u16 = 32_768;

/// The header fields that the router uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PacketHeader {
    /// Source address.
    pub source: Ipv4Addr,
    /// Destination address.
    pub destination: Ipv4Addr,
    /// Length and protocol.
    pub packet: Packet,
    /// The "don't fragment" flag.
    pub dont_fragment: bool,
    /// Source and destination port of TCP and UDP packets.
    pub ports: Option<(u16, u16)>,
}

/// Parses a packet; `None` if it is not IPv4 or is truncated.
#[must_use]
pub fn parse(bytes: &[u8]) -> Option<PacketHeader> {
    let header: &[u8; IPV4_HEADER_BYTES] = bytes.first_chunk()?;
    let [version, _, _, _, _, _, flags, fragment, _, protocol, _, _, a, b, c, d, e, f, g, h] = *header;
    if version >> 4 != 4 {
        return None;
    }
    let protocol = match protocol {
        1 => Protocol::Icmp,
        6 => Protocol::Tcp,
        17 => Protocol::Udp,
        _ => Protocol::Other,
    };
    let is_first = flags & 0x1f == 0 && fragment == 0;
    let has_ports = is_first && matches!(protocol, Protocol::Tcp | Protocol::Udp);
    let payload = bytes.get(usize::from(version & 0xf) * 4..)?;
    let ports = match payload.first_chunk() {
        Some([s0, s1, d0, d1]) if has_ports => Some((u16::from_be_bytes([*s0, *s1]), u16::from_be_bytes([*d0, *d1]))),
        _ => None,
    };
    Some(PacketHeader {
        source: Ipv4Addr::new(a, b, c, d),
        destination: Ipv4Addr::new(e, f, g, h),
        packet: Packet { bytes: u16::try_from(bytes.len()).ok()?, protocol },
        dont_fragment: flags & 0x40 != 0,
        ports,
    })
}

/// The ports of a cluster that other clusters can reach; empty allows all. In production a cluster exposes only its
/// gateways. Here all components of a cluster share one address range, so the router has to protect their admin ports.
#[derive(Clone, Debug, Default)]
pub struct PublicPorts(pub Vec<u16>);

impl PublicPorts {
    /// Returns true for packets to a public port, and for responses from one to a client.
    #[must_use]
    pub fn allows(&self, header: &PacketHeader) -> bool {
        match header.ports {
            Some((source, destination)) if !self.0.is_empty() => {
                let is_response = self.0.contains(&source) && destination >= FIRST_CLIENT_PORT;
                self.0.contains(&destination) || is_response
            }
            _ => true,
        }
    }
}

/// Builds the ICMP error "fragmentation needed" for the sender of `packet`. `None` if the packet may be fragmented or
/// is ICMP itself.
#[must_use]
pub fn fragmentation_needed(packet: &[u8], mtu: u16) -> Option<Vec<u8>> {
    let header = parse(packet)?;
    if !header.dont_fragment || header.packet.protocol == Protocol::Icmp {
        return None;
    }
    let quoted = packet.get(..usize::from(packet.first()? & 0xf) * 4 + ICMP_QUOTED_BYTES)?;
    let mut icmp = vec![3, 4, 0, 0, 0, 0];
    icmp.extend(mtu.to_be_bytes());
    icmp.extend(quoted);
    write_checksum(&mut icmp, 2);
    let length = u16::try_from(IPV4_HEADER_BYTES + icmp.len()).ok()?;
    let mut icmp_packet = vec![0x45, 0, 0, 0, 0, 0, 0, 0, 64, 1, 0, 0];
    icmp_packet.splice(2..4, length.to_be_bytes());
    icmp_packet.extend(header.destination.octets());
    icmp_packet.extend(header.source.octets());
    write_checksum(&mut icmp_packet, 10);
    icmp_packet.extend(icmp);
    Some(icmp_packet)
}

/// Computes the Internet checksum (RFC 1071) and writes it at offset `at`, where the bytes must be zero.
fn write_checksum(bytes: &mut [u8], at: usize) {
    let parse_word = |pair: &[u8]| match pair {
        [high, low] => u32::from(u16::from_be_bytes([*high, *low])),
        [high] => u32::from(*high) << 8,
        _ => 0,
    };
    let mut sum: u32 = bytes.chunks(2).map(parse_word).sum();
    while sum > 0xffff {
        sum = (sum & 0xffff) + (sum >> 16);
    }
    let sum = u16::try_from(!sum & 0xffff).unwrap_or_default().to_be_bytes();
    if let Some(field) = bytes.get_mut(at..at + 2) {
        field.copy_from_slice(&sum);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn udp(length: usize, flags: u8) -> Vec<u8> {
        let mut packet = vec![0x45, 0, 0, 0, 0, 0, flags, 0, 64, 17, 0, 0, 241, 1, 11, 1, 241, 2, 3, 1];
        packet.extend([0x9c, 0x40, 0x3c, 0x53, 0, 0, 0, 0]);
        packet.resize(length, 0);
        packet
    }

    fn checksum_holds(bytes: &[u8]) -> bool {
        let mut copy = [bytes, &[0, 0]].concat();
        copy.truncate(bytes.len() + bytes.len() % 2);
        let at = copy.len();
        copy.extend([0, 0]);
        write_checksum(&mut copy, at);
        copy[at..] == [0, 0]
    }

    #[test]
    fn a_header_has_addresses_ports_and_protocol() {
        let header = parse(&udp(100, 0x40)).unwrap();
        assert_eq!(header.source.to_string(), "241.1.11.1");
        assert_eq!(header.destination.to_string(), "241.2.3.1");
        assert_eq!((header.packet, header.dont_fragment), (Packet { bytes: 100, protocol: Protocol::Udp }, true));
        assert_eq!(header.ports, Some((40_000, 15_443)));
        assert_eq!(parse(&udp(100, 1)).unwrap().ports, None, "later fragments have no ports");
        assert_eq!(parse(&[0x60; 40]), None, "IPv6");
    }

    #[test]
    fn only_public_ports_are_reachable_and_their_responses_return() {
        let allows = |ports| {
            let header = PacketHeader { ports, ..parse(&udp(100, 0)).unwrap() };
            (PublicPorts(vec![15_443]).allows(&header), PublicPorts::default().allows(&header))
        };
        assert_eq!(allows(Some((40_000, 15_443))), (true, true));
        assert_eq!(allows(Some((15_443, 40_000))), (true, true));
        assert_eq!(allows(Some((40_000, 15_000))), (false, true));
        assert_eq!(allows(Some((15_443, 15_000))), (false, true), "the source port does not matter");
        assert_eq!(allows(None), (true, true));
    }

    #[test]
    fn the_sender_of_a_large_packet_gets_an_icmp_error() {
        let packet = udp(1400, 0x40);
        let icmp_packet = fragmentation_needed(&packet, 1280).unwrap();
        let header = parse(&icmp_packet).unwrap();
        assert_eq!(
            (header.source.to_string(), header.destination.to_string()),
            ("241.2.3.1".into(), "241.1.11.1".into())
        );
        assert_eq!(header.packet, Packet { bytes: 56, protocol: Protocol::Icmp });
        assert!(checksum_holds(&icmp_packet[..20]) && checksum_holds(&icmp_packet[20..]));
        assert_eq!(icmp_packet[20..28], [3, 4, icmp_packet[22], icmp_packet[23], 0, 0, 5, 0]);
        assert_eq!(icmp_packet[28..], packet[..28]);
        assert_eq!(fragmentation_needed(&icmp_packet, 20), None);
        assert_eq!(fragmentation_needed(&udp(1400, 0), 1280), None, "the packet may be fragmented");
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_cause_no_panic(bytes in proptest::collection::vec(any::<u8>(), 0..100)) {
            let _ = (parse(&bytes), fragmentation_needed(&bytes, 1280));
        }
    }
}
