//! Reads the protocols that a TLS client offers from the first bytes of its connection, without a handshake.

use rustls::server::Acceptor;

/// The most bytes that a ClientHello may have. With post-quantum key shares it has about 2,000.
pub const MAX_HELLO: usize = 16 * 1024;

/// The result of reading the first bytes of a connection.
#[derive(Debug, PartialEq, Eq)]
pub enum Parsed {
    /// The ClientHello is not complete yet.
    Incomplete,
    /// A ClientHello that offers these protocols.
    ClientHello(Vec<Vec<u8>>),
    /// The connection is not TLS, for this reason.
    NotTls(String),
}

/// Reads the ClientHello at the start of `bytes`.
#[must_use]
pub fn parse(bytes: &[u8]) -> Parsed {
    let mut acceptor = Acceptor::default();
    let mut remaining = bytes;
    loop {
        match acceptor.accept() {
            Ok(Some(accepted)) => {
                let offered = accepted.client_hello().alpn().map(|names| names.map(<[u8]>::to_vec).collect());
                return Parsed::ClientHello(offered.unwrap_or_default());
            }
            Ok(None) if remaining.is_empty() && bytes.len() >= MAX_HELLO => {
                return Parsed::NotTls(format!("no ClientHello ends within {MAX_HELLO} bytes"));
            }
            Ok(None) if remaining.is_empty() => return Parsed::Incomplete,
            Ok(None) => {
                if let Err(error) = acceptor.read_tls(&mut remaining) {
                    return Parsed::NotTls(error.to_string());
                }
            }
            Err((error, _)) => return Parsed::NotTls(error.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use isthmus_runtime::{
        tls::{self, AllowedPeers},
        trust::TrustRoots,
    };

    use super::*;

    fn client_hello(alpn: &[&[u8]]) -> Vec<u8> {
        let config = tls::anonymous_client_config(TrustRoots::new(), AllowedPeers::Any, alpn);
        let name = "member.isthmus.internal".try_into().unwrap();
        let mut client = rustls::ClientConnection::new(Arc::clone(&config), name).unwrap();
        let mut bytes = Vec::new();
        client.write_tls(&mut bytes).unwrap();
        bytes
    }

    #[test]
    fn offered_protocols_are_read_and_a_partial_client_hello_needs_more_bytes() {
        let hello = client_hello(&[b"isthmus-member/1", b"h2"]);
        assert_eq!(parse(&hello), Parsed::ClientHello(vec![b"isthmus-member/1".to_vec(), b"h2".to_vec()]));
        for cut in 0..hello.len() {
            assert_eq!(parse(&hello[..cut]), Parsed::Incomplete, "{cut}");
        }
    }

    proptest::proptest! {
        #[test]
        fn arbitrary_bytes_cause_no_panic(noise in proptest::collection::vec(0u8.., 0..200), at in 0usize..4096, byte: u8) {
            let mut changed = client_hello(&[b"isthmus-member/1"]);
            let at = at % changed.len();
            changed[at] = byte;
            for bytes in [noise.clone(), [&[0x16, 3, 1, 0, 100][..], &noise].concat(), changed] {
                let _ = parse(&bytes);
            }
        }
    }

    #[test]
    fn other_protocols_are_not_tls() {
        assert!(matches!(parse(b"GET / HTTP/1.1\r\n\r\n"), Parsed::NotTls(_)));
        assert!(matches!(parse(&[0xA9, 1, 0, 0, 0, 0]), Parsed::NotTls(_)));
    }
}
