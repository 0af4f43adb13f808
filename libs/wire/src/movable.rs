//! Streams that move from one way through the gateways to another (`docs/architecture/moving-streams.md`).
//!
//! A *leg* is one way from proxy to proxy. This protocol lies between the legs and the proxies' TLS. It counts bytes, and
//! keeps sent bytes until the peer has acknowledged them. Its records are not authenticated: whoever changes them can break
//! the TLS session above, as whoever changes any other byte can.
//!
//! The client offers a movable stream by an ALPN name for each version. The server agrees by wrapping its bytes in
//! records, which costs no round trip. A proxy without this layer ignores the offer. If a gateway lacks it, the client
//! pins the stream, which then keeps nothing and ends with its leg.
//!
//! A half-close is a record too, because the leg still carries acknowledgements. The end of a leg does not reach a
//! server that has stopped reading, so a client with much unacknowledged data repeats its reset on a new leg.

mod key;
mod stream;

use std::time::Duration;

pub use self::{
    key::{StreamId, StreamKey, begins_resume},
    stream::{FIRST_BYTE, Move, Position, Stream, Violation},
};

/// A client adds this name to its ALPN protocols to offer a movable stream. A server never selects it, and agrees by
/// sending [`FIRST_BYTE`] in place of a TLS record.
pub const ALPN_OFFER: &[u8] = b"isthmus-movable/1";
/// A client adds this name too, to offer version 2. A server agrees with [`Stream::agree_to_version_2`].
pub const ALPN_OFFER_2: &[u8] = b"isthmus-movable/2";
/// How long gateways go on delivering what a proxy has sent before its leg broke, so that the other proxy can close the stream.
pub const BREAK_GRACE: Duration = Duration::from_secs(2);
