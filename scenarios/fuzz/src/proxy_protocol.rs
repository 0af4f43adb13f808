//! A PROXY header does not depend on how its bytes arrive or on what follows it, and names the client that was written.

use std::net::{IpAddr, SocketAddr};

use isthmus_mesh::request::ingress::proxy_protocol::{Header, parse};

use crate::target::Target;

const BINARY_SIGNATURE: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";
/// The bytes before the addresses in version 2: the signature, the command, the family and the length.
const BINARY_PREFIX: usize = 16;
/// The longest header of version 1.
const MAX_TEXT: usize = 107;

pub(crate) fn target() -> Target {
    let binary = |rest: &[u8]| [BINARY_SIGNATURE, rest].concat();
    let seeds = vec![
        b"PROXY TCP4 192.0.2.1 192.0.2.2 258 80\r\nGET /".into(),
        b"PROXY TCP6 2001:db8::1 ::1 258 80\r\n".into(),
        b"PROXY UNKNOWN\r\n".into(),
        binary(&[0x21, 0x11, 0, 15, 192, 0, 2, 1, 192, 0, 2, 2, 1, 2, 0, 80, 4, 0, 0]),
        binary(&[&[0x21, 0x21, 0, 36][..], &[7; 32], &[1, 2, 0, 80]].concat()),
        binary(&[0x20, 0, 0, 0]),
    ];
    Target::new(seeds, |input| {
        let whole = parse(input);
        // A verdict on the first bytes is final, because the ingress acts on it before more bytes arrive.
        for end in 0..input.len().min(2 * MAX_TEXT) {
            let early = parse(input.split_at(end).0);
            assert!(early == Header::Incomplete || early == whole, "{early:?} after {end} bytes, then {whole:?}");
        }
        let Header::Complete { length, client } = whole else { return false };
        let header = input.split_at(length).0;
        assert_eq!(parse(header), whole);
        assert_eq!(parse(header.split_at(length - 1).0), Header::Incomplete);
        if header.starts_with(BINARY_SIGNATURE) {
            check_binary(header, client);
        } else {
            check_text(header, client);
        }
        true
    })
}

fn check_binary(header: &[u8], client: Option<SocketAddr>) {
    let (prefix, addresses) = header.split_at(BINARY_PREFIX);
    assert!(prefix.ends_with(&u16::try_from(addresses.len()).unwrap().to_be_bytes()));
    let Some(client) = client else { return };
    let source = match client.ip() {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    };
    assert!(addresses.starts_with(&source));
    let ports = addresses.split_at(2 * source.len()).1;
    assert!(ports.starts_with(&client.port().to_be_bytes()));
}

fn check_text(header: &[u8], client: Option<SocketAddr>) {
    assert!(header.len() <= MAX_TEXT);
    let line = str::from_utf8(header).unwrap().strip_suffix("\r\n").unwrap();
    assert!(!line.contains('\n'));
    let words: Vec<_> = line.split(' ').collect();
    let word = |index: usize| *words.get(index).unwrap();
    match client {
        Some(client) => assert_eq!(client, SocketAddr::new(word(2).parse().unwrap(), word(4).parse().unwrap())),
        None => assert_eq!(word(1), "UNKNOWN"),
    }
}
