//! HTTP connections for a proxy: what one side sends, the other side gets.
//!
//! A message that travels over HTTP/1.1 on both sides keeps the bytes of its target, its reason phrase, and the order and
//! letter case of its fields. Only what belongs to one connection (RFC 9110, 7.6.1) ends here and is made anew for the
//! next one. Nothing is added. Interim responses, trailers, early responses, half-closed clients and switched protocols
//! pass too.
//!
//! ```text
//!             Request { head, body, exchange }
//!  client ─► server::serve ───► Service ───► http1 / http2 Connection::send ─► next hop
//!         ◄─                ◄───         ◄───                                ◄─
//!             Response { status, reason, headers, body }
//! ```
//! A connection and its messages stay on one thread.
//!
//! | module | purpose |
//! | --- | --- |
//! | `message`, `headers`, `body` | requests and responses, whichever version carries them |
//! | `exchange` | what client and next hop tell each other beside the two messages |
//! | `server`, `service` | serves a client that speaks HTTP/1.1 or HTTP/2 |
//! | `http1` | HTTP/1.1 (RFC 9112) |
//! | `http2` | HTTP/2 (RFC 9113), by the crate `h2` |
//! | `transport`, `rewind` | what carries a connection |
//! | `error`, `reason` | what has failed, and its text for a client |
//! | `batching`, `read_ahead` | the sizes in which bytes move; large reads for readers of small pieces |
//! | `memory`, `task` | the memory and the time that the connections of one pod may take, in a proxy that serves many pods |

pub mod batching;
pub mod body;
mod error;
mod exchange;
pub mod headers;
pub mod http1;
pub mod http2;
pub mod limits;
pub mod memory;
mod message;
mod read_ahead;
mod reason;
mod rewind;
mod server;
mod service;
pub mod task;
mod transport;

pub use body::Body;
pub use error::{BodyError, Delivery, Reset, SendError};
pub use exchange::Exchange;
pub use headers::Headers;
pub use http::{Method, StatusCode};
pub use message::{Request, RequestHead, Response, Target, Version};
pub use read_ahead::ReadAhead;
pub use rewind::Rewind;
pub use server::serve;
pub use service::{Http2Options, Refusal, Service, Settings};
pub use transport::{TlsParameters, Transport};

/// What only the other crates of Isthmus use. It may change.
#[doc(hidden)]
pub mod internal {
    pub use crate::reason::describe;
}
