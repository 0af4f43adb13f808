//! The payloads of a UDP flow do not depend on how the bytes of its stream arrive, and no byte is lost or invented.

use bytes::{Bytes, BytesMut};
use isthmus_wire::datagram::{encode_into, from_quic, next_payload, to_quic};

use crate::target::Target;

pub(crate) fn target() -> Target {
    let seeds = vec![b"\0\x05query".into(), b"\0\0\0\x01a\0\x09cut".into(), [&[1_u8, 44][..], &[7; 300]].concat()];
    Target::new(seeds, |input| {
        check_quic(input);
        let (payloads, rest) = read(input, input.len().max(1));
        for size in [1, 3, 1200] {
            assert_eq!(read(input, size), (payloads.clone(), rest.clone()), "in chunks of {size}");
        }
        let mut written = BytesMut::new();
        payloads.iter().for_each(|payload| encode_into(payload, &mut written));
        written.extend_from_slice(&rest);
        assert_eq!(written.as_ref(), input);
        !payloads.is_empty()
    })
}

/// Returns the payloads of a stream that arrives in chunks of `size`, and the bytes of an incomplete payload.
fn read(stream: &[u8], size: usize) -> (Vec<Bytes>, BytesMut) {
    let mut buffer = BytesMut::new();
    let mut payloads = vec![];
    for chunk in stream.chunks(size) {
        buffer.extend_from_slice(chunk);
        payloads.extend(std::iter::from_fn(|| next_payload(&mut buffer)));
    }
    (payloads, buffer)
}

fn check_quic(datagram: &[u8]) {
    let Some((stream_id, payload)) = from_quic(Bytes::copy_from_slice(datagram)) else { return };
    assert!(payload.len() < datagram.len() && datagram.ends_with(&payload));
    assert_eq!(from_quic(to_quic(stream_id, &payload)), Some((stream_id, payload)));
}
