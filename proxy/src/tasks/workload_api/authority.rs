//! Replaces the `:authority` of requests before the crate `h2` reads it. For a Unix socket, gRPC's C core and other clients
//! send the socket's path there, with `/` or `%2F`, and `h2` resets such a stream. The Workload API does not use the value.
//!
//! The header blocks are not decoded. HPACK numbers its dynamic table from the newest entry (RFC 7541, 2.3.3), so a
//! shorter value only lets the server keep old entries for longer, and each index of the client keeps its meaning.

use std::io;

use bytes::{BufMut as _, Bytes, BytesMut};
use tokio_util::codec::Decoder;

/// The length of the client's connection preface (RFC 9113, 3.4).
const PREFACE: usize = 24;
/// The length of the header of a frame.
const FRAME_HEADER: usize = 9;
/// The largest frame that the server accepts, and the largest header block.
const MAX_PAYLOAD: usize = 16 << 10;

const HEADERS: u8 = 0x1;
const CONTINUATION: u8 = 0x9;
const END_STREAM: u8 = 0x1;
const END_HEADERS: u8 = 0x4;
const PADDED: u8 = 0x8;
const PRIORITY: u8 = 0x20;
/// The length of the fields that [`PRIORITY`] announces.
const PRIORITY_FIELDS: usize = 5;

/// The index of `:authority` in HPACK's static table.
const AUTHORITY_INDEX: usize = 1;
/// The name as a string literal, plain and in the Huffman code.
const AUTHORITY_NAMES: [&[u8]; 2] = [b"\x0a:authority", b"\x88\xb8\x3b\x53\x39\xec\x32\x7d\x7f"];
/// The shortest valid value, as a string literal.
const REPLACEMENT: &[u8] = b"\x01x";

/// Passes on the frames of a client, with each header block in one frame.
#[derive(Default)]
pub(super) struct Rewriter {
    has_preface: bool,
    /// The header block that waits for its CONTINUATION.
    open: Option<Block>,
}

struct Block {
    stream: [u8; 4],
    flags: u8,
    bytes: Vec<u8>,
}

impl Decoder for Rewriter {
    type Item = Bytes;
    type Error = io::Error;

    fn decode(&mut self, input: &mut BytesMut) -> io::Result<Option<Bytes>> {
        if !self.has_preface {
            self.has_preface = input.len() >= PREFACE;
            return Ok(self.has_preface.then(|| input.split_to(PREFACE).freeze()));
        }
        while let Some(&[high, middle, low, kind, flags, stream @ ..]) = input.first_chunk::<FRAME_HEADER>() {
            let length = u32::from_be_bytes([0, high, middle, low]) as usize;
            if length + self.open.as_ref().map_or(0, |open| open.bytes.len()) > MAX_PAYLOAD {
                return Err(invalid("a frame or a header block has more than 16 KiB"));
            }
            if input.len() < FRAME_HEADER + length {
                break;
            }
            let frame = input.split_to(FRAME_HEADER + length).freeze();
            let payload = frame.slice(FRAME_HEADER..);
            let mut block = match (kind, self.open.take()) {
                (HEADERS, None) => Block { stream, flags: flags & END_STREAM, bytes: vec![] },
                (CONTINUATION, Some(open)) if open.stream == stream => open,
                (_, None) => return Ok(Some(frame)),
                (_, Some(_)) => return Err(invalid("another frame interrupts a header block")),
            };
            let fragment = if kind == HEADERS { fragment(&payload, flags) } else { Some(&*payload) };
            block.bytes.extend(fragment.ok_or_else(|| invalid("a HEADERS frame is too short"))?);
            if flags & END_HEADERS != 0 {
                return block.into_frame().map(Some);
            }
            self.open = Some(block);
        }
        Ok(None)
    }
}

impl Block {
    fn into_frame(self) -> io::Result<Bytes> {
        let block = replace_authority(&self.bytes).ok_or_else(|| invalid("a header block is cut off"))?;
        let mut frame = BytesMut::with_capacity(FRAME_HEADER + block.len());
        frame.put_uint(block.len() as u64, 3);
        frame.put_slice(&[HEADERS, self.flags | END_HEADERS]);
        frame.put_slice(&self.stream);
        frame.put_slice(&block);
        Ok(frame.freeze())
    }
}

fn invalid(reason: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

/// Returns the payload of a HEADERS frame without its padding and its priority (RFC 9113, 6.2).
fn fragment(mut payload: &[u8], flags: u8) -> Option<&[u8]> {
    let padding = if flags & PADDED == 0 { 0 } else { *payload.split_off_first()? };
    let start = if flags & PRIORITY == 0 { 0 } else { PRIORITY_FIELDS };
    payload.get(start..payload.len().checked_sub(padding.into())?)
}

/// Copies a header block (RFC 7541, 6). `None`: it is malformed.
fn replace_authority(mut block: &[u8]) -> Option<Vec<u8>> {
    let mut output = Vec::with_capacity(block.len());
    while let Some(first) = block.first() {
        let start = block;
        let (prefix_bits, is_literal) = match first {
            // An indexed field.
            0x80.. => (7, false),
            // A literal that enters the table.
            0x40.. => (6, true),
            // A new size of the table.
            0x20.. => (5, false),
            _ => (4, true),
        };
        let index = take_integer(&mut block, prefix_bits)?;
        let is_authority = match index {
            0 if is_literal => AUTHORITY_NAMES.contains(&take_string(&mut block)?),
            index => index == AUTHORITY_INDEX,
        };
        output.extend(start.get(..start.len() - block.len())?);
        if is_literal {
            let value = take_string(&mut block)?;
            output.extend(if is_authority { REPLACEMENT } else { value });
        }
    }
    Some(output)
}

/// RFC 7541, 5.1. No number in a block of this size needs more than five bytes.
fn take_integer(input: &mut &[u8], prefix_bits: u32) -> Option<usize> {
    let limit = (1 << prefix_bits) - 1;
    let mut value = usize::from(*input.split_off_first()?) & limit;
    if value < limit {
        return Some(value);
    }
    for shift in [0, 7, 14, 21] {
        let byte = *input.split_off_first()?;
        value += usize::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Some(value);
        }
    }
    None
}

/// Returns a string literal with its length (RFC 7541, 5.2).
fn take_string<'a>(input: &mut &'a [u8]) -> Option<&'a [u8]> {
    let start = *input;
    let length = take_integer(input, 7)?;
    input.split_off(..length)?;
    start.get(..start.len() - input.len())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use tokio::{io::AsyncWriteExt as _, net::UnixStream};

    use super::{super::connection::Connection, *};

    /// The preface with an empty SETTINGS frame.
    const START: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

    fn frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
        [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags, 0, 0, 0, stream], payload].concat()
    }

    #[tokio::test]
    async fn a_path_as_authority_is_served_in_each_encoding_and_later_indexes_hold() {
        let long = [b"\x41\x7f\x01".as_slice(), &[b'/'; 128]].concat();
        for authority in [
            // As gRPC's C core writes it.
            b"\x40\x0a:authority\x0crun%2Fa.sock".as_slice(),
            &[b"\x40", AUTHORITY_NAMES[1], b"\x02/a"].concat(),
            // `/a` in the Huffman code.
            b"\x41\x82\x60\x7f",
            b"\x41\x00",
            &long,
        ] {
            // POST, `http` and `/`, and behind the authority a field that enters the table too.
            let block = [b"\x83\x86\x84", authority, b"\x40\x01a\x01b"].concat();
            let (first, rest) = block.split_at(5);
            let frames = [
                frame(HEADERS, PADDED | PRIORITY, 1, &[b"\x02\0\0\0\0\x10", first, b"\0\0"].concat()),
                frame(CONTINUATION, END_HEADERS, 1, rest),
                frame(HEADERS, END_HEADERS | END_STREAM, 3, b"\x83\x86\x84\xbf\xbe"),
            ];
            let (mut client, server) = UnixStream::pair().unwrap();
            client.write_all(&[START, &frames.concat()].concat()).await.unwrap();
            let mut server = h2::server::handshake(Connection::new(server)).await.unwrap();
            for is_ended in [false, true] {
                let (request, _) = server.accept().await.unwrap().unwrap();
                assert_eq!(request.uri(), "http://x/");
                assert_eq!(request.headers()["a"], "b");
                assert_eq!(request.body().is_end_stream(), is_ended);
            }
        }
    }

    #[test]
    fn a_header_block_beyond_the_limit_ends_the_connection() {
        let frames = [frame(HEADERS, 0, 1, &[0x83; MAX_PAYLOAD]), frame(CONTINUATION, 0, 1, &[0x83])];
        let mut rewriter = Rewriter { has_preface: true, open: None };
        assert!(rewriter.decode(&mut frames.concat().as_slice().into()).is_err());
    }

    proptest! {
        #[test]
        fn a_rewritten_block_has_nothing_more_to_replace(block: Vec<u8>) {
            let Some(once) = replace_authority(&block) else { return Ok(()) };
            prop_assert_eq!(replace_authority(&once), Some(once));
        }
    }
}
