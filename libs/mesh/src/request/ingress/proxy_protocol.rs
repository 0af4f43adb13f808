//! Parses the header of HAProxy's PROXY protocol, versions 1 and 2, by which a TCP load balancer names its client.

use std::net::{IpAddr, SocketAddr};

const TEXT_SIGNATURE: &[u8] = b"PROXY ";
const BINARY_SIGNATURE: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";
/// The longest header of version 1. One of version 2 has at most 64 KiB.
const MAX_TEXT: usize = 107;

/// What the first bytes of a connection are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Header {
    /// The beginning of a header.
    Incomplete,
    /// No header.
    Invalid,
    /// A header.
    Complete {
        /// Its length in bytes.
        length: usize,
        /// `None`: the load balancer speaks for itself, as in a health check.
        client: Option<SocketAddr>,
    },
}

/// Parses the first bytes of a connection.
#[must_use]
pub fn parse(bytes: &[u8]) -> Header {
    if let Some(rest) = bytes.strip_prefix(BINARY_SIGNATURE) {
        binary(rest).unwrap_or(Header::Invalid)
    } else if bytes.starts_with(TEXT_SIGNATURE) {
        text(bytes).unwrap_or(Header::Invalid)
    } else if BINARY_SIGNATURE.starts_with(bytes) || TEXT_SIGNATURE.starts_with(bytes) {
        Header::Incomplete
    } else {
        Header::Invalid
    }
}

/// Returns true if the bytes begin like a header, whether or not it is valid.
#[must_use]
pub fn has_signature(bytes: &[u8]) -> bool {
    bytes.starts_with(BINARY_SIGNATURE) || bytes.starts_with(TEXT_SIGNATURE)
}

fn text(bytes: &[u8]) -> Option<Header> {
    let Some(end) = bytes.iter().take(MAX_TEXT).position(|byte| *byte == b'\n') else {
        return (bytes.len() < MAX_TEXT).then_some(Header::Incomplete);
    };
    let line = str::from_utf8(bytes.get(..end)?).ok()?.strip_suffix('\r')?;
    let client = match line.split(' ').collect::<Vec<_>>().as_slice() {
        [_, "UNKNOWN", ..] => None,
        [_, family @ ("TCP4" | "TCP6"), source, destination, source_port, destination_port] => {
            let address = |ip: &str, port: &str| {
                let ip = ip.parse().ok().filter(|ip: &IpAddr| ip.is_ipv4() == (*family == "TCP4"))?;
                Some(SocketAddr::new(ip, port.parse().ok()?))
            };
            address(destination, destination_port)?;
            Some(address(source, source_port)?)
        }
        _ => return None,
    };
    Some(Header::Complete { length: end + 1, client })
}

fn binary(bytes: &[u8]) -> Option<Header> {
    const LOCAL: u8 = 0x20;
    const PROXY: u8 = 0x21;
    const UNSPECIFIED: u8 = 0;
    const TCP4: u8 = 0x11;
    const TCP6: u8 = 0x21;
    let Some((&[command, family, high, low], rest)) = bytes.split_first_chunk() else {
        return Some(Header::Incomplete);
    };
    let Some(body) = rest.get(..usize::from(u16::from_be_bytes([high, low]))) else { return Some(Header::Incomplete) };
    let client = match (command, family) {
        (LOCAL, _) | (PROXY, UNSPECIFIED) => None,
        (PROXY, TCP4) => Some(source::<4>(body)?),
        (PROXY, TCP6) => Some(source::<16>(body)?),
        _ => return None,
    };
    Some(Header::Complete { length: BINARY_SIGNATURE.len() + 4 + body.len(), client })
}

/// Reads the source from two addresses and two ports.
fn source<const N: usize>(body: &[u8]) -> Option<SocketAddr>
where
    IpAddr: From<[u8; N]>,
{
    let (address, rest) = body.split_first_chunk::<N>()?;
    let &[high, low, _, _] = rest.get(N..)?.first_chunk()?;
    Some(SocketAddr::new((*address).into(), u16::from_be_bytes([high, low])))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn headers() -> Vec<(Vec<u8>, Option<SocketAddr>)> {
        let binary = |rest: &[u8]| [BINARY_SIGNATURE, rest].concat();
        let all = [
            (b"PROXY TCP4 192.0.2.1 192.0.2.2 258 80\r\n".to_vec(), "192.0.2.1:258"),
            (b"PROXY TCP6 2001:db8::1 ::1 258 80\r\n".to_vec(), "[2001:db8::1]:258"),
            (b"PROXY UNKNOWN\r\n".to_vec(), ""),
            (binary(&[0x21, 0x11, 0, 15, 192, 0, 2, 1, 192, 0, 2, 2, 1, 2, 0, 80, 4, 0, 0]), "192.0.2.1:258"),
            (binary(&[&[0x21, 0x21, 0, 36][..], &[0; 32], &[1, 2, 0, 80]].concat()), "[::]:258"),
            (binary(&[0x20, 0, 0, 0]), ""),
        ];
        all.into_iter().map(|(header, client)| (header, client.parse().ok())).collect()
    }

    #[test]
    fn a_header_is_complete_with_its_last_byte() {
        for (header, client) in headers() {
            assert!((0..header.len()).all(|end| parse(&header[..end]) == Header::Incomplete));
            let length = header.len();
            assert_eq!(parse(&[header, b"GET /\r\n".to_vec()].concat()), Header::Complete { length, client });
        }
        for invalid in ["G", "PROXY TCP4 ::1 ::1 1 2\r\n", "PROXY UNKNOWN\n", &"PROXY ".repeat(20)] {
            assert_eq!(parse(invalid.as_bytes()), Header::Invalid, "{invalid}");
        }
    }

    proptest! {
        #[test]
        fn a_damaged_header_is_never_longer_than_its_bytes(
            (mut header, _) in prop::sample::select(headers()),
            at: prop::sample::Index,
            byte: u8,
        ) {
            *at.get_mut(&mut header) = byte;
            if let Header::Complete { length, .. } = parse(&header) {
                prop_assert!(length <= header.len());
            }
        }
    }
}
