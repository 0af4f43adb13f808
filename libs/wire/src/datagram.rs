//! UDP payloads on a byte stream, and in the datagrams of a QUIC tunnel.
//!
//! ```text
//! on a stream         | length, u16 | payload ... |
//! in a QUIC datagram  | stream id, protobuf varint | payload ... |
//! ```
//! A flow is one stream of `PURPOSE_UDP`. Between gateways, a payload that fits travels as a QUIC datagram that names
//! the stream, and any other payload travels on the stream itself. HTTP/3 proxies UDP in the same way (RFC 9298).

use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use prost::encoding::{decode_varint, encode_varint};

/// The largest payload of a UDP datagram, in bytes.
pub const MAX_PAYLOAD: usize = 65_527;
/// A flow ends when it has carried no datagram in either direction for this time. It is the default of Linux's
/// connection tracking, so applications that work behind a Service already send more often.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Appends a payload to the bytes of a stream. A payload that no UDP datagram could carry is dropped.
pub fn encode_into(payload: &[u8], out: &mut BytesMut) {
    let Ok(length) = u16::try_from(payload.len()) else { return };
    out.reserve(size_of::<u16>() + payload.len());
    out.put_u16(length);
    out.put_slice(payload);
}

/// Removes the first payload from the bytes of a stream. Returns `None` if it is not complete yet.
pub fn next_payload(buffer: &mut BytesMut) -> Option<Bytes> {
    let (length, rest) = buffer.split_first_chunk()?;
    let length = usize::from(u16::from_be_bytes(*length));
    if rest.len() < length {
        return None;
    }
    buffer.advance(size_of::<u16>());
    Some(buffer.split_to(length).freeze())
}

/// Returns the QUIC datagram for a payload of a flow.
#[must_use]
pub fn to_quic(stream_id: u64, payload: &[u8]) -> Bytes {
    let mut out = BytesMut::with_capacity(size_of::<u64>() + payload.len());
    encode_varint(stream_id, &mut out);
    out.put_slice(payload);
    out.freeze()
}

/// Returns the stream id and the payload of a QUIC datagram. `None`: it does not begin with an id.
#[must_use]
pub fn from_quic(mut datagram: Bytes) -> Option<(u64, Bytes)> {
    let stream_id = decode_varint(&mut datagram).ok()?;
    Some((stream_id, datagram))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn payloads_keep_their_boundaries_however_the_stream_is_cut() {
        let payloads = [vec![1, 2, 3], vec![], vec![7; MAX_PAYLOAD], vec![9]];
        let mut stream = BytesMut::new();
        payloads.iter().for_each(|payload| encode_into(payload, &mut stream));
        for size in [1, 2, 5, 4096, stream.len()] {
            let mut buffer = BytesMut::new();
            let mut read = vec![];
            for chunk in stream.chunks(size) {
                buffer.extend_from_slice(chunk);
                read.extend(std::iter::from_fn(|| next_payload(&mut buffer)));
            }
            assert_eq!(read, payloads, "in chunks of {size}");
        }
    }

    #[test]
    fn a_quic_datagram_names_its_flow() {
        assert_eq!(from_quic(to_quic(300, b"query")), Some((300, Bytes::from_static(b"query"))));
        assert_eq!(from_quic(to_quic(u64::MAX, b"")), Some((u64::MAX, Bytes::new())));
        assert_eq!(from_quic(Bytes::from_static(&[0x80])), None);
    }
}
