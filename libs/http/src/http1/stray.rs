//! Recognises stray bytes: those that a server writes after the end of a response, such as a body after 204.
//!
//! They may arrive after the next request has left on the same connection, and then stand before its response.

use bytes::{Buf, BytesMut};

const RESPONSE_START: &[u8] = b"HTTP/1.";

/// The most stray bytes that are skipped before a response. Firefox has the same limit.
pub(super) const MAX_SKIPPED: usize = 128 * 1024;

/// What the input of a connection begins with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Start {
    Response,
    Stray,
    /// More bytes are needed.
    Undecided,
}

/// Tells what the input begins with. It drops empty lines first, which many servers write after a body.
pub(super) fn classify(input: &mut BytesMut) -> Start {
    input.advance(input.iter().take_while(|byte| matches!(byte, b'\r' | b'\n')).count());
    if input.starts_with(RESPONSE_START) {
        Start::Response
    } else if RESPONSE_START.starts_with(input) {
        Start::Undecided
    } else {
        Start::Stray
    }
}

/// Drops all bytes before the first place at which a response can begin. Returns their number.
pub(super) fn skip(input: &mut BytesMut) -> usize {
    let can_begin = |at: &usize| {
        let rest = input.get(*at..).unwrap_or_default();
        rest.starts_with(RESPONSE_START) || RESPONSE_START.starts_with(rest)
    };
    let count = memchr::memchr_iter(b'H', input).find(can_begin).unwrap_or(input.len());
    input.advance(count);
    count
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_is_found_behind_stray_bytes_wherever_they_are_split() {
        let bytes = b"HTML Here\r\nHTTP/1.1 200 OK";
        for split in 0..bytes.len() {
            let mut input = BytesMut::new();
            for piece in [&bytes[..split], &bytes[split..]] {
                input.extend_from_slice(piece);
                while classify(&mut input) == Start::Stray {
                    assert!(skip(&mut input) > 0);
                }
            }
            assert_eq!(&input[..], b"HTTP/1.1 200 OK", "split at {split}");
        }
    }
}
