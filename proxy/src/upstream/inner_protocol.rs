//! The protocols that proxies speak inside mTLS, and their names in ALPN.

use rustls::CommonState;

/// The protocol inside mTLS, negotiated by ALPN. With each, both sides first exchange metadata (docs/architecture/decisions.md, 21).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum InnerProtocol {
    Http1,
    Http2,
    /// Opaque bytes.
    Tcp,
}

impl InnerProtocol {
    pub(crate) const ALL: [Self; 3] = [Self::Http2, Self::Http1, Self::Tcp];

    /// Returns the names of its versions, the newest first. Version 2 of HTTP has offers, and marks retried errors.
    pub(crate) fn alpn(self) -> &'static [&'static [u8]] {
        match self {
            Self::Http1 => &[b"isthmus-http1/2", b"isthmus-http1/1"],
            Self::Http2 => &[b"isthmus-h2/2", b"isthmus-h2/1"],
            Self::Tcp => &[b"isthmus-tcp/1"],
        }
    }

    /// Returns the names that a server accepts.
    pub(crate) fn all_alpn() -> Vec<&'static [u8]> {
        Self::ALL.map(Self::alpn).concat()
    }
}

/// Returns true if both sides of an inner connection know offers. The handshake tells, and not the metadata, because the
/// first request of a connection leaves before the server's metadata has arrived.
pub(crate) fn knows_offers(session: &CommonState) -> bool {
    session.alpn_protocol().is_some_and(|name| !name.ends_with(b"/1"))
}
