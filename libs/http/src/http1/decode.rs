//! Reads the body of a message from the bytes of its connection (RFC 9112, 6 and 7).

use bytes::{Buf, BytesMut};

use super::section::{EndFinder, HeadError, read_trailers};
use crate::{BodyError, body::Frame};

/// Limit of the line that begins a chunk, with its extensions.
const MAX_CHUNK_LINE: usize = 4096;

/// What the input has of a body.
pub(super) enum Decoded {
    Frame(Frame),
    /// More bytes are needed.
    Incomplete,
    /// The body is complete.
    End,
}

enum State {
    /// This many bytes remain.
    Length(u64),
    /// The line with the size of a chunk follows.
    ChunkSize,
    /// This many bytes of a chunk remain.
    Chunk(u64),
    /// The line end behind a chunk follows.
    ChunkEnd,
    Trailers(EndFinder),
    UntilClose,
    Complete,
}

/// The state of a body that is being read.
pub(super) struct Decoder(State);

impl Decoder {
    /// A body of this many bytes.
    pub(super) fn length(length: u64) -> Self {
        Self(if length == 0 { State::Complete } else { State::Length(length) })
    }

    pub(super) fn chunked() -> Self {
        Self(State::ChunkSize)
    }

    /// A body that ends with its connection.
    pub(super) fn until_close() -> Self {
        Self(State::UntilClose)
    }

    /// Returns true if the body goes on until its connection ends.
    pub(super) fn is_until_close(&self) -> bool {
        matches!(self.0, State::UntilClose)
    }

    /// Returns true once the whole body was read.
    pub(super) fn is_complete(&self) -> bool {
        matches!(self.0, State::Complete)
    }

    /// Returns the length, if the head told it.
    pub(super) fn exact_length(&self) -> Option<u64> {
        match self.0 {
            State::Complete => Some(0),
            State::Length(length) => Some(length),
            _ => None,
        }
    }

    /// Returns the next frame of the input.
    pub(super) fn decode(&mut self, input: &mut BytesMut) -> Result<Decoded, BodyError> {
        loop {
            match &mut self.0 {
                State::Complete => return Ok(Decoded::End),
                _ if input.is_empty() => return Ok(Decoded::Incomplete),
                State::UntilClose => return Ok(Decoded::Frame(Frame::Data(input.split().freeze()))),
                State::Length(remaining) | State::Chunk(remaining) => {
                    let length = usize::try_from(*remaining).unwrap_or(usize::MAX).min(input.len());
                    *remaining -= length as u64;
                    if *remaining == 0 {
                        self.0 = if matches!(self.0, State::Length(_)) { State::Complete } else { State::ChunkEnd };
                    }
                    return Ok(Decoded::Frame(Frame::Data(input.split_to(length).freeze())));
                }
                State::ChunkSize => match read_chunk_size(input)? {
                    None => return Ok(Decoded::Incomplete),
                    Some(0) => self.0 = State::Trailers(EndFinder::default()),
                    Some(size) => self.0 = State::Chunk(size),
                },
                State::ChunkEnd => {
                    if input.len() < 2 {
                        return Ok(Decoded::Incomplete);
                    }
                    if !input.starts_with(b"\r\n") {
                        return Err(BodyError::new("a chunk is longer than its size"));
                    }
                    input.advance(2);
                    self.0 = State::ChunkSize;
                }
                State::Trailers(end) => {
                    let trailers = read_trailers(input, end).map_err(|HeadError { detail, .. }| BodyError::new(detail));
                    let Some(trailers) = trailers? else { return Ok(Decoded::Incomplete) };
                    self.0 = State::Complete;
                    return Ok(if trailers.is_empty() {
                        Decoded::End
                    } else {
                        Decoded::Frame(Frame::Trailers(trailers))
                    });
                }
            }
        }
    }

    /// Tells that the peer has closed the connection.
    pub(super) fn close(&mut self) -> Result<(), BodyError> {
        match self.0 {
            State::UntilClose | State::Complete => {
                self.0 = State::Complete;
                Ok(())
            }
            _ => Err(BodyError::new("the connection was closed before the body was complete")),
        }
    }
}

/// Reads the line that begins a chunk. Its extensions are for this connection only (RFC 9112, 7.1.1).
fn read_chunk_size(input: &mut BytesMut) -> Result<Option<u64>, BodyError> {
    let Some(end) = input.iter().take(MAX_CHUNK_LINE).position(|byte| *byte == b'\n') else {
        let is_too_long = input.len() >= MAX_CHUNK_LINE;
        return if is_too_long { Err(BodyError::new("the size of a chunk has too many bytes")) } else { Ok(None) };
    };
    let invalid = || BodyError::new("the size of a chunk is invalid");
    let line = input.get(..end).and_then(|line| line.strip_suffix(b"\r")).ok_or_else(invalid)?;
    let size = line.split(|byte| *byte == b';').next().unwrap_or_default().trim_ascii();
    let is_hexadecimal = !size.is_empty() && size.iter().all(u8::is_ascii_hexdigit);
    let size = str::from_utf8(size).ok().filter(|_| is_hexadecimal).and_then(|size| u64::from_str_radix(size, 16).ok());
    let size = size.ok_or_else(invalid)?;
    input.advance(end + 1);
    Ok(Some(size))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Decodes an input that arrives in pieces. Returns data, trailers, and what is left.
    fn decode(mut decoder: Decoder, input: &[u8], piece: usize) -> Result<(Vec<u8>, usize, Vec<u8>), BodyError> {
        let (mut arrived, mut data, mut trailers) = (BytesMut::new(), vec![], 0);
        let mut pieces = input.chunks(piece);
        loop {
            match decoder.decode(&mut arrived)? {
                Decoded::Frame(Frame::Data(bytes)) => data.extend_from_slice(&bytes),
                Decoded::Frame(Frame::Trailers(fields)) => trailers = fields.len(),
                Decoded::End => {
                    arrived.extend(pieces.flatten());
                    return Ok((data, trailers, arrived.to_vec()));
                }
                Decoded::Incomplete => match pieces.next() {
                    Some(piece) => arrived.extend_from_slice(piece),
                    None => decoder.close()?,
                },
            }
        }
    }

    #[test]
    fn chunks_with_extensions_and_trailers_are_read_in_pieces_of_any_size() {
        let input = b"5;a=\"b\"\r\nhello\r\n06 \r\n world\r\n0\r\nA: 1\r\nB: 2\r\n\r\nGET /";
        for piece in 1..input.len() {
            let (data, trailers, rest) = decode(Decoder::chunked(), input, piece).unwrap();
            assert_eq!(
                (&data[..], trailers, &rest[..]),
                (&b"hello world"[..], 2, &b"GET /"[..]),
                "in pieces of {piece}"
            );
        }
    }

    #[test]
    fn a_body_that_ends_early_is_an_error_unless_the_connection_ends_it() {
        assert_eq!(decode(Decoder::until_close(), b"all", 2).unwrap().0, b"all");
        for (decoder, input) in [
            (Decoder::length(5), &b"1234"[..]),
            (Decoder::chunked(), b"5\r\nhello\r\n"),
            (Decoder::chunked(), b"5\r\nhello\r\n0\r\n"),
            (Decoder::chunked(), b"5\nhello\r\n"),
            (Decoder::chunked(), b"0x5\r\nhello\r\n"),
            (Decoder::chunked(), b"5\r\nhello!"),
            (Decoder::chunked(), b"fffffffffffffffff\r\n"),
        ] {
            assert!(decode(decoder, input, 3).is_err(), "{}", String::from_utf8_lossy(input));
        }
    }

    proptest! {
        #[test]
        fn any_input_ends_with_a_result(input in proptest::collection::vec(any::<u8>(), 0..200), piece in 1usize..50) {
            let _ = decode(Decoder::chunked(), &input, piece);
            let _ = decode(Decoder::chunked(), &[b"3\r\n", &input[..]].concat(), piece);
        }
    }
}
