//! Frames on byte streams: magic byte, type, length, protobuf message.
//!
//! ```text
//! 0      1      2      3      4           4+n
//! | 0xA9 | kind | length, u16 | message ... |
//! ```
//! No TLS (0x16), HTTP or HTTP/2 connection begins with 0xA9, so other protocols on the port are detected by the first
//! byte. A message has at most [`MAX_MESSAGE`] bytes; longer ones are refused before any memory is allocated for them.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use prost::Message;

/// The first byte of each frame.
pub const MAGIC: u8 = 0xA9;
/// The length of the frame header, in bytes.
pub const HEADER_LENGTH: usize = 4;
/// The maximum length of a message, in bytes.
pub const MAX_MESSAGE: usize = 16 * 1024;

/// The type of a frame's message: its second byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Kind {
    /// `tunnel.Header`, between gateways, and from a gateway to the cluster proxy.
    Header = 1,
    /// `tunnel.SignedHeader`, to the local gateway.
    SignedHeader = 2,
    /// `tunnel.OpenResponse`.
    OpenResponse = 3,
    /// `tunnel.SignedHeader` that subscribes to path updates.
    Subscribe = 4,
    /// `tunnel.PathUpdate`.
    PathUpdate = 5,
    /// `tunnel.TunnelMessage`, on a tunnel's control stream.
    Control = 6,
    /// `tunnel.Metadata`, after the inner handshake.
    Metadata = 7,
    /// `tunnel.Resume`, from a gateway to the proxy of an endpoint.
    Resume = 8,
    /// `tunnel.ResumeResponse`.
    ResumeResponse = 9,
    /// `tunnel.TunnelHello`, from the gateway that accepts a lane.
    LaneHello = 10,
}

impl Kind {
    fn from_byte(byte: u8) -> Option<Self> {
        [
            Self::Header,
            Self::SignedHeader,
            Self::OpenResponse,
            Self::Subscribe,
            Self::PathUpdate,
            Self::Control,
            Self::Metadata,
            Self::Resume,
            Self::ResumeResponse,
            Self::LaneHello,
        ]
        .into_iter()
        .find(|kind| *kind as u8 == byte)
    }
}

/// The reason why bytes are not a valid frame.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum FrameError {
    /// The first byte belongs to another protocol.
    #[error("not an isthmus frame: it begins with {0:#04x}, not {MAGIC:#04x}; the client uses another protocol")]
    Magic(u8),
    /// This build does not know the type.
    #[error("unknown frame kind {0}; the peer may be newer than this build")]
    UnknownKind(u8),
    /// The type is valid, but not at this point of the stream.
    #[error("frame of kind {got:?} where {expected:?} was due")]
    UnexpectedKind {
        /// The expected type.
        expected: Kind,
        /// The type that was received.
        got: Kind,
    },
    /// The message is longer than [`MAX_MESSAGE`].
    #[error("frame of {0} bytes; at most {MAX_MESSAGE} are taken")]
    TooLong(usize),
    /// The message is not valid protobuf.
    #[error("malformed message in a {kind:?} frame: {reason}")]
    Malformed {
        /// The type of the frame.
        kind: Kind,
        /// The decoder's message.
        reason: String,
    },
}

/// Appends a frame to `out`.
///
/// # Errors
/// Returns [`FrameError::TooLong`] if the message is too long. `out` is unchanged then.
pub fn encode_into(kind: Kind, message: &impl Message, out: &mut BytesMut) -> Result<(), FrameError> {
    let length = message.encoded_len();
    let short = u16::try_from(length).ok().filter(|_| length <= MAX_MESSAGE).ok_or(FrameError::TooLong(length))?;
    out.reserve(HEADER_LENGTH + length);
    out.put_u8(MAGIC);
    out.put_u8(kind as u8);
    out.put_u16(short);
    message.encode_raw(out);
    Ok(())
}

/// Encodes a frame.
///
/// # Errors
/// The same as [`encode_into`].
pub fn encode(kind: Kind, message: &impl Message) -> Result<Bytes, FrameError> {
    let mut out = BytesMut::new();
    encode_into(kind, message, &mut out)?;
    Ok(out.freeze())
}

/// Removes the first complete frame from `buffer`. Returns `None` if it is not complete yet.
///
/// # Errors
/// Fails if the bytes are not a valid frame. The connection must be closed then.
pub fn next_frame(buffer: &mut BytesMut) -> Result<Option<(Kind, Bytes)>, FrameError> {
    let Some(&first) = buffer.first() else { return Ok(None) };
    if first != MAGIC {
        return Err(FrameError::Magic(first));
    }
    let Some(&[_, kind, high, low]) = buffer.first_chunk::<HEADER_LENGTH>() else { return Ok(None) };
    let kind = Kind::from_byte(kind).ok_or(FrameError::UnknownKind(kind))?;
    let length = usize::from(u16::from_be_bytes([high, low]));
    if length > MAX_MESSAGE {
        return Err(FrameError::TooLong(length));
    }
    if buffer.len() < HEADER_LENGTH + length {
        return Ok(None);
    }
    buffer.advance(HEADER_LENGTH);
    Ok(Some((kind, buffer.split_to(length).freeze())))
}

/// Decodes the message of a frame of type `expected`.
///
/// # Errors
/// Returns [`FrameError::UnexpectedKind`] or [`FrameError::Malformed`].
pub fn decode<M: Message + Default>(expected: Kind, (kind, bytes): (Kind, Bytes)) -> Result<M, FrameError> {
    if kind != expected {
        return Err(FrameError::UnexpectedKind { expected, got: kind });
    }
    M::decode(bytes).map_err(|error| FrameError::Malformed { kind, reason: error.to_string() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tunnel::Probe;

    #[test]
    fn a_frame_survives_encoding_and_the_following_bytes_stay() {
        let mut buffer = BytesMut::new();
        encode_into(Kind::Control, &Probe { sequence: 7 }, &mut buffer).unwrap();
        buffer.put_slice(b"rest");
        let frame = next_frame(&mut buffer).unwrap().unwrap();
        assert_eq!(decode::<Probe>(Kind::Control, frame).unwrap().sequence, 7);
        assert_eq!(&buffer[..], b"rest");
    }

    #[test]
    fn an_incomplete_frame_is_awaited_and_another_protocol_refused_at_its_first_byte() {
        let encoded = encode(Kind::Control, &Probe { sequence: 7 }).unwrap();
        for cut in 0..encoded.len() {
            assert_eq!(next_frame(&mut BytesMut::from(&encoded[..cut])).unwrap(), None);
        }
        assert_eq!(next_frame(&mut BytesMut::from(&b"G"[..])), Err(FrameError::Magic(b'G')));
        assert_eq!(next_frame(&mut BytesMut::from(&[MAGIC, 99, 0, 0][..])), Err(FrameError::UnknownKind(99)));
        assert_eq!(next_frame(&mut BytesMut::from(&[MAGIC, 1, 0xff, 0xff][..])), Err(FrameError::TooLong(0xffff)));
    }
}
