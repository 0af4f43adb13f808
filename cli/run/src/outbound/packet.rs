//! Reads and builds the few IP packets that the relay handles itself. The kernel does all the rest of TCP.

use std::net::{IpAddr, SocketAddr};

const TCP: u8 = 6;
const UDP: u8 = 17;
const HOP_LIMIT: u8 = 64;
const UDP_HEADER_BYTES: usize = 8;

/// The addresses of a packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Flow {
    pub(super) from: SocketAddr,
    pub(super) to: SocketAddr,
}

/// A captured packet.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Packet<'a> {
    Syn(Syn),
    Datagram(Flow, &'a [u8]),
}

/// The first packet of a connection.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Syn {
    pub(super) flow: Flow,
    /// The TCP segment after its ports.
    rest: Vec<u8>,
}

impl<'a> Packet<'a> {
    /// Returns `None` for other protocols, for fragments, and for datagrams that the log has cut.
    pub(super) fn parse(packet: &'a [u8]) -> Option<Self> {
        let first = *packet.first()?;
        let is_ipv4 = first >> 4 == 4;
        if is_ipv4 && u16::from_be_bytes(field(packet, 6)?) & 0x3FFF != 0 {
            return None;
        }
        let address = |ipv4_offset, ipv6_offset| match is_ipv4 {
            true => field::<4>(packet, ipv4_offset).map(IpAddr::from),
            false => field::<16>(packet, ipv6_offset).map(IpAddr::from),
        };
        let segment = packet.get(if is_ipv4 { usize::from(first & 0xF) * 4 } else { 40 }..)?;
        let number = |offset| field(segment, offset).map(u16::from_be_bytes);
        let flow = Flow {
            from: SocketAddr::new(address(12, 8)?, number(0)?),
            to: SocketAddr::new(address(16, 24)?, number(2)?),
        };
        match *packet.get(if is_ipv4 { 9 } else { 6 })? {
            TCP => Some(Self::Syn(Syn { flow, rest: segment.get(4..)?.to_vec() })),
            UDP => Some(Self::Datagram(flow, segment.get(UDP_HEADER_BYTES..number(4)?.into())?)),
            _ => None,
        }
    }
}

impl Syn {
    /// Returns the packet again, with the checksum that the loopback device leaves out.
    pub(super) fn packet(&self) -> Option<Vec<u8>> {
        self.flow.packet(TCP, &self.rest)
    }

    /// Returns the reset that refuses the connection (RFC 9293, 3.10.7.1).
    pub(super) fn refusal(&self) -> Option<Vec<u8>> {
        let acknowledged = u32::from_be_bytes(field(&self.rest, 0)?).wrapping_add(1);
        // The header has five words, and the flags RST and ACK.
        let rest = [[0; 4], acknowledged.to_be_bytes(), [5 << 4, 0x14, 0, 0], [0; 4]];
        self.flow.reversed().packet(TCP, rest.as_flattened())
    }
}

impl Flow {
    /// Returns a datagram from the destination back to the source.
    pub(super) fn reply(self, payload: &[u8]) -> Option<Vec<u8>> {
        let length = u16::try_from(UDP_HEADER_BYTES + payload.len()).ok()?;
        self.reversed().packet(UDP, &[&length.to_be_bytes(), &[0, 0], payload].concat())
    }

    fn reversed(self) -> Self {
        Self { from: self.to, to: self.from }
    }

    fn packet(self, protocol: u8, after_ports: &[u8]) -> Option<Vec<u8>> {
        let addresses = [octets(self.from.ip()), octets(self.to.ip())].concat();
        let mut segment = [&self.from.port().to_be_bytes(), &self.to.port().to_be_bytes(), after_ports].concat();
        let [high, low] = u16::try_from(segment.len()).ok()?.to_be_bytes();
        let checksum_field = if protocol == TCP { 16..18 } else { 6..8 };
        segment.get_mut(checksum_field.clone())?.fill(0);
        let sum = checksum(&[addresses.as_slice(), &[0, protocol, high, low], &segment].concat());
        segment.get_mut(checksum_field)?.copy_from_slice(&sum.to_be_bytes());
        let header: &[u8] = match self.to {
            // The kernel fills in the length, the id and the checksum (raw(7)).
            SocketAddr::V4(_) => &[0x45, 0, 0, 0, 0, 0, 0, 0, HOP_LIMIT, protocol, 0, 0],
            SocketAddr::V6(_) => &[0x60, 0, 0, 0, high, low, protocol, HOP_LIMIT],
        };
        Some([header, &addresses, &segment].concat())
    }
}

fn field<const N: usize>(bytes: &[u8], offset: usize) -> Option<[u8; N]> {
    bytes.get(offset..)?.first_chunk().copied()
}

fn octets(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => address.octets().into(),
        IpAddr::V6(address) => address.octets().into(),
    }
}

/// Returns the checksum of RFC 1071. It is never 0, which in UDP means that there is no checksum.
fn checksum(bytes: &[u8]) -> u16 {
    let (words, odd) = bytes.as_chunks();
    let words = words.iter().copied().chain(odd.iter().map(|byte| [*byte, 0]));
    let sum = words.map(u16::from_be_bytes).fold(0u16, |sum, word| {
        let (sum, carry) = sum.overflowing_add(word);
        sum + u16::from(carry)
    });
    if sum == u16::MAX { sum } else { !sum }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_checksum_is_that_of_the_example_in_rfc_1071() {
        assert_eq!(checksum(&[0x00, 0x01, 0xF2, 0x03, 0xF4, 0xF5, 0xF6, 0xF7]), !0xDDF2);
    }

    #[test]
    fn a_datagram_is_read_whole_or_not_at_all() {
        for (from, to) in [("127.0.0.1:4000", "192.0.2.1:53"), ("[::1]:4000", "[2001:db8::1]:53")] {
            let flow = Flow { from: from.parse().unwrap(), to: to.parse().unwrap() };
            let reply = flow.reply(b"odd").unwrap();
            assert_eq!(Packet::parse(&reply), Some(Packet::Datagram(flow.reversed(), b"odd")));
            assert_eq!(Packet::parse(&reply[..reply.len() - 1]), None);
        }
    }

    proptest! {
        #[test]
        fn a_segment_of_any_length_survives_or_is_dropped(rest in prop::collection::vec(any::<u8>(), 0..60)) {
            let packet = [[0x45, 0, 0, 0, 0, 0, 0, 0, 1, TCP].as_slice(), &rest].concat();
            if let Some(Packet::Syn(syn)) = Packet::parse(&packet) && let Some(again) = syn.packet() {
                prop_assert_eq!(again.len(), packet.len());
                prop_assert!(syn.refusal().is_some());
            }
        }
    }
}
